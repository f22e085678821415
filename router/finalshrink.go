package router

import (
	"maps"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// Operators, functions and casts whose value is small, or no larger than their operands. None gives a pseudo-type, or combines the collations of texts.
var (
	shrinkingOperators = wordSet(`<-> <=> <#> <+> <~> <%> <<-> <->> ->> #>> @@ + - * / % = <> < <= > >=`)
	shrinkingFunctions = wordSet(`length char_length octet_length cardinality array_length jsonb_array_length extract date_part date_trunc
		ts_rank ts_rank_cd similarity word_similarity cosine_distance l1_distance l2_distance inner_product st_distance`)
	shrinkingCasts = wordSet(`int2 int4 int8 numeric float4 float8 bool date`)
)

// shrinkers returns the expressions that the shards can give in the place of their columns, by their keys. None is a part of another one, so
// two expressions of the final step are equal just when those of the statement are, as GROUP BY and DISTINCT demand.
func (b *finalStepper) shrinkers() map[string]*pg.Node {
	found := map[string]*pg.Node{}
	for _, n := range b.alwaysEvaluated() {
		unconditionally(n, func(n *pg.Node) bool {
			collates := func(n *pg.Node) bool { return n.GetCollateClause() != nil } // the collation of a column is implicit
			fits := b.shrinks(n) && b.ofOneRow(n) && !sqltree.Contains(n, collates)
			if fits {
				found[b.key(n)] = n
			}
			return fits
		})
	}
	maps.DeleteFunc(found, func(_ string, outer *pg.Node) bool {
		return sqltree.Contains(outer, func(n *pg.Node) bool { return n != outer && b.shrinks(n) && found[b.key(n)] != nil })
	})
	return found
}

func (b *finalStepper) shrinks(n *pg.Node) bool {
	switch v := n.GetNode().(type) {
	case *pg.Node_AExpr:
		name := builtinOperator(v.AExpr.Name)
		_, ofUsers := b.a.schema.Operators[name]
		return v.AExpr.Kind == pg.A_Expr_Kind_AEXPR_OP && shrinkingOperators[name] && !ofUsers
	case *pg.Node_FuncCall:
		name := sqltree.Last(sqltree.Names(v.FuncCall.Funcname))
		return shrinkingFunctions[name] && len(b.a.schema.Functions[name].Routines) == 0
	case *pg.Node_TypeCast:
		return shrinkingCasts[sqltree.Last(sqltree.Names(v.TypeCast.TypeName.Names))]
	}
	return false
}

// alwaysEvaluated returns expressions that the statement evaluates for each row of FROM and WHERE. Only these may move to the shards: any
// other could fail there for a row that PostgreSQL passes over.
func (b *finalStepper) alwaysEvaluated() (list []*pg.Node) {
	s, limited := b.s, b.s.LimitCount != nil
	if c := s.LimitCount.GetAConst().GetIval(); c != nil && c.Ival == 0 {
		return nil
	}
	if isGrouped(s, b.sc.level) {
		return b.alwaysAggregated()
	}
	// Without LIMIT, a condition of the query around a part may be checked first.
	if b.a.part != nil && !limited {
		return nil
	}
	for _, n := range s.SortClause {
		list = append(list, b.sortedBy(n.GetSortBy().Node))
	}
	if b.a.part != nil { // that query may not use the result of a window
		return list
	}
	for _, n := range slices.Concat(s.TargetList, s.SortClause) {
		unconditionally(n, func(n *pg.Node) bool {
			if over := n.GetFuncCall().GetOver(); over != nil {
				w := windowOf(over, s)
				list = slices.Concat(list, w.PartitionClause, w.OrderClause)
			}
			return false
		})
	}
	return list
}

// alwaysAggregated is alwaysEvaluated for a statement with groups. It has nothing if PostgreSQL may skip a group: for the query around a
// part, for LIMIT, or for a condition of HAVING that it checks on the rows.
func (b *finalStepper) alwaysAggregated() (list []*pg.Node) {
	s := b.s
	if b.a.part != nil || s.HavingClause != nil || s.LimitCount != nil && len(s.GroupClause) > 0 {
		return nil
	}
	list = b.groupedBy()
	for _, n := range slices.Concat(s.TargetList, s.SortClause) {
		unconditionally(n, func(n *pg.Node) bool {
			f := n.GetFuncCall()
			switch {
			case f == nil || f.Over != nil || !b.a.isAggregate(f):
				return false
			case f.AggFilter != nil:
				list = append(list, f.AggFilter)
			case f.AggWithinGroup: // its other arguments are evaluated for each group
				list = append(list, f.AggOrder...)
			default:
				list = slices.Concat(list, f.Args, f.AggOrder)
			}
			return true
		})
	}
	return list
}

// groupedBy returns the expressions of GROUP BY, outside of grouping sets.
func (b *finalStepper) groupedBy() (list []*pg.Node) {
	for _, n := range b.s.GroupClause {
		if ordinal(n) != 0 {
			n = b.sortedBy(n)
		} else if t := b.groupedTarget(n); t != nil {
			n = t
		}
		if n != nil && n.GetGroupingSet() == nil {
			list = append(list, n)
		}
	}
	return list
}

// unconditionally visits n and the expressions that are evaluated whenever n is. It skips those inside a node for which visit returns true.
func unconditionally(n *pg.Node, visit func(*pg.Node) (done bool)) {
	if n == nil || visit(n) {
		return
	}
	var inner []*pg.Node
	switch v := n.GetNode().(type) {
	case *pg.Node_ResTarget:
		inner = []*pg.Node{v.ResTarget.Val}
	case *pg.Node_SortBy:
		inner = []*pg.Node{v.SortBy.Node}
	case *pg.Node_TypeCast:
		inner = []*pg.Node{v.TypeCast.Arg}
	case *pg.Node_AExpr:
		if v.AExpr.Kind == pg.A_Expr_Kind_AEXPR_OP {
			inner = []*pg.Node{v.AExpr.Lexpr, v.AExpr.Rexpr}
		}
	case *pg.Node_FuncCall:
		if v.FuncCall.Over == nil {
			inner = v.FuncCall.Args
		}
	}
	for _, n := range inner {
		unconditionally(n, visit)
	}
}
