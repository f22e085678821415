package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
)

// Most rows refer to keys that the tables of keys have already, and most parents are still on the shard that the proxy remembers (session.Planner.Recall). So within
// a transaction, a statement for one shard first runs as it is, behind a savepoint and in one round trip. Only if a foreign key refuses a row, the shard returns to
// the savepoint. Then the statement reports its keys, or looks up its shard.

const keysSavepoint = "shardproxy_keys"

// mayTrustKeys reports whether a statement that would report its keys can first run without that.
func (s *settler) mayTrustKeys(t *router.Template) bool {
	return t.Effects.Refers && s.MayTrust(t) && !s.isReporting()
}

// RunRecalled runs a statement with Statement.Recalled. If its shard was the wrong one, the statement is planned again.
func (s *Several) RunRecalled(ctx context.Context, t *router.Template, p execute.Fragment) error {
	s.Stmt.Unanswered = s.Client.Given()
	if err := s.Planner.Claim(ctx, p.Shard); err != nil {
		return err
	}
	if s.MayTrust(t) { // much may have happened since Bind
		if done, err := s.trusting(ctx, t, p); done {
			return err
		}
	}
	s.Tx.Trusted = session.TrustedMax
	return s.Undone()
}

// trusting runs a statement behind the savepoint. If it is not done then, it has had no effect.
func (s *settler) trusting(ctx context.Context, t *router.Template, p execute.Fragment) (done bool, err error) {
	s.Stmt.Reports = false
	l, err := s.Backends.Lane(ctx, p.Shard)
	if err == nil && slices.Contains(l.Expect[l.Next:], session.ExecuteReply) { // an error of an earlier statement of the pipeline must not pass for one of this
		err = s.Answers.Receive(l)
	}
	if err != nil || !l.Begun {
		s.Stmt.Reports = true
		return err != nil, err
	}
	s.Tx.Trusted++
	s.Tx.Reported, s.Stmt.Unanswered = true, s.Client.Given()
	s.Backends.AskIdentity(l, t)
	l.Writes(s.Stmt.Args.Keys)
	l.Execute("SAVEPOINT " + keysSavepoint)
	s.queue(l, p, true, true)
	if p.Bind != nil {
		l.Execute("RELEASE SAVEPOINT " + keysSavepoint)
	} else {
		l.Query("RELEASE SAVEPOINT "+keysSavepoint, session.QueryHidden)
	}
	s.Stmt.Trusts = true
	tag, err := s.Answers.ReceiveTag(l)
	s.Stmt.Trusts, l.KeepTag, l.Restore = false, false, nil
	switch {
	case err == nil:
		s.Complete(tag)
		return true, nil
	case err != session.ErrKeyMissed:
		return true, s.abandon([]*session.Lane{l}, err)
	}
	s.Tx.Trusted, s.Stmt.Reports, s.Stmt.Muted = session.TrustedMax, true, true
	l.Sync()
	_ = s.Answers.Receive(l) // a lost connection fails again below
	s.Stmt.Muted, l.Stamped = false, 0
	l.Query("ROLLBACK TO SAVEPOINT "+keysSavepoint+"; RELEASE SAVEPOINT "+keysSavepoint, session.QueryHidden)
	err = s.Answers.Receive(l)
	return err != nil, err
}
