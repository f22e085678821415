package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// The copies of a reference table have the same rows, but not in the same order. That shows in a loop, in an array, and in the row that SELECT INTO takes.

// takesOrder notes a divergence unless all shards give the rows of n in one order.
func (a *reader) takesOrder(n *pg.Node) {
	s := n.GetSelectStmt()
	if s == nil || !sqltree.Contains(n, func(n *pg.Node) bool { return n.GetRangeVar() != nil }) || a.hasOneOrder(s) {
		return
	}
	if a.unordered == "" {
		a.unordered = "a query has neither a condition nor an ORDER BY with a unique key, so each shard may take its rows in another order"
	}
}

// hasOneOrder reports whether a query gives at most one row, or sorts the rows of one table by a unique key.
func (a *catalog) hasOneOrder(s *pg.SelectStmt) bool {
	aggregates := func(n *pg.Node) bool {
		f := n.GetFuncCall()
		return f != nil && f.Over == nil && a.isAggregate(f)
	}
	sums := func(n *pg.Node) bool { return sqltree.Contains(n, aggregates) && !sqltree.Contains(n, isSubLink) }
	if s.Larg == nil && len(s.FromClause) == 0 || len(s.GroupClause) == 0 && slices.ContainsFunc(s.TargetList, sums) {
		return true
	}
	if len(s.FromClause) != 1 || s.WithClause != nil || s.FromClause[0].GetRangeVar() == nil {
		return false
	}
	table, _ := a.table(s.FromClause[0].GetRangeVar())
	if table == nil {
		return false
	}
	known := a.givenColumns(table, s.WhereClause)
	for _, n := range s.SortClause {
		known = append(known, columnOf(n.GetSortBy().GetNode()))
	}
	covered := func(key []string) bool {
		return len(key) > 0 && !slices.ContainsFunc(key, func(c string) bool { return c == "" || !slices.Contains(known, c) })
	}
	return covered(table.Primary) ||
		slices.ContainsFunc(table.Uniques, func(u topology.Unique) bool { return !u.Partial && !u.Repeats() && covered(u.Columns) })
}

// givenColumns returns the columns of a table to which a condition gives one value.
func (a *catalog) givenColumns(table *topology.Table, where *pg.Node) (columns []string) {
	own := func(n *pg.Node) bool { return columnOf(n) != "" && table.ColumnIndex(columnOf(n)) >= 0 }
	for _, c := range conjuncts(where) {
		switch e := c.GetAExpr(); {
		case e.GetKind() != pg.A_Expr_Kind_AEXPR_OP || a.operator(e.Name) != "=":
		case !sqltree.Contains(e.Rexpr, own):
			columns = append(columns, columnOf(e.Lexpr))
		case !sqltree.Contains(e.Lexpr, own):
			columns = append(columns, columnOf(e.Rexpr))
		}
	}
	return columns
}

// columnOf returns the last name of a column reference, or "".
func columnOf(n *pg.Node) string { return sqltree.Last(sqltree.Names(n.GetColumnRef().GetFields())) }
