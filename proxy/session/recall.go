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

// Recall is for a statement that has to look up its shard (LooksUp). It reports whether the statement can use a remembered shard instead, which is then in
// Statement.Shards. If the statement needs a savepoint for that, Recall sets Statement.Recalled.
func (s *Planner) Recall(t *router.Template) bool {
	if !s.Tx.Open || t.Kind != router.Insert || t.Traits.Temporary || len(t.Effects.Conflicts) > 0 || s.Stmt.Looked || s.Stmt.Depth > 0 || s.Rerun.Times > 0 {
		return false
	}
	args := s.Stmt.Args
	args.LookUpCache, args.Entries, args.Keys = s.Cluster.LookUpCache, &router.Entries{}, router.Keys{}
	shards, err := t.Route(s.Stmt.Snap, &args, s.Stmt.Shards[:0])
	if err != nil || !s.FitsOneShard(t, shards) {
		return false
	}
	switch {
	case s.mayRestartWith(shards[0]):
		s.Rerun.recalled = true
	case s.MayTrust(t):
		s.Stmt.Recalled = true
	default:
		return false
	}
	s.Stmt.Entries.Take()
	s.Stmt.Shards, s.Stmt.Args.Keys = shards, args.Keys
	return true
}

// mayRestartWith reports whether the round can run again after the current statement has failed on a shard.
func (s *Conversation) mayRestartWith(shard topology.ShardID) bool {
	round := s.Round.Load()
	earlier := func(l *Lane) bool { return l.Begun && l.JoinedIn != round && (l.Shard == shard || l.UsedIn == round) }
	return !slices.ContainsFunc(s.Lanes, earlier) && !s.Rerun.Dead && len(s.Tx.Cursors) == s.Rerun.Cursors && s.mayRestart() && (!s.Extended || s.endsRound())
}

// MayTrust reports whether a statement can run with Statement.Trusts: it has nothing to report but missing keys, notices these before it ends, and can run twice.
func (s *Conversation) MayTrust(t *router.Template) bool {
	late := func(t *topology.Table) bool {
		own := func(t *topology.Table) bool {
			return slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Late })
		}
		schema := s.Stmt.Snap.Schema
		return own(t) || t.InFamily() && slices.ContainsFunc(append(schema.WithWholes(t), schema.WithParts(t)...), own)
	}
	return s.Tx.Open && !s.Tx.Failed && !s.Tx.Defers && s.Tx.Trusted < TrustedMax && !s.MustReport &&
		!t.Effects.Reports && !t.Effects.Opaque && len(t.Effects.Numbers) == 0 && !slices.ContainsFunc(t.Tables, late) &&
		!s.Stmt.Reserves && len(s.Stmt.Conflicts) == 0 && s.Stmt.Marks == 0 && s.Stmt.Depth == 0 && !s.MeetsCopies()
}

// Undone gives the error by which a statement is planned again that has had no effect.
func (s *Conversation) Undone() error { return &StaleError{ours: s.Routes.Snap.Epoch, undone: true} }
