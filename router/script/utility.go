package script

import (
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// Alteration is a statement that PostgreSQL does not allow while a loop reads its tables.
type Alteration struct {
	Command string   // as the error names it
	Tables  []string // as regclass reads them
}

func alterationOf(n *pg.Node) (a Alteration) {
	switch v := n.Node.(type) {
	case *pg.Node_AlterTableStmt:
		return Alteration{"ALTER TABLE", []string{RelationName(v.AlterTableStmt.Relation.Schemaname, v.AlterTableStmt.Relation.Relname)}}
	case *pg.Node_IndexStmt:
		return Alteration{"CREATE INDEX", []string{RelationName(v.IndexStmt.Relation.Schemaname, v.IndexStmt.Relation.Relname)}}
	case *pg.Node_TruncateStmt:
		for _, n := range v.TruncateStmt.Relations {
			a = Alteration{"TRUNCATE", append(a.Tables, RelationName(n.GetRangeVar().Schemaname, n.GetRangeVar().Relname))}
		}
	case *pg.Node_DropStmt:
		for _, n := range v.DropStmt.Objects {
			if v.DropStmt.RemoveType == pg.ObjectType_OBJECT_TABLE {
				a = Alteration{"DROP TABLE", append(a.Tables, Quoted(sqltree.Names(n.GetList().GetItems())))}
			}
		}
	}
	return a
}

// RelationName writes the name of a relation, whose schema may be "".
func RelationName(schema, name string) string {
	if schema == "" {
		return Quoted([]string{name})
	}
	return Quoted([]string{schema, name})
}

// Invocation is a CALL or DO within a routine.
type Invocation struct {
	Name      []string // nil for DO
	Arguments []Argument
}

// Argument is an argument of an Invocation.
type Argument struct {
	Parameter string   // "" if it is given by its position
	Variable  []string // nil for any other expression
}

func invocationOf(n *pg.Node) *Invocation {
	f := n.GetCallStmt().GetFunccall()
	if f == nil && n.GetDoStmt() == nil {
		return nil
	}
	call := &Invocation{Name: sqltree.Names(f.GetFuncname())}
	for _, n := range f.GetArgs() {
		var a Argument
		if named := n.GetNamedArgExpr(); named != nil {
			a.Parameter, n = named.Name, named.Arg
		}
		if p := n.GetParamRef(); p != nil {
			a.Variable = []string{"$" + strconv.Itoa(int(p.Number))}
		} else if c := n.GetColumnRef(); c != nil {
			a.Variable = sqltree.Names(c.Fields)
		}
		call.Arguments = append(call.Arguments, a)
	}
	return call
}
