package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// In FROM posts p LEFT JOIN … ORDER BY p.id LIMIT 20, each post gives at least one row of the result. So the scan of posts needs only its first 20 rows,
// and only their values are passed on.

// drivingTable returns the table of which each row that meets the WHERE of s gives at least one row to the LIMIT of s, nil if there is none.
func (g *gatherer) drivingTable(s *pg.SelectStmt) *pg.RangeVar {
	read := g.readings.all(s)
	if len(read) == 0 || len(s.FromClause) != 1 || s.LimitCount == nil || s.LimitOption != pg.LimitOption_LIMIT_OPTION_COUNT ||
		s.LimitOffset != nil && len(s.SortClause) == 0 { // the join could bring the rows of each page into another order
		return nil
	}
	if lv := read[0].scope.level; isGrouped(s, lv) || lv.windows != nil || len(s.DistinctClause) > 0 {
		return nil
	}
	varies := func(n *pg.Node) bool {
		return !g.a.settledEverywhere(n, false) || sqltree.Contains(n, func(n *pg.Node) bool { return isSubLink(n) || n.GetColumnRef() != nil })
	}
	if varies(s.LimitCount) || varies(s.LimitOffset) || slices.ContainsFunc(s.TargetList, func(n *pg.Node) bool { return sqltree.Contains(n, g.a.givesSets) }) {
		return nil
	}
	n := s.FromClause[0]
	for j := n.GetJoinExpr(); j.GetJointype() == pg.JoinType_JOIN_LEFT && j.Alias == nil; j = n.GetJoinExpr() {
		n = j.Larg
	}
	return n.GetRangeVar()
}

// limit gives the scan of the driving table the order and the limit of the query, if the order is one of that table's columns. It reports whether it did.
func (f *gatherFrom) limit(scan *pg.SelectStmt, name string, columns []string) bool {
	var order []*pg.Node
	for _, n := range f.of.SortClause {
		by := sqltree.Unlocated(n)
		e := f.sortedColumn(by.GetSortBy().Node)
		if e.GetColumnRef() == nil || !f.alone(e, name, columns) {
			return false
		}
		by.GetSortBy().Node = exprOf("%s.%s", identifier(name), identifier(targetName(e)))
		order = append(order, by)
	}
	scan.SortClause, scan.LimitCount, scan.LimitOption = order, f.of.LimitCount, f.of.LimitOption
	(&finalStepper{s: f.of}).firstRows(scan)
	return true
}

// sortedColumn returns what a member of ORDER BY stands for in FROM, nil if that is not certain. A number or a bare name is first one of the result.
func (f *gatherFrom) sortedColumn(n *pg.Node) *pg.Node {
	targets := f.of.TargetList
	if i := ordinal(n); i > 0 && i <= len(targets) && !slices.ContainsFunc(targets[:i], isStar) {
		return targets[i-1].GetResTarget().Val
	}
	name := bareName(n)
	if name == "" {
		return n
	}
	certain := true
	for _, target := range targets {
		switch t := target.GetResTarget(); {
		case t.Name == name, t.Name == "" && t.Val.GetColumnRef() != nil && targetName(t.Val) == name:
			return t.Val // if others have the name too, they are the same or PostgreSQL reports an error
		case t.Name == "" && t.Val.GetColumnRef() == nil:
			certain = false
		}
	}
	if !certain {
		return nil
	}
	return n
}
