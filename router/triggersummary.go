package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// A transition table has the rows of one shard. An aggregate over it is only right if it is computed for each shard key by itself.

// summarises reports whether a query has an aggregate over rows of the statement that may be on several shards.
func (b *triggerReader) summarises(p *placer, s *step) bool {
	passed := slices.Clone(b.trigger.Passed)
	reads := func(n *pg.Node) bool {
		return sqltree.Contains(n, func(n *pg.Node) bool { return slices.Contains(passed, n.GetRangeVar().GetRelname()) })
	}
	return b.of.Kind.ByKey() && slices.ContainsFunc(s.queries, func(n *pg.Node) bool {
		sqltree.Walk(n, func(n *pg.Node) {
			if c := n.GetCommonTableExpr(); c != nil && reads(c.Ctequery) {
				passed = append(passed, c.Ctename)
			}
		})
		return sqltree.Contains(n, func(n *pg.Node) bool {
			v := n.GetSelectStmt()
			return v != nil && slices.ContainsFunc(v.FromClause, reads) && b.aggregates(v) && !b.byKey(p, v)
		})
	})
}

// aggregates reports whether a query has an aggregate outside of its sub-queries.
func (b *triggerReader) aggregates(v *pg.SelectStmt) bool {
	return v.HavingClause != nil || slices.ContainsFunc(v.TargetList, func(n *pg.Node) bool {
		own := transformed(n, func(n *pg.Node) (*pg.Node, bool) {
			if n.GetSubLink() != nil {
				return pg.MakeAConstIntNode(0, -1), true
			}
			return n, false
		})
		return sqltree.Contains(own, func(n *pg.Node) bool { return n.GetFuncCall() != nil && b.outer.isAggregate(n.GetFuncCall()) })
	})
}

// byKey reports whether a query groups by the shard key, or compares the shard key with a value from outside: a variable, or a column of an outer query.
func (b *triggerReader) byKey(p *placer, v *pg.SelectStmt) bool {
	isKey := func(n *pg.Node) bool {
		name := sqltree.Names(n.GetColumnRef().GetFields())
		return sqltree.Last(name) == b.of.KeyColumn() || slices.ContainsFunc(p.sharded, func(r *relation) bool {
			return slices.Equal(name, []string{r.name, r.table.KeyColumn()})
		})
	}
	outside := func(n *pg.Node) bool {
		name := sqltree.Names(n.GetColumnRef().GetFields())
		if len(name) < 2 {
			return b.isVariable(sqltree.Last(name))
		}
		return !slices.ContainsFunc(v.FromClause, func(n *pg.Node) bool {
			return sqltree.Contains(n, func(n *pg.Node) bool {
				r := n.GetRangeVar()
				return r.GetAlias() == nil && r.GetRelname() == name[0] || r.GetAlias().GetAliasname() == name[0] ||
					n.GetRangeSubselect().GetAlias().GetAliasname() == name[0]
			})
		})
	}
	return slices.ContainsFunc(v.GroupClause, func(n *pg.Node) bool {
		if at := int(n.GetAConst().GetIval().GetIval()); at > 0 && at <= len(v.TargetList) {
			n = v.TargetList[at-1].GetResTarget().GetVal()
		}
		return isKey(n)
	}) || slices.ContainsFunc(conjuncts(v.WhereClause), func(n *pg.Node) bool {
		e := n.GetAExpr()
		return e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && sqltree.Last(sqltree.Names(e.Name)) == "=" &&
			(isKey(e.Lexpr) && outside(e.Rexpr) || isKey(e.Rexpr) && outside(e.Lexpr))
	})
}
