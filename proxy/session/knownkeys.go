package session

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/router"
)

// Most rows refer to parents on their own shard, and most parents are still on the shard that the proxy remembers (planner.recall). So within
// a transaction, a statement for one shard first runs as it is, behind a savepoint and in one round trip. Only if a foreign key refuses a row, the shard returns to
// the savepoint. Then the statement reports its keys, or looks up its shard.

const keysSavepoint = "shardproxy_keys"

// mayTrustKeys reports whether a statement that would report its keys can first run without that.
func (s *settler) mayTrustKeys(t *router.Template) bool {
	return t.Effects.Refers && t.Strays.Load() <= 0 && s.mayTrust(t) && !s.isReporting()
}

// runRecalled runs a statement with statementState.recalled. If its shard was the wrong one, the statement is planned again.
func (s *several) runRecalled(ctx context.Context, t *router.Template, p execute.Fragment) error {
	s.stmt.unanswered = s.client.Given()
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
	s.stmt.reports = false
	l, err := s.backends.lane(ctx, p.Shard)
	if err == nil && slices.Contains(l.expect[l.next:], executeReply) { // an error of an earlier statement of the pipeline must not pass for one of this
		err = s.answers.receive(l)
	}
	if err != nil || !l.begun {
		s.stmt.reports = true
		return err != nil, err
	}
	s.tx.trusted++
	s.tx.reported, s.stmt.unanswered = true, s.client.Given()
	s.backends.wantIdentity(l, t)
	l.writes(s.stmt.args.Keys)
	l.execute("SAVEPOINT " + keysSavepoint)
	s.queue(l, p, true, true)
	if p.Bind != nil {
		l.execute("RELEASE SAVEPOINT " + keysSavepoint)
	} else {
		l.query("RELEASE SAVEPOINT "+keysSavepoint, queryHidden)
	}
	s.stmt.trusts = true
	tag, err := s.answers.receiveTag(l)
	s.stmt.trusts, l.keepTag, l.restore = false, false, nil
	switch {
	case err == nil:
		s.sendTag(tag)
		return true, nil
	case err != errKeyMissed:
		return true, s.abandon([]*lane{l}, err)
	}
	s.tx.trusted, s.stmt.reports, s.stmt.muted = trustedMax, true, true
	l.sync()
	_ = s.answers.receive(l) // a lost connection fails again below
	s.stmt.muted, l.stamped = false, 0
	l.query("ROLLBACK TO SAVEPOINT "+keysSavepoint+"; RELEASE SAVEPOINT "+keysSavepoint, queryHidden)
	err = s.answers.receive(l)
	return err != nil, err
}

// straysFor is how often a statement reports its keys at once, after its rows have referred to another shard: a first attempt that fails costs about so many reports.
const straysFor = 4

// noteStrays notes whether the statement that has reported its keys had to.
func (s *settler) noteStrays() {
	switch n := s.stmt.strays; {
	case n == nil:
	case s.stmt.brought:
		n.Store(straysFor)
	case n.Load() > 0:
		n.Add(-1)
	}
	s.stmt.strays = nil
}
