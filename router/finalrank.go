package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// limitRanked gives pull the statement's ORDER BY and LIMIT if all its windows rank the rows by a prefix of that order, and reports whether it did.
// A rank depends only on the rows before it, and these are among the first rows of their own shards.
func (b *finalStepper) limitRanked(pull *pg.SelectStmt) bool {
	s := b.s
	if s.LimitCount == nil || len(b.sc.level.windows) == 0 || isGrouped(s, b.sc.level) || len(s.DistinctClause) > 0 || b.a.givesSet(s.TargetList) ||
		!b.a.settledEverywhere(s.LimitCount, false) || !b.a.settledEverywhere(s.LimitOffset, false) {
		return false
	}
	order := b.rowOrder()
	needsLaterRows := func(n *pg.Node) bool {
		if n.GetFuncCall().GetOver() == nil {
			return jsonAggregates(n)
		}
		by, ranks := b.rankedBy(n)
		return !ranks || len(by) > len(order) || !slices.EqualFunc(by, order[:len(by)], b.sameOrder)
	}
	if len(order) == 0 || sqltree.Contains(b.results(), needsLaterRows) {
		return false
	}
	first := proto.Clone(&pg.SelectStmt{SortClause: order, LimitCount: s.LimitCount}).(*pg.SelectStmt)
	pull.SortClause, pull.LimitCount, pull.LimitOption = first.SortClause, first.LimitCount, s.LimitOption
	b.firstRows(pull)
	return true
}

// rankedBy returns the order of a call that ranks or numbers all rows. ranks is false for any other expression.
func (b *finalStepper) rankedBy(n *pg.Node) (order []*pg.Node, ranks bool) {
	f := n.GetFuncCall()
	name := builtinOperator(f.GetFuncname())
	if f.GetOver() == nil || name != "rank" && name != "dense_rank" && name != "row_number" || !b.a.schema.Functions[name].Builtin {
		return nil, false
	}
	w := windowOf(f.Over, b.s)
	return w.OrderClause, len(w.PartitionClause) == 0
}

// rowOrder returns the statement's ORDER BY in expressions over the rows of FROM, nil if there are none such. A rank stands for the order of its window.
func (b *finalStepper) rowOrder() (order []*pg.Node) {
	for i, n := range b.s.SortClause {
		by := proto.Clone(n).(*pg.Node)
		value := b.sortedBy(n.GetSortBy().Node)
		by.GetSortBy().Node = value
		window, ranks := b.rankedBy(value)
		switch {
		case !ranks:
			order = append(order, by)
		case n.GetSortBy().SortbyDir == pg.SortByDir_SORTBY_DESC || n.GetSortBy().UseOp != nil:
			return nil
		case builtinOperator(value.GetFuncCall().Funcname) == "row_number" && i < len(b.s.SortClause)-1: // it leaves no ties for the later members
			return nil
		default:
			order = append(order, window...)
		}
	}
	if slices.ContainsFunc(order, func(by *pg.Node) bool { return !b.ofOneRow(by.GetSortBy().Node) }) {
		return nil
	}
	return order
}

// sameOrder reports whether two members of ORDER BY give the same order.
func (b *finalStepper) sameOrder(x, y *pg.Node) bool {
	key := func(n *pg.Node) string {
		n = proto.Clone(n).(*pg.Node)
		if by := n.GetSortBy(); by.SortbyDir == pg.SortByDir_SORTBY_ASC {
			by.SortbyDir = pg.SortByDir_SORTBY_DEFAULT
		}
		return b.key(n)
	}
	return key(x) == key(y)
}
