package ddl

import (
	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Filling is how CREATE TABLE AS and SELECT INTO are run (Change.Filling): the table is made without rows, and then filled by an INSERT,
// which is planned when the table has its placement.
type Filling struct {
	Table       topology.TableName // the name as written, perhaps without a schema
	Create      string
	Insert      string // "": WITH NO DATA
	IfNotExists bool   // Create fails all the same
}

// Placed returns a notice about the placement of the new table, "" for none, or the reason why the table cannot be placed.
func Placed(schema *topology.Schema, name topology.TableName) (notice string, refused *sqltext.Error) {
	table := schema.Tables[name]
	switch {
	case table == nil:
	case table.Problem != "":
		return "", unplaced(table.Problem)
	case table.Kind.Replicated() && !schema.Rules.Reference[name]:
		return isReference(name.Name), nil
	}
	return "", nil
}

// CreateAs plans the table that CREATE TABLE AS or SELECT INTO makes. Its columns are not known before it exists.
func (p *Planner) CreateAs(s *pg.CreateTableAsStmt) {
	if name := p.analysis.NewName(s.Into.Rel); p.schema.Rules.SingleSchema(name.Schema) && p.schema.MayChoose(name) {
		p.commentSingle(&definition{name: name, kind: topology.Single}, nil)
	}
}

// Fill makes the Filling of CREATE TABLE AS.
func (p *Planner) Fill(s *pg.CreateTableAsStmt) {
	f := &Filling{Table: topology.TableName{Schema: s.Into.Rel.Schemaname, Name: s.Into.Rel.Relname}, IfNotExists: s.IfNotExists}
	create := proto.Clone(s).(*pg.CreateTableAsStmt)
	create.IfNotExists, create.Into.SkipData = false, true
	query := proto.Clone(s.Query).(*pg.Node)
	unhidden := p.unhide(query, s.Into.Rel.Relname)
	insert := sqltree.Parse("INSERT INTO t SELECT").GetInsertStmt()
	insert.Relation.Schemaname, insert.Relation.Relname = s.Into.Rel.Schemaname, s.Into.Rel.Relname
	insert.SelectStmt, insert.WithClause = query, query.GetSelectStmt().WithClause
	query.GetSelectStmt().WithClause = nil // one that writes must stand on top
	var made, filled bool
	f.Create, made = sqltree.Deparse(&pg.Node{Node: &pg.Node_CreateTableAsStmt{CreateTableAsStmt: create}})
	f.Insert, filled = sqltree.Deparse(&pg.Node{Node: &pg.Node_InsertStmt{InsertStmt: insert}})
	if !made || !filled || !unhidden {
		p.refuse("the text of this statement cannot be written anew", "Create the table, then fill it with INSERT … SELECT.")
		return
	}
	if s.Into.SkipData {
		f.Insert = ""
	}
	p.Change.Filling = f
}

// unhide adds the schema to names in query that would stand for the new table once it exists, as it comes first in the search path. It returns
// false where such a name may be that of a CTE.
func (p *Planner) unhide(query *pg.Node, name string) bool {
	hides, cte := false, false
	sqltree.Walk(query, func(n *pg.Node) {
		cte = cte || n.GetCommonTableExpr().GetCtename() == name
		if v := n.GetRangeVar(); v != nil && v.Schemaname == "" && v.Relname == name {
			if table, _ := p.analysis.Table(v); table != nil {
				v.Schemaname, hides = table.Schema, true
			}
		}
	})
	return !hides || !cte
}
