package session

import (
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

// The proxy remembers the shards of rows with which new ones are co-located (router.LookUpCache). On a wrong shard the foreign key refuses the new row, and that fails the
// shard's transaction. So within a transaction the memory is used only where the proxy can take the failure back:
//
//	the shard joins the transaction in this round    the round runs again, which costs nothing before     rounds.restart
//	else                                             the statement runs behind a savepoint                settler.trusting

// recall is for a statement that has to look up its shard (looksUp). It reports whether the statement can use a remembered shard instead, which is then in
// statementState.shards. If the statement needs a savepoint for that, Recall sets statementState.recalled.
func (s *planner) recall(t *router.Template) bool {
	if !s.tx.Open || t.Kind != router.Insert || t.Traits.Temporary || len(t.Effects.Conflicts) > 0 || s.stmt.looked || s.stmt.depth > 0 || s.rerun.times > 0 {
		return false
	}
	args := s.stmt.args
	args.LookUpCache, args.Entries, args.Keys = s.cluster.LookUpCache, &router.Entries{}, router.Keys{}
	shards, err := t.Route(s.stmt.snap, &args, s.stmt.shards[:0])
	if err != nil || !s.fitsOneShard(t, shards) {
		return false
	}
	switch {
	case s.mayRestartWith(shards[0]):
		s.rerun.recalled = true
	case s.mayTrust(t):
		s.stmt.recalled = true
	default:
		return false
	}
	s.stmt.entries.Take()
	s.stmt.shards, s.stmt.args.Keys = shards, args.Keys
	return true
}

// mayRestartWith reports whether the round can run again after the current statement has failed on a shard.
func (s *conversation) mayRestartWith(shard topology.ShardID) bool {
	round := s.round.Load()
	earlier := func(l *lane) bool { return l.begun && l.joinedIn != round && (l.shard == shard || l.usedIn == round) }
	return !slices.ContainsFunc(s.lanes, earlier) && !s.rerun.dead && len(s.tx.cursors) == s.rerun.cursors && s.mayRestart() && (!s.extended || s.endsRound())
}

// mayTrust reports whether a statement can run with statementState.trusts: it has nothing to report but missing keys, notices these before it ends, and can run twice.
func (s *conversation) mayTrust(t *router.Template) bool {
	late := func(t *topology.Table) bool {
		own := func(t *topology.Table) bool {
			return slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Late })
		}
		schema := s.stmt.snap.Schema
		return own(t) || t.InFamily() && slices.ContainsFunc(append(schema.WithWholes(t), schema.WithParts(t)...), own)
	}
	return s.tx.Open && !s.tx.Failed && !s.tx.defers && s.tx.trusted < trustedMax && !s.mustReport &&
		!t.Effects.Reports && !t.Effects.Opaque && len(t.Effects.Numbers) == 0 && !slices.ContainsFunc(t.Tables, late) &&
		!s.stmt.reserves && len(s.stmt.conflicts) == 0 && s.stmt.marks == 0 && s.stmt.depth == 0 && !s.meetsCopies()
}

// undone gives the error by which a statement is planned again that has had no effect.
func (s *conversation) undone() error { return &staleError{ours: s.routes.Snap.Epoch, undone: true} }
