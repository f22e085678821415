package session

import (
	"context"
	"slices"

	"shardproxy/proxy/transaction"
)

// commit commits on every backend: in one phase if at most one has written, else in two. After an error nothing is
// committed, unless the error says that the outcome is not known.
func (s *control) commit(ctx context.Context) error {
	err := s.tx.tableHold.Holds()
	if err == nil {
		err = s.checkEntries()
	}
	if err == nil {
		err = s.useTickets()
	}
	if err == nil {
		err = s.countDefinition(ctx)
	}
	switch {
	case err != nil:
		_ = s.rollback()
		return err
	case s.tx.Replays():
		return s.commitWithSkipped(ctx)
	}
	return s.commitLanes(ctx)
}

// commitLanes is the part of commit behind its checks.
func (s *control) commitLanes(ctx context.Context) error {
	writers, err := s.findWriters()
	if err != nil {
		_ = s.rollback()
		return err
	}
	if len(writers) > 1 {
		return s.commitTwoPhase(ctx, writers)
	}
	var writer *lane
	if len(writers) == 1 { // it commits first: the locks on the other shards last until its rows are visible
		writer = writers[0]
		if err := s.commitLane(ctx, writer, ""); err != nil {
			_ = s.rollback()
			return err
		}
	}
	for _, l := range slices.Clone(s.lanes) {
		if l.begun && l != writer {
			l.query("COMMIT", queryHidden)
		}
	}
	s.answers.pushAll(s.lanes)
	var failed error
	for _, l := range slices.Clone(s.lanes) {
		worked := l.worked
		if err := s.answers.receive(l); err != nil && failed == nil && worked {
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
func (s *control) commitLane(ctx context.Context, l *lane, gid string) error {
	if err := s.answers.receive(l); err != nil {
		return err
	}
	tx := l.identity
	l.tag = ""
	l.notices = true
	l.query("COMMIT", queryHidden)
	err := s.answers.receive(l)
	l.notices = false
	if lost, ok := err.(*laneError); ok {
		return s.lookUpCommit(ctx, lost, tx, gid) // before the round ends, as its end counts as the time of the write: see seen
	}
	if err == nil && l.tag != "COMMIT" {
		err = transaction.ErrRolledBack(s.shardName(l.shard))
	}
	if err == nil {
		l.begun = false
		s.replicas.noteSeen(l)
	}
	return err
}

// rollback rolls back on every backend. If that fails the backend is closed, and then PostgreSQL rolls back.
func (s *control) rollback() error {
	for _, l := range slices.Clone(s.lanes) {
		if l.failed {
			l.sync()
		}
		if err := s.answers.receive(l); err != nil {
			if _, ok := err.(*clientError); ok {
				return err
			}
		}
	}
	for _, l := range s.lanes {
		if l.begun || l.conn.Status != 'I' {
			l.query("ROLLBACK", queryHidden)
		}
	}
	for _, l := range slices.Clone(s.lanes) {
		if err := s.answers.receive(l); err != nil && slices.Contains(s.lanes, l) {
			l.conn.Broken = true
			s.inUse.drop(l)
		}
	}
	s.afterEnd(false)
	return nil
}

// rollbackElsewhere is for a transaction that has failed on one shard: it rolls back on the others, which do not know
// of the error. They would keep their locks until the client sends ROLLBACK, while a single PostgreSQL releases them at
// once. Their backends leave the transaction. If there is a savepoint nothing is rolled back, as the client may return
// to it and go on.
func (s *control) rollbackElsewhere() {
	if !s.tx.Lost() {
		return
	}
	if !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun && l.conn.Status == 'T' }) {
		return
	}
	_ = s.out.Flush() // the client gets the error now, even if a shard does not answer
	for _, l := range s.lanes {
		l.sync()
	}
	_ = s.answers.receiveAll() // a shard whose connection is lost rolls back by itself
	for _, l := range s.lanes {
		if l.begun && l.conn.Status == 'T' {
			l.start("ROLLBACK")
		}
	}
	for _, l := range slices.Clone(s.lanes) {
		if l.pending() && s.answers.receive(l) == nil {
			s.leaveBlock(l)
		}
	}
}

// leaveBlock takes a backend out of the transaction after it has rolled back.
func (s *control) leaveBlock(l *lane) {
	if l.joined != nil {
		l.conn.Settings = l.joined
	}
	l.leave()
	if !l.pinned && !l.ranCode { // a rollback does not free an advisory lock of the session
		s.inUse.drop(l)
	}
}

// afterEnd updates the session and its backends after the end of a transaction. A rollback has restored earlier
// settings, and closed cursors.
func (s *control) afterEnd(committed bool) {
	s.rerun.barred = s.rerun.barred || committed || s.rerun.open
	before := s.tx.before
	for _, l := range s.lanes {
		if l.begun && !committed && l.joined != nil {
			l.conn.Settings = l.joined
		}
		s.replicas.noteSeen(l)
		l.unread = l.ranCode
		l.leave()
	}
	for name := range s.tx.held {
		if s.tx.declared[name] >= 0 && !committed {
			s.forgetCursor(name)
			continue
		}
		s.tx.declared[name] = -1
	}
	local := s.tx.Local
	s.tx.Local = nil
	switch {
	case !committed && before != nil && before != s.parameters.settings:
		s.parameters.apply(before)
		s.parameters.announce()
	case local != nil:
		s.parameters.apply(s.parameters.settings)
	}
	if !committed {
		s.tx.own, s.tx.changes = nil, nil
		s.tx.schemaChanged = false
	} else if s.tx.Placed != nil {
		s.tx.tableHold.Placed = append(s.tx.tableHold.Placed, s.tx.Placed...)
	}
	s.tx.Placed, s.clock, s.stmt.time = nil, clock{}, statementTime{}
	s.tx.end()
	s.temporary.end(committed)
	s.names.forgetPortals()
}
