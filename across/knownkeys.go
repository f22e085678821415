package across

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/session"
	"shardproxy/topology"
)

// Most rows refer to keys that the tables of keys have already. So within a transaction, a statement for one shard first runs as it is, behind a savepoint and in one
// round trip. Only if a key is missing, the shard returns to the savepoint, and the statement tells its keys.

const keysSavepoint = "shardproxy_keys"

// mayTrustKeys reports whether a statement has nothing to tell but missing keys, notices these before it ends, and can run twice.
func (s *settler) mayTrustKeys(t *router.Template) bool {
	late := func(t *topology.Table) bool {
		return slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Late })
	}
	return s.Tx.Open && !s.Tx.Failed && !s.Tx.Defers && s.Tx.Trusted < session.TrustedMax && !s.MustTell &&
		t.Refers && !t.Tells && !t.Hides && len(t.Numbers) == 0 && !slices.ContainsFunc(t.Tables, late) &&
		!s.Stmt.Borrows && len(s.Stmt.Conflicts) == 0 && s.Stmt.Marks == 0 && s.Stmt.Depth == 0 && !s.MeetsCopies() && !s.isTelling()
}

// trustingKeys runs such a statement. If it is not done then, it has had no effect, and has to tell.
func (s *settler) trustingKeys(ctx context.Context, t *router.Template, p Part) (done bool, err error) {
	s.Stmt.Tells = false
	l, err := s.Backends.Lane(ctx, p.Shard)
	if err == nil && slices.Contains(l.Expect[l.Next:], session.ExecuteReply) { // an error of an earlier statement of the pipeline must not pass for one of this
		err = s.Answers.Receive(l)
	}
	if err != nil || !l.Begun {
		s.Stmt.Tells = true
		return err != nil, err
	}
	s.Tx.Trusted++
	s.Tx.Told, s.Stmt.Unanswered = true, s.Client.Given()
	s.Backends.AskIdentity(l, t)
	l.Writes(s.Stmt.Args.Keys)
	l.Execute("SAVEPOINT " + keysSavepoint)
	s.queue(l, p, true, true)
	if p.bind != nil {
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
	s.Tx.Trusted, s.Stmt.Tells, s.Stmt.Muted = session.TrustedMax, true, true
	l.Sync()
	_ = s.Answers.Receive(l) // a lost connection fails again below
	s.Stmt.Muted, l.Stamped = false, 0
	l.Query("ROLLBACK TO SAVEPOINT "+keysSavepoint+"; RELEASE SAVEPOINT "+keysSavepoint, session.QueryHidden)
	err = s.Answers.Receive(l)
	return err != nil, err
}
