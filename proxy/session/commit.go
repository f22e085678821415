package session

import (
	"context"
	"slices"

	"shardproxy/proxy/transaction"
)

// Commit commits on every backend: in one phase if at most one has written, else in two. After an error nothing is
// committed, unless the error says that the outcome is not known.
func (s *Control) Commit(ctx context.Context) error {
	err := s.Tx.TableHold.Holds()
	if err == nil {
		err = s.checkEntries()
	}
	if err != nil {
		_ = s.Rollback()
		return err
	}
	writers := 0
	var writer *Lane
	for _, l := range s.Lanes {
		if l.Begun && l.Wrote {
			writers++
			writer = l
		}
	}
	if writers > 1 {
		return s.commitTwoPhase(ctx)
	}
	if writer != nil {
		if err := s.commitLane(ctx, writer, ""); err != nil {
			_ = s.Rollback()
			return err
		}
	}
	for _, l := range slices.Clone(s.Lanes) {
		if l.Begun && l != writer {
			l.Query("COMMIT", QueryHidden)
		}
	}
	var failed error
	for _, l := range slices.Clone(s.Lanes) {
		worked := l.worked
		if err := s.answers.Receive(l); err != nil && failed == nil && worked {
			failed = err
		}
	}
	if writer != nil {
		failed = nil // the only writer has committed, so COMMIT has succeeded
	}
	s.afterEnd(true)
	return failed
}

// commitLane commits on one backend. It is an error if the shard has rolled the transaction back instead. If the answer
// is lost, the shard is asked for the outcome. gid names the transaction's decision record, "" if it has none.
func (s *Control) commitLane(ctx context.Context, l *Lane, gid string) error {
	if err := s.answers.Receive(l); err != nil {
		return err
	}
	tx := l.identity
	l.Tag = ""
	l.Notices = true
	l.Query("COMMIT", QueryHidden)
	err := s.answers.Receive(l)
	l.Notices = false
	if lost, ok := err.(*LaneError); ok {
		return s.lookUpCommit(ctx, lost, tx, gid) // before the round ends, as its end counts as the time of the write: see seen
	}
	if err == nil && l.Tag != "COMMIT" {
		err = transaction.ErrRolledBack(s.ShardName(l.Shard))
	}
	if err == nil {
		l.Begun = false
		s.replicas.noteSeen(l)
	}
	return err
}

// Rollback rolls back on every backend. If that fails the backend is closed, and then PostgreSQL rolls back.
func (s *Control) Rollback() error {
	for _, l := range slices.Clone(s.Lanes) {
		if l.failed {
			l.Sync()
		}
		if err := s.answers.Receive(l); err != nil {
			if _, ok := err.(*ClientError); ok {
				return err
			}
		}
	}
	for _, l := range s.Lanes {
		if l.Begun || l.Conn.Status != 'I' {
			l.Query("ROLLBACK", QueryHidden)
		}
	}
	for _, l := range slices.Clone(s.Lanes) {
		if err := s.answers.Receive(l); err != nil && slices.Contains(s.Lanes, l) {
			l.Conn.Broken = true
			s.inUse.Drop(l)
		}
	}
	s.afterEnd(false)
	return nil
}

// rollbackElsewhere is for a transaction that has failed on one shard: it rolls back on the others, which do not know
// of the error. They would keep their locks until the client sends ROLLBACK, while a single PostgreSQL releases them at
// once. Their backends leave the transaction. If there is a savepoint nothing is rolled back, as the client may return
// to it and go on.
func (s *Control) rollbackElsewhere() {
	if !s.Tx.Lost() {
		return
	}
	if !slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Begun && l.Conn.Status == 'T' }) {
		return
	}
	s.Client.FlushTo(s.Client.Given()) // the client gets the error now, even if a shard does not answer
	for _, l := range s.Lanes {
		l.Sync()
	}
	_ = s.answers.ReceiveAll() // a shard whose connection is lost rolls back by itself
	for _, l := range s.Lanes {
		if l.Begun && l.Conn.Status == 'T' {
			l.Query("ROLLBACK", QueryHidden)
			_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	for _, l := range slices.Clone(s.Lanes) {
		if l.Pending() && s.answers.Receive(l) == nil {
			s.LeaveBlock(l)
		}
	}
}

// LeaveBlock takes a backend out of the transaction after it has rolled back.
func (s *Control) LeaveBlock(l *Lane) {
	if l.joined != nil {
		l.Conn.Settings = l.joined
	}
	l.Begun, l.Reports, l.Late, l.joined, l.identity = false, false, nil, nil, transaction.Identity{}
	if !l.Pinned && !l.ranCode { // a rollback does not free an advisory lock of the session
		s.inUse.Drop(l)
	}
}

// afterEnd updates the session and its backends after the end of a transaction. A rollback has restored earlier
// settings, and closed cursors.
func (s *Control) afterEnd(committed bool) {
	s.Rerun.Barred = s.Rerun.Barred || committed || s.Rerun.Open
	before := s.Tx.before
	for _, l := range s.Lanes {
		if l.Begun && !committed && l.joined != nil {
			l.Conn.Settings = l.joined
		}
		s.replicas.noteSeen(l)
		l.unread = l.ranCode
		l.Begun, l.Reports, l.Late, l.joined, l.identity = false, false, nil, nil, transaction.Identity{}
	}
	for name := range s.Tx.held {
		if s.Tx.declared[name] >= 0 && !committed {
			s.ForgetCursor(name)
			continue
		}
		s.Tx.declared[name] = -1
	}
	local := s.Tx.Local
	s.Tx.Local = nil
	switch {
	case !committed && before != nil && before != s.parameters.Settings:
		s.parameters.Apply(before)
		s.parameters.Announce()
	case local != nil:
		s.parameters.Apply(s.parameters.Settings)
	}
	if !committed {
		s.Tx.Own, s.Tx.Changes = nil, nil
		s.Tx.SchemaChanged = false
	} else if s.Tx.Placed != nil {
		s.Tx.TableHold.Placed = append(s.Tx.TableHold.Placed, s.Tx.Placed...)
	}
	s.Tx.Placed = nil
	s.Tx.end()
	s.temporary.end(committed)
	s.names.ForgetPortals()
}
