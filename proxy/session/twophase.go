package session

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// lastTurn is for lanes that have written nothing but entries.
const lastTurn = 3

// turn orders the lanes of a transaction by when they commit. The first one is not prepared: PostgreSQL cannot prepare a transaction that has used temporary
// tables, NOTIFY (which runs on the first shard) or some of the state that pins a backend. Entries come last.
func (l *lane) turn() int {
	switch {
	case l.temporary, l.decides:
		return 0
	case l.onlyEntries && l.keeps == 0:
		return lastTurn
	case l.shard == 0:
		return 1
	}
	return 2
}

// commitTwoPhase commits on all writers, or on none. The other backends commit behind them.
func (s *control) commitTwoPhase(ctx context.Context, writers []*lane) error {
	if err := s.residue.beforeRoleReset(); err != nil {
		_ = s.rollback()
		return err
	}
	var readers []*lane
	var lockers []string
	for _, l := range s.lanes {
		if l.begun && !slices.Contains(writers, l) {
			if readers = append(readers, l); l.wrote {
				lockers = append(lockers, s.shardName(l.shard))
			}
		}
	}
	slices.SortStableFunc(writers, func(a, b *lane) int { return a.turn() - b.turn() })
	first, others := writers[0], writers[1:]
	if err := s.checkDeferred(writers); err != nil {
		_ = s.rollback()
		return err
	}
	if err := s.cluster.Decisions.Install(ctx, &s.routes.Snap.Shards[first.shard]); err != nil {
		_ = s.rollback()
		return err
	}
	commit := transaction.TwoPhase{
		Decider: s.committing(first), Lockers: lockers,
		BeforePrepare: func() error { return s.asLoginUser(others) }, Log: s.cluster.Config.Log, Secret: s.cluster.Schema.Secret(),
		Streamed: s.cluster.Snapshot().Schema.Streamed, Epoch: s.routes.Snap.Epoch, Notifies: first.shard == 0 && s.held.notifies,
	}
	commit.Counted = commit.Secret != nil && s.cluster.Snapshot().Schema.Levels.Installed >= topology.LevelCuts
	commit.Defines = s.tx.schemaChanged
	if commit.Defines && first.shard == firstShard && len(s.currentSchema().EventFunctions()) > 0 {
		commit.Notifies = true
	}
	s.useAdvance(&commit, first, others)
	defer func() {
		if slices.Contains(s.lanes, first) {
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
		if e, ok := err.(*serverError); ok && e.Code == wire.CodeFeatureNotSupported && e.Hint == "" && first.turn() == 0 {
			e.Hint = "Only one shard of a transaction can have notifications, temporary tables or cursors WITH HOLD. Use them in separate transactions."
		}
		_ = s.rollback()
		return err
	case transaction.Unknown:
		s.closeUndecided(others, readers)
		s.afterEnd(false)
		return err
	}
	if len(lockers) > 0 { // their locks last until all parts are visible
		commit.Finish()
	}
	for _, l := range readers {
		l.start("COMMIT")
	}
	if len(lockers) == 0 {
		commit.Finish()
	}
	for _, l := range readers {
		_ = s.answers.receive(l)
	}
	s.afterEnd(true)
	return nil
}

// useAdvance names a commit, and notes what statements for entries have done for it ahead.
func (s *control) useAdvance(commit *transaction.TwoPhase, first *lane, others []*lane) {
	gid := s.gidFor(first)
	commit.Recorded = first.recordOf == gid
	if commit.Recorded && slices.ContainsFunc(others, func(l *lane) bool { return l.namedIn != gid }) { // that record stays, and decides about no part
		commit.Recorded, s.tx.gid = false, ""
	}
	commit.GID, commit.Held = s.gidFor(first), make(map[string]transaction.Groups)
	for _, l := range others {
		if l.heldFor == commit.GID {
			commit.Held[s.shardName(l.shard)] = l.held
		}
	}
}

// checkDeferred runs the deferred constraints and triggers before any part is prepared. A check may wait for the lock of a client, and this client for a
// prepared part. Nobody would find this deadlock, as a prepared part belongs to no session.
func (s *control) checkDeferred(writers []*lane) error {
	if !s.tx.defers && !s.currentSchema().Postpones() {
		return nil
	}
	for _, l := range writers {
		if !l.onlyEntries { // checkEntries has checked the entries
			l.start(fireDeferred)
		}
	}
	var failed error
	for _, l := range writers {
		failed = cmp.Or(failed, s.answers.receiveNoticed(l, true))
	}
	return failed
}

// committingLane is a lane as transaction.TwoPhase uses it.
type committingLane struct {
	s *control
	l *lane
}

func (s *control) committing(l *lane) *committingLane { return &committingLane{s: s, l: l} }

func (c *committingLane) Shard() string { return c.s.shardName(c.l.shard) }

func (c *committingLane) Send(sql string) {
	c.l.tag = ""
	c.l.start(sql)
}

func (c *committingLane) Receive() transaction.Answer {
	err := c.s.answers.receiveNoticed(c.l, true) // PREPARE TRANSACTION fires deferred triggers
	var refusal *serverError
	errors.As(err, &refusal)
	_, lost := err.(*laneError)
	return transaction.Answer{Tag: c.l.tag, Err: err, Refusal: (*wire.Error)(refusal), Lost: lost}
}

func (c *committingLane) Prepared() { c.l.begun = false }

func (c *committingLane) Commit(ctx context.Context, gid string) error {
	return c.s.commitLane(ctx, c.l, gid)
}

func (c *committingLane) LeaveOver(sql string) {
	c.s.rerun.barred = true // a second run would wait for the locks of the prepared transaction
	c.s.cluster.Recovery.LeaveOver(c.Shard(), sql, c.s.user.ServerUser)
}

// asLoginUser sets the role of the backends back to the login user before they prepare: only the role that has prepared
// a transaction may commit it. Deferred constraints are checked before, by the role that wrote.
func (s *control) asLoginUser(lanes []*lane) error {
	changed := s.tx.Has(func(e transaction.Logged) bool { return mayChangeRole(e.SQL) })
	for _, name := range []string{"role", "session_authorization"} {
		if v, ok := s.parameters.settings.Get(name); ok && v != "none" {
			changed = true
		}
	}
	if !changed {
		return nil
	}
	for _, sql := range []string{fireDeferred, "RESET SESSION AUTHORIZATION", "RESET ROLE"} {
		for _, l := range lanes {
			l.query(sql, queryHidden)
			if err := s.answers.receiveNoticed(l, sql == fireDeferred); err != nil {
				return err
			}
		}
	}
	for _, l := range lanes {
		l.conn.Settings = nil // unknown: the next use sets them again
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
func (s *control) closeUndecided(groups ...[]*lane) {
	for _, l := range slices.Concat(groups...) {
		if slices.Contains(s.lanes, l) {
			l.conn.Broken = l.conn.Broken || l.conn.Status != 'I'
			s.inUse.drop(l)
		}
	}
}
