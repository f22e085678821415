package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
)

// Rows with one shard key are on one shard. So each shard can compute the groups, the windows and the DISTINCT of a query if these keep keys apart.

// keepsApart reports whether n is the shard key of r, and all rows with one value of it are on one shard.
func (a *reader) keepsApart(r *relation, n *pg.Node, sc *scope) bool {
	ref, ok := sc.resolve(n)
	return ok && ref.local && a.showsKey(r, ref.output)
}

func (a *reader) showsKey(r *relation, c output) bool {
	return r.arms == nil && c.node == r.key() && !c.nulled
}

// groupsWhole reports whether each group and each window of s has rows with one shard key of r.
func (a *reader) groupsWhole(r *relation, s *pg.SelectStmt, sc *scope) bool {
	isKey := func(n *pg.Node) bool { return a.keepsApart(r, n, sc) }
	for _, w := range sc.level.windows {
		if !slices.ContainsFunc(windowOf(w, s).PartitionClause, isKey) {
			return false
		}
	}
	b := &finalStepper{s: s, sc: sc}
	return !isGrouped(s, sc.level) || slices.ContainsFunc(s.GroupClause, func(n *pg.Node) bool {
		if i := ordinal(n); i > 0 && i <= len(s.TargetList) && !slices.ContainsFunc(s.TargetList[:i], isStar) {
			n = s.TargetList[i-1].GetResTarget().Val
		} else if t := b.groupedTarget(n); t != nil {
			n = t
		}
		return b.why == "" && isKey(n)
	})
}

func isGrouped(s *pg.SelectStmt, lv *level) bool {
	return lv.aggregate || s.HavingClause != nil || len(s.GroupClause) > 0
}

// windowOf returns the PARTITION BY and ORDER BY of a window of s. A window can take them from one that is defined before it.
func windowOf(w *pg.WindowDef, s *pg.SelectStmt) *pg.WindowDef {
	whole := &pg.WindowDef{PartitionClause: w.PartitionClause, OrderClause: w.OrderClause}
	base := w.Name + w.Refname // OVER name, or OVER (name …)
	for _, n := range slices.Backward(s.WindowClause) {
		if w := n.GetWindowDef(); w.Name == base {
			whole.PartitionClause, base = w.PartitionClause, w.Refname
			if len(whole.OrderClause) == 0 {
				whole.OrderClause = w.OrderClause
			}
		}
	}
	return whole
}

// drivingGroups returns the tables of rows.drives that drive a sub-query although it has groups, windows or DISTINCT.
// A view may hide the shard key, without which its rows cannot be distinguished from their copies during a move: see anchor.
func (a *reader) drivingGroups(s *pg.SelectStmt, sc *scope, rows rowset) []*relation {
	if s == a.top || a.viewDepth > 0 || a.bodies > 0 || s.Larg != nil || len(s.SortClause) > 0 || s.LimitCount != nil || s.LimitOffset != nil || distinctOn(s) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(rows.drives), func(r *relation) bool {
		shown := !groupingSets(s) && slices.ContainsFunc(rows.columns, func(c output) bool { return a.showsKey(r, c) })
		return !a.groupsWhole(r, s, sc) || len(s.DistinctClause) > 0 && !shown
	})
}

// countsKeys reports whether each DISTINCT aggregate of the statement is over the shard key. No value then counts on two shards, nor in two partial groups.
func (b *finalStepper) countsKeys() bool {
	others := func(n *pg.Node) bool {
		f := n.GetFuncCall()
		return f.GetAggDistinct() &&
			(len(f.Args) != 1 || !slices.ContainsFunc(b.a.last.roots, func(r *relation) bool { return b.a.keepsApart(r, f.Args[0], b.sc) }))
	}
	return !groupingSets(b.s) && !sqltree.Contains(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: b.s}}, others)
}
