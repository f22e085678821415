package session

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/transaction"
	"shardproxy/wire"
)

// lastTurn is for lanes that have written nothing but entries.
const lastTurn = 3

// turn orders the lanes of a transaction by when they commit. The first one is not prepared: PostgreSQL cannot prepare a transaction that has used temporary
// tables, NOTIFY (which runs on the first shard) or some of what keeps a session on its backend. Entries come last.
func (l *Lane) turn() int {
	switch {
	case l.temporary:
		return 0
	case l.aside && l.Keeps == 0:
		return lastTurn
	case l.Shard == 0:
		return 1
	}
	return 2
}

// commitTwoPhase commits on all backends that have written, or on none.
func (s *Control) commitTwoPhase(ctx context.Context) error {
	if err := s.residue.beforeRoleReset(); err != nil {
		_ = s.Rollback()
		return err
	}
	var writers, readers []*Lane
	for _, l := range s.Lanes {
		switch {
		case !l.Begun:
		case l.Wrote:
			writers = append(writers, l)
		default:
			readers = append(readers, l)
		}
	}
	slices.SortStableFunc(writers, func(a, b *Lane) int { return a.turn() - b.turn() })
	first, others := writers[0], writers[1:]
	if err := s.checkDeferred(writers); err != nil {
		_ = s.Rollback()
		return err
	}
	if err := s.Cluster.Decisions.Install(ctx, &s.Routes.Snap.Shards[first.Shard]); err != nil {
		_ = s.Rollback()
		return err
	}
	commit := transaction.TwoPhase{
		GID: transaction.NewGID(s.Cluster.Config.Cluster, s.ShardName(first.Shard)), Decider: s.committing(first),
		BeforePrepare: func() error { return s.asLoginUser(others) }, Log: s.Cluster.Config.Log, Secret: s.Cluster.Schema.Secret(),
		Streamed: s.Cluster.Snapshot().Schema.Streamed, Epoch: s.Routes.Snap.Epoch, Notifies: first.Shard == 0 && s.held.notifies,
	}
	defer func() {
		if slices.Contains(s.Lanes, first) {
			commit.Release()
		}
	}()
	for _, l := range others {
		if l.turn() == lastTurn {
			commit.Entries = append(commit.Entries, s.committing(l))
		} else {
			commit.Rows = append(commit.Rows, s.committing(l))
		}
	}
	switch fate, err := commit.Decide(ctx); fate {
	case transaction.Aborted:
		_ = s.Rollback()
		return err
	case transaction.Unknown:
		s.closeUndecided(others, readers)
		s.afterEnd(false)
		return err
	}
	for _, l := range readers {
		l.Query("COMMIT", QueryHidden)
		_ = l.Conn.Flush()
	}
	commit.Finish()
	for _, l := range readers {
		_ = s.answers.Receive(l)
	}
	s.afterEnd(true)
	return nil
}

// checkDeferred runs the deferred constraints and triggers before any part is prepared. A check may wait for the lock of a client, and this client for a
// prepared part. Nobody would find this deadlock, as a prepared part belongs to no session.
func (s *Control) checkDeferred(writers []*Lane) error {
	if !s.Tx.Defers && !s.CurrentSchema().Postpones() {
		return nil
	}
	for _, l := range writers {
		l.Query(FireDeferred, QueryHidden)
		_ = l.Conn.Flush() // so that all shards work at the same time; Receive reports a failure
	}
	var failed error
	for _, l := range writers {
		failed = cmp.Or(failed, s.answers.ReceiveNoticed(l, true))
	}
	return failed
}

// committingLane is a Lane as transaction.TwoPhase uses it.
type committingLane struct {
	s *Control
	l *Lane
}

func (s *Control) committing(l *Lane) *committingLane { return &committingLane{s: s, l: l} }

func (c *committingLane) Shard() string { return c.s.ShardName(c.l.Shard) }

func (c *committingLane) Send(sql string) {
	c.l.Tag = ""
	c.l.Query(sql, QueryHidden)
	_ = c.l.Conn.Flush() // Receive reports a failure
}

func (c *committingLane) Receive() transaction.Answer {
	err := c.s.answers.ReceiveNoticed(c.l, true) // PREPARE TRANSACTION fires deferred triggers
	var refusal *ServerError
	errors.As(err, &refusal)
	_, lost := err.(*LaneError)
	return transaction.Answer{Tag: c.l.Tag, Err: err, Refusal: (*wire.Error)(refusal), Lost: lost}
}

func (c *committingLane) Prepared() { c.l.Begun = false }

func (c *committingLane) Commit(ctx context.Context, gid string) error {
	return c.s.commitLane(ctx, c.l, gid)
}

func (c *committingLane) LeaveOver(sql string) {
	c.s.Rerun.Barred = true // a second run would wait for the locks of the prepared transaction
	c.s.Cluster.Recovery.LeaveOver(c.Shard(), sql, c.s.User.ServerUser)
}

// asLoginUser sets the role of the backends back to the login user before they prepare: only the role that has prepared
// a transaction may commit it. Deferred constraints are checked before, by the role that wrote.
func (s *Control) asLoginUser(lanes []*Lane) error {
	changed := s.Tx.Has(func(e transaction.Logged) bool { return mayChangeRole(e.SQL) })
	for _, name := range []string{"role", "session_authorization"} {
		if v, ok := s.parameters.Settings.Get(name); ok && v != "none" {
			changed = true
		}
	}
	if !changed {
		return nil
	}
	for _, sql := range []string{FireDeferred, "RESET SESSION AUTHORIZATION", "RESET ROLE"} {
		for _, l := range lanes {
			l.Query(sql, QueryHidden)
			if err := s.answers.ReceiveNoticed(l, sql == FireDeferred); err != nil {
				return err
			}
		}
	}
	for _, l := range lanes {
		l.Conn.Settings = nil // unknown: the next use sets them again
		l.joined = nil
	}
	return nil
}

// mayChangeRole reports whether a statement may set the role. It may say yes for others.
func mayChangeRole(sql string) bool {
	sql = strings.ToLower(sql)
	return strings.Contains(sql, "role") || strings.Contains(sql, "authorization")
}

// closeUndecided closes the backends of a transaction whose outcome is not known.
func (s *Control) closeUndecided(groups ...[]*Lane) {
	for _, l := range slices.Concat(groups...) {
		if slices.Contains(s.Lanes, l) {
			l.Conn.Broken = l.Conn.Broken || l.Conn.Status != 'I'
			s.inUse.Drop(l)
		}
	}
}
