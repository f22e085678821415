package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
)

// joinColocated makes one scan of each set of tables in FROM that the shards can join by themselves. where are the conditions of the query.
func (f *gatherFrom) joinColocated(where []*pg.Node) {
	var tables []*fromTable
	for _, n := range f.of.FromClause {
		tables = append(tables, f.innerTables(n, where)...)
	}
	if len(tables) < 2 || f.f.Writes {
		return
	}
	tables = slices.DeleteFunc(tables, func(t *fromTable) bool { return !f.reducible(t) })
	for len(tables) > 1 {
		set := f.colocated(tables)
		if len(set) > 1 {
			f.reduce(set)
		}
		tables = slices.DeleteFunc(tables, func(t *fromTable) bool { return slices.Contains(set, t) })
	}
}

// innerTables returns the gathered tables in a member of FROM that each of its rows has a row of. A later one can refer to an earlier one by LATERAL.
func (f *gatherFrom) innerTables(n *pg.Node, conditions []*pg.Node) []*fromTable {
	if v := n.GetRangeVar(); v != nil {
		if table := f.gathered(v); table != nil {
			return []*fromTable{newFromTable(v, table, conditions)}
		}
	}
	switch j := n.GetJoinExpr(); j.GetJointype() {
	case pg.JoinType_JOIN_INNER:
		conditions = slices.Concat(conditions, conjuncts(j.Quals))
		return append(f.innerTables(j.Larg, conditions), f.innerTables(j.Rarg, conditions)...)
	case pg.JoinType_JOIN_LEFT:
		return f.innerTables(j.Larg, conditions)
	}
	return nil
}

// colocated returns the first of tables, and those that the shards can join with it, in the order of FROM.
func (f *gatherFrom) colocated(tables []*fromTable) []*fromTable {
	set := tables[:1:1]
	for i := 1; i < len(tables); i++ {
		more := slices.DeleteFunc(slices.Clone(tables), func(t *fromTable) bool { return t != tables[i] && !slices.Contains(set, t) })
		if len(more) > len(set) && f.joinsOnShards(more) {
			set, i = more, 0 // it may lead to a table that was passed over
		}
	}
	return set
}

// joinsOnShards reports whether the shards can join tables, and get no more rows than one of them has. So all others must be joined by their primary keys.
func (f *gatherFrom) joinsOnShards(tables []*fromTable) bool {
	var links []*pg.Node
	var linked []fromColumn
	for _, c := range f.conditionsOn(tables) {
		e := c.GetAExpr()
		l, lok := f.columnIn(tables, e.GetLexpr())
		r, rok := f.columnIn(tables, e.GetRexpr())
		if lok && rok && l.of != r.of && e.Kind == pg.A_Expr_Kind_AEXPR_OP && f.a.operator(e.Name) == "=" {
			links, linked = append(links, c), append(linked, l, r)
		}
	}
	if many := slices.DeleteFunc(slices.Clone(tables), func(t *fromTable) bool { return t.identifiedBy(linked) }); len(many) > 1 {
		return false
	}
	s := scanOf(tables, links)
	s.TargetList = targetsOf(nil, nil)
	p, _ := f.answered(s, false)
	return p != nil
}
