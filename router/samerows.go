package router

import (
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
	table := a.rowOf(x)
	if table == nil || table != a.tableIn(query.FromClause, y) {
		return false
	}
	for _, c := range []*pg.ColumnRef{x, y} {
		last := c.Fields[len(c.Fields)-1].GetString_()
		last.Sval = table.KeyColumn()
		defer func() { last.Sval = "ctid" }()
	}
	rows := a.subquery(s, a.scope)
	key, ok := a.scope.resolve(s.Testexpr)
	if !ok || !key.removable(a.filtered) || rows.open || rows.columns[0].node == nil || !rows.columns[0].filters {
		a.ownMeaning("ctid")
		return true
	}
	key.node.follow(rows)
	rows.columns[0].node.follows = append(rows.columns[0].node.follows, key.node)
	return true
}

func isCtid(c *pg.ColumnRef) bool {
	fields := sqltree.Names(c.GetFields())
	return len(fields) > 0 && len(fields) < 3 && fields[len(fields)-1] == "ctid"
}

// rowOf gives the sharded table whose row a ctid of this query names, nil if it is not certain, or if the table's rows may be in several tables of a shard.
func (a *conditionReader) rowOf(c *pg.ColumnRef) (table *topology.Table) {
	for _, it := range a.scope.items {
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
	if table == nil || !table.Kind.ByKey() || table.Problem != "" || table.Partitioned || table.Parent != (topology.TableName{}) || a.hasChildren(table) {
		return nil
	}
	return table
}

// tableIn gives the table in FROM whose row a ctid names, nil if it is not certain.
func (a *conditionReader) tableIn(from []*pg.Node, c *pg.ColumnRef) (table *topology.Table) {
	found := 0
	var look func(n *pg.Node)
	look = func(n *pg.Node) {
		if join := n.GetJoinExpr(); join != nil {
			look(join.Larg)
			look(join.Rarg)
			return
		}
		v := n.GetRangeVar()
		name := v.GetRelname()
		if alias := v.GetAlias(); alias != nil {
			name = alias.Aliasname
		}
		if len(c.Fields) == 1 || v != nil && name == c.Fields[0].GetString_().GetSval() {
			if found++; v != nil {
				table, _ = a.table(v)
			}
		}
	}
	for _, n := range from {
		look(n)
	}
	if found != 1 {
		return nil
	}
	return table
}
