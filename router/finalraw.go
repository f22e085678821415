package router

import (
	"maps"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// raw makes a Gather that is right for any statement: the shards give what it uses of the rows in FROM and WHERE, and the final step does
// all the rest. Where it is exact, fewer bytes travel: see shrinkers, limitRanked and countValues.
func (b *finalStepper) raw() (*Gather, string) {
	f := &Scan{Gives: "columns of the rows that are read"}
	final := b.overFewest(b.shrinkers())
	if len(b.collected) == 0 {
		b.add(exprOf("true"))
	}
	pull := b.pull()
	if b.limitRanked(pull) {
		f.Gives = "columns of the first rows"
	} else if b.countValues(pull, final) {
		f.Gives = "values with their counts"
	}
	return b.texts(f, pull, final)
}

// overFewest is overColumns without those expressions of computed whose columns travel anyway. They would save nothing, and the final
// step could not see that such an expression follows from a column of GROUP BY.
func (b *finalStepper) overFewest(computed map[string]*pg.Node) *pg.SelectStmt {
	for {
		b.collected, b.index = nil, map[string]int{}
		final, before := b.overColumns(computed), len(computed)
		travels := map[string]bool{}
		for _, n := range b.collected {
			travels[columnOf(n)] = true
		}
		maps.DeleteFunc(computed, func(_ string, n *pg.Node) bool {
			return sqltree.Contains(n, func(n *pg.Node) bool { return n.GetColumnRef() != nil && travels[columnOf(n)] })
		})
		if len(computed) == before {
			return final
		}
	}
}

// overColumns returns the statement over the columns of the fragment, which it collects. The shards evaluate the expressions of computed.
func (b *finalStepper) overColumns(computed map[string]*pg.Node) *pg.SelectStmt {
	each := func(n *pg.Node) *pg.Node {
		return transformed(n, func(n *pg.Node) (*pg.Node, bool) {
			if len(computed) > 0 && b.shrinks(n) && computed[b.key(n)] != nil {
				return b.column(n), true
			}
			return b.rawColumn(n)
		})
	}
	final := b.last()
	final.TargetList = b.expandedTargets()
	b.targets(final, each)
	final.GroupClause = append(final.GroupClause, b.a.dependents(b.s, b.sc.ctes, true)...)
	for i, n := range final.GroupClause {
		final.GroupClause[i] = b.groupItem(n, each)
	}
	final.HavingClause = each(final.HavingClause)
	for i, n := range final.WindowClause {
		final.WindowClause[i] = each(n)
	}
	b.orders(final, false, each)
	return final
}

func (b *finalStepper) rawColumn(n *pg.Node) (*pg.Node, bool) {
	switch {
	case n.GetSubLink() != nil:
		b.refuse("a sub-query beside an aggregate or a window function")
		return n, true
	case namesTable(n) && n.GetTypeCast().Arg.GetColumnRef() != nil: // the name travels, not the OID
		return b.column(n), true
	case n.GetColumnRef() != nil:
		fields := n.GetColumnRef().Fields
		if fields[len(fields)-1].GetAStar() != nil {
			b.refuse("* in an expression")
		}
		if b.record(bareName(n)) {
			b.refuse("a row of a sub-query in an expression")
		}
		return b.column(n), true
	}
	return n, false
}

// results is all that the statement computes from its rows, as one node.
func (b *finalStepper) results() *pg.Node {
	return &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: &pg.SelectStmt{
		TargetList: b.s.TargetList, HavingClause: b.s.HavingClause, SortClause: b.s.SortClause,
		DistinctClause: b.s.DistinctClause, WindowClause: b.s.WindowClause,
	}}}
}

// ofOneRow reports whether n is a value that any shard can compute from one row of FROM.
func (b *finalStepper) ofOneRow(n *pg.Node) bool {
	return hasColumn(n) && b.a.settledEverywhere(n, false) && !b.a.givesSet([]*pg.Node{n}) && !sqltree.Contains(n, func(n *pg.Node) bool {
		f := n.GetFuncCall()
		return f != nil && (f.Over != nil || b.a.isAggregate(f)) || jsonAggregates(n) || isSubLink(n) || n.GetGroupingFunc() != nil
	})
}
