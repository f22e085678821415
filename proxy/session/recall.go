package session

import (
	"slices"

	"shardproxy/router"
)

// The proxy remembers the shards of the parents of new child rows (router.LookUpCache). On a wrong shard the foreign key refuses the new row, and that fails
// the shard's transaction. So within a transaction this cache is used only where the proxy can take the failure back:
//
//	the transaction has just written the parent      there is no failure: the parent is locked            locate.LockedRows
//	the shard joins the transaction in this round    the round runs again, which costs nothing before     rounds.restart
//	else                                             the statement runs behind a savepoint                constraints.Settler.RunRecalled

// recall is for a statement that has to look up its shard (attempt.LooksUp). It returns a remembered shard, if the statement can use one.
func (s *runner) recall(t *router.Template) (to route, ok bool) {
	if !s.tx.Open || t.Kind != router.Insert || t.Traits.Temporary || len(t.Effects.Conflicts) > 0 ||
		s.stmt.History.LookedUp || s.constraints.IsDeferring() || s.round.Times > 0 {
		return to, false
	}
	args := s.stmt.Args
	args.LookUpCache, args.Entries, args.Keys = s.cluster.LookUpCache, &router.Entries{}, router.Keys{}
	shards, err := t.Route(s.stmt.Snap, &args, s.stmt.Shards[:0])
	if err != nil || !s.locate.FitsOneShard(t, shards) {
		return to, false
	}
	switch other := func(e router.Entry) bool { return !s.locate.Locked.Has(e, shards[0]) }; {
	case len(s.stmt.Entries.Wanted) > 0 && !slices.ContainsFunc(s.stmt.Entries.Wanted, other):
	case s.branches.MayRestartWith(shards[0]) && len(s.tx.Cursors) == s.rounds.saved.cursors:
		s.rounds.recalled = true
	case s.constraints.MayTrust(t):
		to.recalled = true
	default:
		return to, false
	}
	s.stmt.Entries.Take()
	s.stmt.Shards, s.stmt.Args.Keys = shards, args.Keys
	to.shards = shards
	return to, true
}
