package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// gatherLocked plans a SELECT … FOR UPDATE that joins one sharded table with reference tables, and reports whether it could. Sessions that lock a row of
// a reference table must meet on the first shard. So the rows of the sharded table are locked and gathered, and the first shard joins them and locks the rest.
//
// That also locks rows of the sharded table which find no partner. They must be few, so their own conditions must lead to their shards.
func (a *placer) gatherLocked() bool {
	t := a.t
	if !a.lockedCopies || a.top == nil || !locksAllItFinds(a.top) || len(a.sharded) != 1 || a.part != nil || a.refusal != nil || len(t.Refusal.Unknown) > 0 ||
		t.Traits.Write || t.Traits.First || t.State.CallsSetConfig() || t.State.Pin || a.visits != "" || !a.rewritable() {
		return false
	}
	top := proto.Clone(a.top).(*pg.SelectStmt)
	clause := top.LockingClause[0].GetLockingClause()
	g := newGatherer(a)
	copies, ok := g.splitLock(top, clause)
	top.LockingClause = nil
	if g.mention(top.ProtoReflect()); !ok || !g.readable(top.ProtoReflect()) {
		return false
	}
	g.from(top, nil)
	if g.why != "" || len(g.f.sources) == 0 {
		return false
	}
	clause.LockedRels = copies
	top.LockingClause = []*pg.Node{{Node: &pg.Node_LockingClause{LockingClause: clause}}}
	g.f.tree = top
	g.narrow(nil)
	if !g.write(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: top}}) {
		return false
	}
	t.across.gather, t.Kind, t.Routing.Combine = g.f, Scatter, true
	return true
}

// locksAllItFinds reports whether s is a plain query that waits for the lock of each row of its result, and has no other query inside.
func locksAllItFinds(s *pg.SelectStmt) bool {
	return len(s.LockingClause) == 1 && s.LockingClause[0].GetLockingClause().WaitPolicy == pg.LockWaitPolicy_LockWaitBlock &&
		s.WithClause == nil && s.Larg == nil && s.IntoClause == nil && s.LimitOffset == nil && s.LimitCount == nil &&
		!sqltree.Contains(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}}, isSubLink)
}

// splitLock returns the names of the reference tables that clause locks, and sets the lock for the scan of the sharded table.
// ok is false unless the FROM list of s has only tables and inner joins, and these have all the names of clause.
func (g *gatherer) splitLock(s *pg.SelectStmt, clause *pg.LockingClause) (copies []*pg.Node, ok bool) {
	found := 0
	for items := slices.Clone(s.FromClause); len(items) > 0; items = items[1:] {
		if j := items[0].GetJoinExpr(); j != nil && j.Jointype == pg.JoinType_JOIN_INNER && j.Alias == nil {
			items = append(items, j.Larg, j.Rarg)
			continue
		}
		v := items[0].GetRangeVar()
		if v == nil {
			return nil, false
		}
		table, _ := g.a.table(v)
		if table == nil || !table.Kind.Replicated() && table != g.a.sharded[0].table {
			return nil, false
		}
		name := v.Relname
		if v.Alias != nil {
			name = v.Alias.Aliasname
		}
		isNamed := func(n *pg.Node) bool { return n.GetRangeVar().Relname == name && n.GetRangeVar().Schemaname == "" }
		if slices.ContainsFunc(clause.LockedRels, isNamed) {
			found++
		} else if len(clause.LockedRels) > 0 {
			continue
		}
		if table.Kind.Replicated() {
			copies = append(copies, &pg.Node{Node: &pg.Node_RangeVar{RangeVar: &pg.RangeVar{Relname: name, Inh: true, Relpersistence: "p"}}})
		} else {
			g.lock = []*pg.Node{{Node: &pg.Node_LockingClause{LockingClause: &pg.LockingClause{Strength: clause.Strength, WaitPolicy: clause.WaitPolicy}}}}
		}
	}
	return copies, len(copies) > 0 && found == len(clause.LockedRels)
}
