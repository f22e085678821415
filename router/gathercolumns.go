package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/reflect/protoreflect"

	"shardproxy/router/sqltree"
)

// usedColumns are the columns that a query may use of the tables in its FROM. The table is "" where the query does not name it.
type usedColumns map[struct{ table, column string }]bool

func (u usedColumns) add(table, column string) {
	u[struct{ table, column string }{table, column}] = true
}

func (u usedColumns) has(table, column string) bool {
	return u[struct{ table, column string }{table, column}] || u[struct{ table, column string }{"", column}]
}

// usedIn returns the columns that a statement or query uses.
func (g *gatherer) usedIn(s protoreflect.Message, env *cteEnv) usedColumns {
	env = withAllCTEs(s, env)
	inner := map[*pg.ColumnRef]bool{}
	sqltree.WalkMessage(s, func(n *pg.Node) {
		if sub := n.GetSubLink().GetSubselect().GetSelectStmt(); sub != nil {
			g.noteOwnColumns(sub, env, inner)
		}
	})
	used := usedColumns{}
	sqltree.WalkMessage(s, func(n *pg.Node) {
		for _, column := range sqltree.Names(n.GetJoinExpr().GetUsingClause()) {
			used.add("", column)
		}
		switch fields := sqltree.Names(n.GetColumnRef().GetFields()); {
		case len(fields) == 0, inner[n.GetColumnRef()]:
		case len(fields) == 1:
			used.add("", fields[0])
		default:
			used.add(fields[len(fields)-2], sqltree.Last(fields))
		}
	})
	return used
}

// withAllCTEs returns env with all queries of WITH in s, wherever they can be seen.
func withAllCTEs(s protoreflect.Message, env *cteEnv) *cteEnv {
	sqltree.WalkMessage(s, func(n *pg.Node) {
		if c := n.GetCommonTableExpr(); c != nil {
			env = &cteEnv{parent: env, cte: &cte{expr: c}}
		}
	})
	return env
}

// noteOwnColumns adds to own those names in the select list, WHERE, GROUP BY and HAVING of a sub-query that are columns of its own tables.
func (g *gatherer) noteOwnColumns(sub *pg.SelectStmt, env *cteEnv, own map[*pg.ColumnRef]bool) {
	var columns []string
	for _, n := range sub.FromClause {
		if v := n.GetRangeVar(); v != nil {
			if table := g.table(v, env); table != nil {
				columns = append(columns, tableColumns(table, v.Alias)...)
			}
		}
	}
	for _, clause := range slices.Concat(sub.TargetList, conjuncts(sub.WhereClause), sub.GroupClause, conjuncts(sub.HavingClause)) {
		sqltree.Walk(clause, func(n *pg.Node) {
			if ref := n.GetColumnRef(); len(ref.GetFields()) == 1 && slices.Contains(columns, sqltree.Last(sqltree.Names(ref.Fields))) {
				own[ref] = true
			}
		})
	}
}
