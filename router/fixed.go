package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// fixed reports whether the conditions where leave at most one row of n, a member of FROM. That is so if constants give the primary key of its
// first table, and the tables before it give the primary key of each joined one.
func (a *catalog) fixed(n *pg.Node, where []*pg.Node) bool {
	if v := n.GetRangeVar(); v != nil {
		return a.fixedTable(v, where, false)
	}
	j := n.GetJoinExpr()
	return j != nil && (j.Jointype == pg.JoinType_JOIN_INNER || j.Jointype == pg.JoinType_JOIN_LEFT) && j.Rarg.GetRangeVar() != nil &&
		a.fixed(j.Larg, where) && (a.fixedTable(j.Rarg.GetRangeVar(), where, false) || a.fixedTable(j.Rarg.GetRangeVar(), conjuncts(j.Quals), true))
}

// fixedTable reports whether conditions give the primary key of a table a value. The values are constants, and with others also columns of
// other tables.
func (a *catalog) fixedTable(v *pg.RangeVar, conditions []*pg.Node, others bool) bool {
	table, _ := a.table(v)
	name := v.Relname
	if v.Alias != nil {
		name = v.Alias.Aliasname
	}
	if table == nil || len(table.Primary) == 0 || len(v.GetAlias().GetColnames()) > 0 {
		return false
	}
	given := func(n *pg.Node) bool {
		return !sqltree.Contains(n, func(n *pg.Node) bool {
			fields := n.GetColumnRef().GetFields()
			own := len(fields) > 0 && (!others || len(fields) != 2 || fields[0].GetString_().GetSval() == name)
			return own || isSubLink(n) || n.GetFuncCall() != nil
		})
	}
	return !slices.ContainsFunc(table.Primary, func(key string) bool {
		is := func(n *pg.Node) bool { return columnName(n) == key || columnName(n) == name+"."+key }
		return !slices.ContainsFunc(conditions, func(c *pg.Node) bool {
			e := c.GetAExpr()
			return e != nil && e.Kind == pg.A_Expr_Kind_AEXPR_OP && a.operator(e.Name) == "=" &&
				(is(e.Lexpr) && given(e.Rexpr) || is(e.Rexpr) && given(e.Lexpr))
		})
	})
}
