package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// passesOver reports whether an UPDATE that sets some columns of table is certain not to fire a trigger, because of its UPDATE OF or its WHEN.
func passesOver(table *topology.Table, t *topology.Trigger, set []string) bool {
	if t.Narrowed == "" || len(set) == 0 || len(table.Parts) > 0 {
		return false
	}
	written := func(name string) bool {
		return slices.Contains(set, name) || !slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Name == name && !c.Generated })
	}
	s := sqltree.One(t.Narrowed).GetCreateTrigStmt()
	if of := sqltree.Names(s.GetColumns()); len(of) > 0 && !slices.ContainsFunc(of, written) {
		return true
	}
	return neverHolds(s.GetWhenClause(), func(name string) bool {
		return !written(name) && !slices.ContainsFunc(table.Fires, func(other topology.Trigger) bool {
			return other.Rows && other.Events&topology.OnUpdate != 0 && other.Narrowed != t.Narrowed && maySet(table, &other, name)
		})
	})
}

// neverHolds reports whether the WHEN of a trigger cannot be true while some columns are the same in NEW and OLD.
func neverHolds(when *pg.Node, same func(column string) bool) bool {
	never := func(n *pg.Node) bool { return neverHolds(n, same) }
	switch e := when.GetBoolExpr(); e.GetBoolop() {
	case pg.BoolExprType_OR_EXPR:
		return !slices.ContainsFunc(e.Args, func(n *pg.Node) bool { return !never(n) })
	case pg.BoolExprType_AND_EXPR:
		all, seen := conjuncts(when), map[claim]bool{}
		for _, n := range all {
			c := claimOf(n)
			if c.column != "" && same(c.column) && seen[claim{c.column, c.test, !c.holds}] {
				return true
			}
			seen[c] = true
		}
		return slices.ContainsFunc(all, never)
	}
	e := when.GetAExpr()
	differs := e.GetKind() == pg.A_Expr_Kind_AEXPR_DISTINCT || e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && slices.Equal(sqltree.Names(e.Name), []string{"<>"})
	return differs && rowColumn(e.Lexpr) != "" && rowColumn(e.Lexpr) == rowColumn(e.Rexpr) &&
		e.Lexpr.GetTypeCast() == nil == (e.Rexpr.GetTypeCast() == nil) && same(rowColumn(e.Lexpr))
}

// claim is what a condition says of a column of NEW or OLD: that the column is "true" or "null", or that it is not.
type claim struct {
	column, test string
	holds        bool
}

// claimOf reads a condition. The claim has no column if the condition is of another form.
func claimOf(n *pg.Node) claim {
	if e := n.GetBoolExpr(); e.GetBoolop() == pg.BoolExprType_NOT_EXPR {
		return claim{rowColumn(e.Args[0]), "true", false}
	}
	if e := n.GetNullTest(); e != nil {
		return claim{rowColumn(e.Arg), "null", e.Nulltesttype == pg.NullTestType_IS_NULL}
	}
	if e := n.GetAExpr(); e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && slices.Equal(sqltree.Names(e.Name), []string{"="}) &&
		e.Rexpr.GetAConst().GetBoolval() != nil {
		return claim{rowColumn(e.Lexpr), "true", e.Rexpr.GetAConst().GetBoolval().Boolval}
	}
	return claim{rowColumn(n), "true", true}
}

// rowColumn gives c for NEW.c and OLD.c, also below the cast to text that PostgreSQL gives to a varchar, and "" for other expressions.
func rowColumn(n *pg.Node) string {
	if cast := n.GetTypeCast(); cast != nil && slices.Equal(sqltree.Names(cast.TypeName.Names), []string{"text"}) {
		n = cast.Arg
	}
	if fields := n.GetColumnRef().GetFields(); len(fields) == 2 {
		return fields[1].GetString_().GetSval()
	}
	return ""
}
