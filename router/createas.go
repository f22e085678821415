package router

import (
	"google.golang.org/protobuf/proto"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Filling is how CREATE TABLE AS and SELECT INTO are run (Template.Filling): the table is made without rows, and then filled by an INSERT,
// which is planned when the table has its place.
type Filling struct {
	Table       topology.TableName // as the statement has it: without a schema, perhaps
	Create      string
	Insert      string
	IfNotExists bool // Create fails all the same
}

// Placed gives what the client is to be told of the place of the new table, "" for nothing, or why it cannot have one.
func Placed(schema *topology.Schema, name topology.TableName) (notice string, refused *Error) {
	table := schema.Tables[name]
	switch {
	case table == nil:
	case table.Problem != "":
		return "", unplaced(table.Problem)
	case table.Kind == topology.Reference && !schema.Rules.Reference[name]:
		return isReference(name.Name), nil
	}
	return "", nil
}

// selectInto is the INTO of a SELECT, which stands in its leftmost part. It is taken out, and the SELECT is then that of CREATE TABLE AS.
func selectInto(n *pg.Node) *pg.CreateTableAsStmt {
	for s := n.GetSelectStmt(); s != nil; s = s.Larg {
		if into := s.IntoClause; into != nil {
			s.IntoClause = nil
			return &pg.CreateTableAsStmt{Query: n, Into: into, Objtype: pg.ObjectType_OBJECT_TABLE}
		}
	}
	return nil
}

// createAs reads CREATE TABLE AS, SELECT INTO and CREATE MATERIALIZED VIEW.
func (a *definer) createAs(s *pg.CreateTableAsStmt) {
	t, into := a.t, s.Into
	t.Kind, t.Write, t.Schema, t.Returns = All, true, true, false
	if a.makesTemporary(into.Rel) {
		a.createTemporaryAs(s)
		return
	}
	if s.Query.GetSelectStmt() == nil {
		a.refuse(&Error{Code: codeNotSupported, Message: "CREATE TABLE AS EXECUTE is not supported", Hint: "Write the query itself."})
		return
	}
	a.query(s.Query, nil, nil, &level{top: true})
	a.later("CREATE TABLE AS")
	t.Returns = false
	if name := a.newName(into.Rel); s.Objtype != pg.ObjectType_OBJECT_MATVIEW && a.schema.Rules.SingleSchema(name.Schema) && a.schema.MayChoose(name) {
		a.markSingle(&definition{name: name, kind: topology.Single}, nil)
	}
	switch {
	case s.Objtype == pg.ObjectType_OBJECT_MATVIEW:
		a.createView(s)
	case into.SkipData: // WITH NO DATA: an empty table has no place yet that could be wrong
	case !t.Config && !a.env.Bound:
		a.fill(s)
	}
}

// createView reads CREATE MATERIALIZED VIEW. If the rows would differ between shards, they are computed once.
func (a *definer) createView(s *pg.CreateTableAsStmt) {
	a.movingTimes()
	name := quoteName(s.Into.Rel.Relname)
	switch {
	case (len(a.sharded) > 0 || a.diverges != "") && a.schema.Indexed && !a.env.Bound && !a.parseOnly && !a.t.Config:
		a.compute(s)
	case s.Into.SkipData:
	case len(a.sharded) > 0:
		a.refuse(&Error{
			Code: codeNotSupported, Message: name + " would hold other rows on each shard, as " + quoteName(a.sharded[0].table.Name) + " is sharded",
			Hint: "Run shardctl unique build once. Or create a view, or a table that INSERT … SELECT fills.",
		})
	case a.diverges != "":
		a.refuse(&Error{
			Code: codeNotSupported, Message: "the copies of " + name + " would differ", Detail: upper(a.diverges) + ".",
			Hint: "Create a table, and fill it with INSERT … SELECT.",
		})
	}
}

// fill makes the Filling of CREATE TABLE AS. Its query is judged later, when the INSERT is planned.
func (a *definer) fill(s *pg.CreateTableAsStmt) {
	t := a.t
	a.refusal, t.Reason, t.Kind, t.First, a.parseOnly, a.cacheable = nil, nil, All, false, false, false
	t.Unknown = nil
	f := &Filling{Table: topology.TableName{Schema: s.Into.Rel.Schemaname, Name: s.Into.Rel.Relname}, IfNotExists: s.IfNotExists}
	create := proto.Clone(s).(*pg.CreateTableAsStmt)
	create.IfNotExists, create.Into.SkipData = false, true
	query := proto.Clone(s.Query).(*pg.Node)
	unhidden := a.unhide(query, s.Into.Rel.Relname)
	insert := parsed("INSERT INTO t SELECT").GetInsertStmt()
	insert.Relation.Schemaname, insert.Relation.Relname = s.Into.Rel.Schemaname, s.Into.Rel.Relname
	insert.SelectStmt, insert.WithClause = query, query.GetSelectStmt().WithClause
	query.GetSelectStmt().WithClause = nil // one that writes must stand on top
	var made, filled bool
	f.Create, made = deparsed(&pg.Node{Node: &pg.Node_CreateTableAsStmt{CreateTableAsStmt: create}})
	f.Insert, filled = deparsed(&pg.Node{Node: &pg.Node_InsertStmt{InsertStmt: insert}})
	if !made || !filled || !unhidden {
		a.refuse(&Error{Code: codeNotSupported, Message: "the text of this statement cannot be written anew", Hint: "Create the table, then fill it with INSERT … SELECT."})
		return
	}
	t.Filling = f
}

// unhide adds the schema to names in query that would stand for the new table once it exists, as it comes first in the search path. It returns
// false where such a name may be that of a CTE.
func (a *catalog) unhide(query *pg.Node, name string) bool {
	hides, cte := false, false
	walk(query, func(n *pg.Node) {
		cte = cte || n.GetCommonTableExpr().GetCtename() == name
		if v := n.GetRangeVar(); v != nil && v.Schemaname == "" && v.Relname == name {
			if table, _ := a.table(v); table != nil {
				v.Schemaname, hides = table.Schema, true
			}
		}
	})
	return !hides || !cte
}
