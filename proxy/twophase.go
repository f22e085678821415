package proxy

import (
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/transaction"
	"shardproxy/wire"
)

// preparedName is the name, as an SQL literal, of the part that a shard prepares. It ends with the shard, because
// several shards may be databases of one server, which allows each name only once.
func (s *control) preparedName(l *lane, gid string) string {
	return quote(transaction.GIDOn(gid, s.shardName(l.shard)))
}

// leaveOver has what was prepared on a backend, or may have been, ended by sql once the shard has a primary.
func (s *control) leaveOver(l *lane, sql string) {
	s.cluster.recovery.LeaveOver(s.shardName(l.shard), sql, s.user.ServerUser)
}

// lastTurn is for lanes that have written nothing but entries.
const lastTurn = 3

// turn orders the lanes of a transaction by when they commit. The first one is not prepared: PostgreSQL cannot prepare a transaction that has used temporary
// tables, NOTIFY (which runs on the first shard) or some of what keeps a session on its backend. Entries come after the rows, so that a client that gets
// 23505 for a value finds the row that has it.
func (l *lane) turn() int {
	switch {
	case l.temporary:
		return 0
	case l.aside && l.keeps == 0:
		return lastTurn
	case l.shard == 0:
		return 1
	}
	return 2
}

// commitTwoPhase commits on all backends that have written, or on none.
func (s *control) commitTwoPhase(ctx context.Context) error {
	var writers, readers []*lane
	for _, l := range s.lanes {
		switch {
		case !l.begun:
		case l.wrote:
			writers = append(writers, l)
		default:
			readers = append(readers, l)
		}
	}
	slices.SortStableFunc(writers, func(a, b *lane) int { return a.turn() - b.turn() })
	first, others := writers[0], writers[1:]
	if err := s.cluster.decisions.Install(ctx, &s.routes.snap.Shards[first.shard]); err != nil {
		_ = s.rollback()
		return err
	}
	gid := transaction.NewGID(s.cluster.cfg.Cluster, s.shardName(first.shard))
	if err := s.record(first, others, gid); err != nil {
		_ = s.rollback()
		return err
	}
	prepared, err := s.prepareLanes(others, gid)
	if err != nil {
		s.rollbackPrepared(prepared, gid)
		_ = s.rollback()
		return err
	}
	if err := s.decide(ctx, first, gid); err != nil {
		var unknown *wire.Error
		if errors.As(err, &unknown) && unknown.Code == wire.CodeTransactionUnknown {
			s.closeUndecided(others, readers) // recovery commits or rolls back the prepared parts
			s.afterEnd(false)
			return err
		}
		s.rollbackPrepared(prepared, gid)
		_ = s.rollback()
		return err
	}
	for _, l := range readers {
		l.query("COMMIT", queryHidden)
		_ = l.be.Flush()
	}
	rows := 0
	for rows < len(others) && others[rows].turn() < lastTurn {
		rows++
	}
	s.commitPrepared(others[:rows], gid)
	s.commitPrepared(others[rows:], gid)
	for _, l := range readers {
		_ = s.answers.receive(l)
	}
	s.afterEnd(true)
	return nil
}

// commitPrepared commits the prepared parts of a transaction. The decision is stored, so the client's COMMIT succeeds even if this fails.
func (s *control) commitPrepared(lanes []*lane, gid string) {
	for _, l := range lanes {
		l.query("COMMIT PREPARED "+s.preparedName(l, gid), queryHidden)
		_ = l.be.Flush()
	}
	for _, l := range lanes {
		if err := s.answers.receive(l); err != nil {
			s.leaveOver(l, "COMMIT PREPARED "+s.preparedName(l, gid))
			s.logger().Warn("commit of a prepared transaction is left over", "gid", gid, "error", err)
		}
	}
}

// prepareLanes prepares the transaction on each backend, and gives those where that has succeeded.
func (s *control) prepareLanes(lanes []*lane, gid string) (prepared []*lane, err error) {
	for _, l := range lanes {
		if e := s.answers.receive(l); e != nil {
			return nil, e
		}
	}
	if err := s.asLoginUser(lanes); err != nil {
		return nil, err
	}
	for _, l := range lanes {
		l.tag = ""
		l.query("PREPARE TRANSACTION "+s.preparedName(l, gid), queryHidden)
		if e := l.be.Flush(); e != nil {
			_ = s.answers.lose(l, e) // the loop below finds no tag for it
			s.rerun.barred = true
			s.leaveOver(l, "ROLLBACK PREPARED "+s.preparedName(l, gid))
		}
	}
	for _, l := range lanes {
		shard := s.shardName(l.shard)
		e := s.answers.receive(l)
		var server *serverError
		switch {
		case e == nil && l.tag == "PREPARE TRANSACTION":
			l.begun = false
			prepared = append(prepared, l)
			continue
		case e == nil:
			e = wire.Errorf(wire.CodeFailedTransaction, "shard %s rolled the transaction back", shard)
		case errors.As(e, &server) && server.Code == wire.CodeObjectNotInPrerequisite:
			server.Hint = "A transaction over several shards needs max_prepared_transactions above 0 on each of them."
		}
		if _, lost := e.(*laneError); lost {
			s.rerun.barred = true // the transaction may be prepared there, and keeps its locks until it is ended
			s.leaveOver(l, "ROLLBACK PREPARED "+s.preparedName(l, gid))
		}
		if err == nil {
			err = e
		}
	}
	return prepared, err
}

// asLoginUser sets the role of the backends back to the login user before they prepare: only the role that has prepared
// a transaction may commit it. Deferred constraints are checked before, by the role that wrote.
func (s *control) asLoginUser(lanes []*lane) error {
	changed := slices.ContainsFunc(s.tx.log, func(e logged) bool { return e.sql != "" && mayChangeRole(e.sql) })
	for _, name := range []string{"role", "session_authorization"} {
		if v, ok := s.parameters.settings.Get(name); ok && v != "none" {
			changed = true
		}
	}
	if !changed {
		return nil
	}
	for _, sql := range []string{"SET CONSTRAINTS ALL IMMEDIATE", "RESET SESSION AUTHORIZATION", "RESET ROLE"} {
		for _, l := range lanes {
			l.query(sql, queryHidden)
			if err := s.answers.receive(l); err != nil {
				return err
			}
		}
	}
	for _, l := range lanes {
		l.be.Settings = nil // unknown: the next use sets them again
		l.joined = nil
	}
	return nil
}

// mayChangeRole reports whether a statement may set the role. It may say yes for others.
func mayChangeRole(sql string) bool {
	sql = strings.ToLower(sql)
	return strings.Contains(sql, "role") || strings.Contains(sql, "authorization")
}

// record has the first lane insert the decision record, while the others prepare. Only its COMMIT makes it count. decide reads the answer.
func (s *control) record(l *lane, others []*lane, gid string) error {
	if err := s.answers.receive(l); err != nil {
		return err
	}
	names := make([]string, len(others))
	for i, o := range others {
		names[i] = quote(s.shardName(o.shard))
	}
	l.query("INSERT INTO shardproxy.commits (gid, participants) VALUES ("+quote(gid)+", ARRAY["+strings.Join(names, ",")+"])", queryHidden)
	_ = l.be.Flush() // decide reports a failure
	return nil
}

// decide commits on the first lane once it has the decision record.
func (s *control) decide(ctx context.Context, l *lane, gid string) error {
	if err := s.answers.receive(l); err != nil {
		var server *serverError
		if errors.As(err, &server) && server.Code == wire.CodeUniqueViolation { // there is a tombstone
			return wire.Errorf(wire.CodeSerializationFailure, "the transaction took too long to commit and was rolled back").WithHint("Try again.")
		}
		return err
	}
	return s.commitLane(ctx, l, gid)
}

// rollbackPrepared rolls back the prepared parts of a transaction. What fails is left to recovery.
func (s *control) rollbackPrepared(lanes []*lane, gid string) {
	for _, l := range lanes {
		l.query("ROLLBACK PREPARED "+s.preparedName(l, gid), queryHidden)
		if err := s.answers.receive(l); err != nil {
			s.leaveOver(l, "ROLLBACK PREPARED "+s.preparedName(l, gid))
			s.logger().Warn("rollback of a prepared transaction is left over", "gid", gid, "error", err)
		}
	}
}

// closeUndecided closes the backends of a transaction whose outcome is not known.
func (s *control) closeUndecided(groups ...[]*lane) {
	for _, l := range slices.Concat(groups...) {
		if slices.Contains(s.lanes, l) {
			l.be.Broken = l.be.Broken || l.be.Status != 'I'
			s.inUse.drop(l)
		}
	}
}
