package ddl

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// No shard can read the rows for a materialized view over sharded tables. So its query becomes a view of ours, whose rows the proxy collects into a reference
// table of ours; the materialized view reads that table, on each shard:
//
//	CREATE MATERIALIZED VIEW m AS SELECT …    →   CREATE VIEW "m/query" AS SELECT …
//	                                              CREATE TABLE "m/rows" AS SELECT * FROM "m/query" WITH NO DATA
//	                                              INSERT INTO "m/rows" SELECT * FROM "m/query"
//	                                              CREATE MATERIALIZED VIEW m AS SELECT * FROM "m/rows"
//	REFRESH MATERIALIZED VIEW m               →   LOCK, DELETE, INSERT, REFRESH

// Computed are the steps of such a statement (Change.Computed). The last one gives the command tag.
type Computed []ComputedStep

// ComputedStep is one of them.
type ComputedStep struct {
	SQL    string
	Shards bool // each shard runs it as it is; else it is planned like any other statement
}

// ComputeView makes the steps of CREATE MATERIALIZED VIEW, and reports whether it can.
func (p *Planner) ComputeView(s *pg.CreateTableAsStmt) bool {
	if s.IfNotExists && p.schema.Tables[p.analysis.NewName(s.Into.Rel)] != nil { // PostgreSQL only gives a notice
		return true
	}
	base := strings.ToValidUTF8(s.Into.Rel.Relname[:min(len(s.Into.Rel.Relname), 40)], "")
	taken := func(suffix string) bool {
		return p.schema.Tables[topology.TableName{Schema: topology.IndexSchema, Name: base + suffix}] != nil
	}
	for taken(topology.QuerySuffix) || taken(topology.RowsSuffix) { // an earlier view had the same name
		base += "~"
	}
	query, rows := topology.TableName{Schema: topology.IndexSchema, Name: base + topology.QuerySuffix},
		topology.TableName{Schema: topology.IndexSchema, Name: base + topology.RowsSuffix}
	view := sqltree.Parse("CREATE VIEW " + query.SQL() + " AS SELECT")
	view.GetViewStmt().Aliases, view.GetViewStmt().Query = s.Into.ColNames, s.Query
	create := proto.Clone(s).(*pg.CreateTableAsStmt)
	create.Query, create.Into.ColNames = sqltree.Parse("SELECT * FROM "+rows.SQL()), nil
	first, ok := sqltree.Deparse(view)
	last, done := sqltree.Deparse(&pg.Node{Node: &pg.Node_CreateTableAsStmt{CreateTableAsStmt: create}})
	if !ok || !done {
		p.refuse("the text of this statement cannot be written anew", "Create a table, and fill it with INSERT … SELECT.")
		return false
	}
	p.Change.Computed = Computed{
		{grantCreate(&pg.RoleSpec{}), true},
		{first, true},
		{"CREATE TABLE " + rows.SQL() + " AS SELECT * FROM " + query.SQL() + " WITH NO DATA", true},
		{topology.IfInstalled("set_rights", "ARRAY["+topology.Literal(rows.Name)+", "+topology.Literal(query.Name)+"]"), true},
	}
	if !s.Into.SkipData {
		p.Change.Computed = append(p.Change.Computed, ComputedStep{SQL: fill(rows, query)})
	}
	p.Change.Computed = append(p.Change.Computed, ComputedStep{last, true})
	return true
}

// grantCreate returns the SQL that lets a role own our table and view.
func grantCreate(role *pg.RoleSpec) string {
	name := "current_user"
	switch role.Roletype {
	case pg.RoleSpecType_ROLESPEC_CSTRING:
		name = topology.Literal(role.Rolename)
	case pg.RoleSpecType_ROLESPEC_SESSION_USER:
		name = "session_user"
	}
	return topology.IfInstalled("grant_create", "pg_catalog.to_regrole(pg_catalog.quote_ident("+name+"))")
}

func fill(rows, query topology.TableName) string {
	return "INSERT INTO " + rows.SQL() + " SELECT * FROM " + query.SQL()
}

// lockRows returns the SQL that prepares our table for DELETE. A publication FOR ALL TABLES has that table too, and then it needs a replica identity.
func lockRows(rows topology.TableName) string {
	return "DO " + topology.Literal("BEGIN LOCK TABLE "+rows.SQL()+
		" IN SHARE ROW EXCLUSIVE MODE; IF EXISTS (SELECT FROM pg_catalog.pg_publication, pg_catalog.pg_class c"+
		" WHERE puballtables AND c.relreplident <> 'f' AND c.oid = "+topology.Literal(rows.SQL())+
		"::pg_catalog.regclass) THEN ALTER TABLE "+rows.SQL()+" REPLICA IDENTITY FULL; END IF; END")
}

// Refresh plans REFRESH MATERIALIZED VIEW. bound says that the session is bound to one shard.
func (p *Planner) Refresh(s *pg.RefreshMatViewStmt, view *topology.Table, bound bool) {
	var steps Computed
	sql := p.sql
	concurrent := s.Concurrent && !s.SkipData && !bound // with both, the shards give PostgreSQL's error
	if concurrent {                                     // PostgreSQL cannot prepare such a transaction
		plain := proto.Clone(s).(*pg.RefreshMatViewStmt)
		plain.Concurrent = false
		sql = p.deparse(&pg.Node{Node: &pg.Node_RefreshMatViewStmt{RefreshMatViewStmt: plain}})
		steps = Computed{{checkConcurrent(view.TableName), true}}
	}
	if rows, query, computed := p.computed(view); computed && !s.SkipData {
		steps = append(steps, Computed{{lockRows(rows), true}, {SQL: "DELETE FROM " + rows.SQL()}, {SQL: fill(rows, query)}}...)
	}
	if steps != nil {
		p.Change.Computed = append(steps, ComputedStep{sql, true})
	}
}

// checkConcurrent returns SQL that gives the errors of REFRESH MATERIALIZED VIEW CONCURRENTLY, as the shards get the statement without that word.
func checkConcurrent(view topology.TableName) string {
	return "DO " + topology.Literal(`DECLARE v pg_catalog.pg_class; BEGIN
		SELECT * INTO v FROM pg_catalog.pg_class WHERE oid = `+topology.Literal(view.SQL())+
		`::pg_catalog.regclass AND relkind = 'm' AND pg_catalog.pg_has_role(relowner, 'USAGE');
		IF NOT v.relispopulated THEN
			RAISE feature_not_supported USING MESSAGE = 'CONCURRENTLY cannot be used when the materialized view is not populated';
		ELSIF FOUND AND NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = v.oid AND indisunique`+
		` AND indisvalid AND indpred IS NULL AND indexprs IS NULL) THEN
			RAISE object_not_in_prerequisite_state USING MESSAGE = pg_catalog.format('cannot refresh materialized view "%s.%I" concurrently', `+
		`v.relnamespace::pg_catalog.regnamespace, v.relname),
				HINT = 'Create a unique index with no WHERE clause on one or more columns of the materialized view.';
		END IF; END`)
}

// computed gives our table and view that a materialized view reads, if it does.
func (p *Planner) computed(view *topology.Table) (rows, query topology.TableName, ok bool) {
	if !view.Stored {
		return rows, query, false
	}
	for name := range p.schema.Tables {
		base, ours := strings.CutSuffix(name.Name, topology.RowsSuffix)
		if ours && name.Schema == topology.IndexSchema && strings.Contains(view.Definition, topology.Identifier(name.Name)) {
			return name, topology.TableName{Schema: name.Schema, Name: base + topology.QuerySuffix}, true
		}
	}
	return rows, query, false
}

// ownView gives our table and view the owner that ALTER MATERIALIZED VIEW gives to the one that reads them.
func (p *Planner) ownView(s *pg.AlterTableStmt) {
	table, _ := p.analysis.Table(s.Relation)
	if table == nil || len(s.Cmds) != 1 || s.Cmds[0].GetAlterTableCmd().Subtype != pg.AlterTableType_AT_ChangeOwner {
		return
	}
	rows, query, computed := p.computed(table)
	if !computed {
		return
	}
	p.Change.Computed = Computed{{grantCreate(s.Cmds[0].GetAlterTableCmd().Newowner), true}}
	for _, name := range []topology.TableName{rows, query} {
		one := proto.Clone(s).(*pg.AlterTableStmt)
		one.Relation.Schemaname, one.Relation.Relname, one.Objtype = name.Schema, name.Name, pg.ObjectType_OBJECT_TABLE
		sql, _ := sqltree.Deparse(&pg.Node{Node: &pg.Node_AlterTableStmt{AlterTableStmt: one}})
		p.Change.Computed = append(p.Change.Computed, ComputedStep{sql, true})
	}
	p.Change.Computed = append(p.Change.Computed, ComputedStep{topology.IfInstalled("revoke_create", ""), true}, ComputedStep{p.sql, true})
}
