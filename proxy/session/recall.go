package session

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// The proxy remembers the shards of the parents of new child rows (router.LookUpCache). On a wrong shard the foreign key refuses the new row, and that fails
// the shard's transaction. So within a transaction this cache is used only where the proxy can take the failure back:
//
//	the transaction has just written the parent      there is no failure: the parent is locked            lockedRow
//	the shard joins the transaction in this round    the round runs again, which costs nothing before     rounds.restart
//	else                                             the statement runs behind a savepoint                settler.trusting

// lockedRow is a row that a try has written, by its entry.
type lockedRow struct {
	entry router.Entry
	shard topology.ShardID
}

// recall is for a statement that has to look up its shard (looksUp). It returns a remembered shard, if the statement can use one.
func (s *planner) recall(t *router.Template) (to route, ok bool) {
	if !s.tx.Open || t.Kind != router.Insert || t.Traits.Temporary || len(t.Effects.Conflicts) > 0 ||
		s.stmt.history.lookedUp || s.stmt.triggers.depth > 0 || s.rerun.times > 0 {
		return to, false
	}
	args := s.stmt.args
	args.LookUpCache, args.Entries, args.Keys = s.cluster.LookUpCache, &router.Entries{}, router.Keys{}
	shards, err := t.Route(s.stmt.snap, &args, s.stmt.shards[:0])
	if err != nil || !s.fitsOneShard(t, shards) {
		return to, false
	}
	switch other := func(e router.Entry) bool { return s.tx.locked != lockedRow{e, shards[0]} }; {
	case len(s.stmt.entries.Wanted) > 0 && !slices.ContainsFunc(s.stmt.entries.Wanted, other):
	case s.mayRestartWith(shards[0]):
		s.rerun.recalled = true
	case s.mayTrust(t):
		to.recalled = true
	default:
		return to, false
	}
	s.stmt.entries.Take()
	s.stmt.shards, s.stmt.args.Keys = shards, args.Keys
	to.shards = shards
	return to, true
}

// mayRestartWith reports whether the round can run again after the current statement has failed on a shard.
func (s *conversation) mayRestartWith(shard topology.ShardID) bool {
	round := s.round.Load()
	earlier := func(l *lane) bool { return l.begun && l.joinedIn != round && (l.shard == shard || l.usedIn == round) }
	return !slices.ContainsFunc(s.lanes, earlier) && !s.rerun.dead && len(s.tx.cursors) == s.rerun.cursors &&
		s.mayRestart() && (!s.stmt.extended || s.endsRound())
}

// mayTrust reports whether a statement can run with attempt.trusts: it has nothing to report but missing keys, notices these before it ends, and can run twice.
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
		!s.stmt.attempt.reserves && len(s.stmt.changes.conflicts) == 0 && s.stmt.attempt.savepoints == 0 && s.stmt.triggers.depth == 0 && !s.meetsCopies()
}

const keysSavepoint = "shardproxy_keys"

// runRecalled runs a statement with route.recalled. If its shard was the wrong one, the statement is planned again.
func (s *several) runRecalled(ctx context.Context, t *router.Template, p execute.Fragment) error {
	s.beginAnswer()
	if err := s.planner.claim(ctx, p.Shard); err != nil {
		return err
	}
	if s.mayTrust(t) { // much may have happened since Bind
		if done, err := s.trusting(ctx, t, p); done {
			return err
		}
	}
	s.tx.trusted = trustedMax
	return s.undone()
}

// trusting runs a statement behind the savepoint. If it is not done then, it has had no effect.
func (s *settler) trusting(ctx context.Context, t *router.Template, p execute.Fragment) (done bool, err error) {
	s.stmt.changes.reports = false
	l, err := s.backends.lane(ctx, p.Shard)
	if err == nil && slices.Contains(l.expect[l.next:], executeReply) { // an error of an earlier statement of the pipeline must not pass for one of this
		err = s.answers.receive(l)
	}
	if err != nil || !l.begun {
		s.stmt.changes.reports = true
		return err != nil, err
	}
	s.tx.trusted++
	s.tx.reported = true
	s.beginAnswer()
	s.backends.wantIdentity(l, t)
	l.writes(s.stmt.args.Keys)
	l.execute("SAVEPOINT " + keysSavepoint)
	s.queue(l, p, true, true)
	if p.Bind != nil {
		l.execute("RELEASE SAVEPOINT " + keysSavepoint)
	} else {
		l.query("RELEASE SAVEPOINT "+keysSavepoint, queryHidden)
	}
	s.stmt.attempt.trusts = true
	tag, err := s.answers.receiveTag(l)
	s.stmt.attempt.trusts, l.keepTag, l.restore = false, false, nil
	switch {
	case err == nil:
		s.sendTag(tag)
		return true, nil
	case err != errKeyMissed:
		return true, s.abandon([]*lane{l}, err)
	}
	s.tx.trusted, s.stmt.changes.reports, s.stmt.attempt.muted = trustedMax, true, true
	l.sync()
	_ = s.answers.receive(l) // a lost connection fails again below
	s.stmt.attempt.muted, l.stamped = false, 0
	l.query("ROLLBACK TO SAVEPOINT "+keysSavepoint+"; RELEASE SAVEPOINT "+keysSavepoint, queryHidden)
	err = s.answers.receive(l)
	return err != nil, err
}

// rememberedMax is the most entries of one statement that the proxy remembers. A bulk load would displace the rows that clients use.
const rememberedMax = 1000

// remember notes the shard key of the row for which the current statement has made an entry. A wrong key only costs a miss.
func (s *conversation) remember(e *globalindex.EntryChange) {
	if keys := s.stmt.args.Keys.List; len(keys) == 1 {
		s.cluster.LookUpCache.Note(e.Entries, e.Place, keys[0])
		return
	}
	entries := s.stmt.snap.Schema.Tables[topology.TableName{Schema: topology.IndexSchema, Name: e.Entries}]
	if entries == nil || entries.Entries == "" ||
		slices.ContainsFunc(s.stmt.tables, func(t *topology.Table) bool { return t.Colocation != nil && s.stmt.snap.Schema.HasIndexes(t) }) {
		return // the entry of a co-located row has only the id of its parent
	}
	key, null := e.Key()
	if hash, err := rowKey(entries, key, null); err == nil {
		s.cluster.LookUpCache.Note(e.Entries, e.Place, hash)
	}
}
