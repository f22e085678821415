package router

import (
	"cmp"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// sameRows takes the facts of x.ctid IN (SELECT y.ctid …) where x and y are the same sharded table, as Laravel writes UPDATE and DELETE with a join.
// On one shard, equal ctids are one row, which has one shard key. So the condition is read as one on the shard keys. It returns false for any other
// condition, of which it has read nothing.
func (a *conditionReader) sameRows(s *pg.SubLink) bool {
	query := s.Subselect.GetSelectStmt()
	if len(query.GetTargetList()) != 1 {
		return false
	}
	x, y := s.Testexpr.GetColumnRef(), query.TargetList[0].GetResTarget().GetVal().GetColumnRef()
	if !isCtid(x) || !isCtid(y) {
		return false
	}
	table, v := a.rowOf(x, a.scope.items), itemOf(query.FromClause, y).GetRangeVar()
	if table == nil || v == nil {
		return false
	}
	if other, _ := a.table(v); other != table {
		return false
	}
	for _, c := range []*pg.ColumnRef{x, y} {
		last := c.Fields[len(c.Fields)-1].GetString_()
		last.Sval = table.KeyColumn()
		defer func() { last.Sval = "ctid" }()
	}
	rows := a.subquery(s, a.scope)
	key, ok := a.scope.resolve(s.Testexpr)
	if !ok || !key.removable(a.filtered) || rows.open || rows.columns[0].node == nil {
		a.ownMeaning("ctid")
		return true
	}
	if key.node.follow(rows); !rows.columns[0].filters {
		a.ownMeaning("ctid")
		return true
	}
	rows.columns[0].node.follows = append(rows.columns[0].node.follows, key.node)
	return true
}

func isCtid(c *pg.ColumnRef) bool {
	fields := sqltree.Names(c.GetFields())
	return len(fields) > 0 && len(fields) < 3 && fields[len(fields)-1] == "ctid"
}

// comparesCtids reports whether e compares the ctids of two rows of one sharded table, as statements do that remove duplicates. Such a statement is never
// gathered. So it runs only if other conditions prove that both rows are on one shard.
func (a *catalog) comparesCtids(e *pg.A_Expr, sc *scope) bool {
	x, y := e.Lexpr.GetColumnRef(), e.Rexpr.GetColumnRef()
	if !isCtid(x) || !isCtid(y) {
		return false
	}
	var items []*item
	for ; sc != nil; sc = sc.parent {
		items = append(items, sc.items...)
	}
	table := a.rowOf(x, items)
	return table != nil && table == a.rowOf(y, items)
}

// rowOf gives the table among items whose row a ctid names. It gives nil unless that is certain, and the table hasOneHeap.
func (a *catalog) rowOf(c *pg.ColumnRef, items []*item) (table *topology.Table) {
	for _, it := range items {
		for _, r := range it.relations {
			if len(c.Fields) == 2 && !r.called("", c.Fields[0].GetString_().GetSval()) {
				continue
			}
			if table != nil || r.table == nil {
				return nil
			}
			table = r.table
		}
	}
	if !a.hasOneHeap(table) {
		return nil
	}
	return table
}

// hasOneHeap reports whether a table is sharded, and a ctid names at most one of its rows on each shard.
func (a *catalog) hasOneHeap(table *topology.Table) bool {
	return table != nil && table.Kind.ByKey() && table.Problem == "" && !table.Partitioned && !a.hasChildren(table)
}

// itemOf gives the member of FROM to which a column belongs, nil if its name does not tell.
func itemOf(from []*pg.Node, c *pg.ColumnRef) (item *pg.Node) {
	found, fields := 0, c.GetFields()
	var look func(n *pg.Node)
	look = func(n *pg.Node) {
		if join := n.GetJoinExpr(); join != nil && join.Alias == nil {
			look(join.Larg)
			look(join.Rarg)
			return
		}
		v := n.GetRangeVar()
		name := cmp.Or(v.GetAlias().GetAliasname(), v.GetRelname(), n.GetRangeSubselect().GetAlias().GetAliasname())
		if len(fields) == 1 || len(fields) == 2 && name == fields[0].GetString_().GetSval() {
			found, item = found+1, n
		}
	}
	for _, n := range from {
		look(n)
	}
	if found != 1 {
		return nil
	}
	return item
}
