package session

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// errKeyMissed says that a statement with attempt.trusts has failed, and might not if it reported what it needs, or looked up its shard.
var errKeyMissed = errors.New("the shard lacks a key to which a row refers")

// takeError handles an ErrorResponse of a backend. The client gets it, unless the proxy itself has asked, or the
// statement can be run again.
func (s *answers) takeError(l *lane, m []byte, want reply) error {
	e, err := wire.DecodeError(m[5:])
	if err != nil {
		return s.lose(l, err)
	}
	if e.Severity == "FATAL" || e.Severity == "PANIC" {
		return s.lose(l, e)
	}
	if want == queryBegin { // the client's statement may have run without a transaction
		l.begun = false
		return s.lose(l, e)
	}
	l.probed = false
	if l.restoreTime(e) {
		m = e.Append(nil)
	}
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintEpoch {
		if stale := s.noteFenced(l); stale != nil {
			return stale
		}
	}
	unreported := e.Schema == topology.IndexSchema && e.Constraint == globalindex.ConstraintUnreported
	if s.stmt.attempt.trusts && (unreported || e.Code == wire.CodeForeignKeyViolation) {
		s.retractAnswer()
		return errKeyMissed
	}
	if s.rerun.recalled && s.wantsParent(e) { // the round runs again, and looks up the shard
		s.wantRerun(e.Code)
	}
	if unreported && !s.mustReport { // the round runs again
		s.mustReport = true
		s.wantRerun(e.Code)
		raised := func(r topology.Referrer) bool { return r.Tag != 0 && strings.Contains(e.Where, r.Trigger) }
		if !slices.ContainsFunc(s.currentSchema().Referrers(""), raised) { // else a row only refers to another shard
			s.cluster.Schema.Changed() // perhaps the index is newer than our schema
		}
	}
	if e.Code == wire.CodeForeignKeyViolation && !s.stmt.changes.reports && !s.mustReport && s.wantsKey(e) { // perhaps a key was not wanted before
		s.mustReport = true
		s.wantRerun(e.Code)
	}
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && (len(s.stmt.changes.conflicts) > 0 || s.stmt.attempt.guessed) &&
		!s.stmt.attempt.muted {
		sent := len(s.stmt.entries.Known) > 0 || s.stmt.entries.Met != nil // a new row went to another row, and has not met it
		if len(s.stmt.changes.conflicts) > 0 {
			s.stmt.entries, s.stmt.history.lookedUp = router.Entries{ByRow: true}, true
		}
		if again := s.missed(); again != nil {
			return again
		}
		if sent {
			e = refusal(router.Unmet())
			m = e.Append(nil)
		}
	}
	if s.metCopy(e) {
		if s.stmt.attempt.onlyStatement || s.stmt.attempt.savepoints > 0 {
			if again := s.missed(); again != nil {
				return again
			}
		}
		if !s.stmt.history.refusals.tooMany(s.routes.Snap.Epoch) { // else the fence has another reason, such as a trigger that changes the key
			e = wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: a concurrent update has given the row another shard key").
				WithHint("Run the transaction again.")
			m = e.Append(nil)
		}
	}
	if e.Code == wire.CodeUndefinedColumn && (l.restore != nil || want == parseProbe) {
		if again := s.keyRenamed(e); again != nil {
			return again
		}
	}
	if code := e.Code; code == wire.CodeUniqueViolation || code == wire.CodeForeignKeyViolation {
		if again := s.overdrawn(e); again != nil {
			return again
		}
		look := s.clearWay
		if code == wire.CodeForeignKeyViolation {
			look = s.parentMoved
		}
		if again := look(l, e); again != nil {
			return again
		}
		if e.Code != code {
			m = e.Append(nil)
		}
	}
	distrusted := s.distrust(l, e, want)
	if l.node != nil && e.Code != wire.CodeQueryCanceled && s.out.Holds(s.reads.from) {
		return &replicaError{err: e}
	}
	if distrusted {
		s.rerun.code = e.Code
	}
	if l.void {
		return errSent
	}
	return s.passError(l, e, m, want)
}

// rewordCascade explains why a fence refuses a write of a reference table. It is false for all other errors.
func (s *answers) rewordCascade(e *wire.Error) bool {
	if !s.stmt.changes.onEachCopy || e.Schema != fence.Schema || e.Constraint != fence.ConstraintOwner {
		return false
	}
	e.Code, e.Message, e.Detail, e.Where = wire.CodeFeatureNotSupported, "the action of a foreign key would change the shard key of a row", e.Message, ""
	e.Hint = "Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one."
	return true
}

// rewordLostReport explains why a shard cannot report a statement's changes, which it keeps in settings. It is false for all other errors.
func rewordLostReport(e *wire.Error) bool {
	if e.Code != wire.CodeInvalidTextRepresentation || !strings.Contains(e.Where, topology.IndexSchema+".told()") {
		return false
	}
	*e = *wire.Errorf(wire.CodeFeatureNotSupported, "RESET ALL within a function is not supported").
		WithHint("Reset each setting by its name, or send RESET ALL as a statement of its own.")
	return true
}

// passError passes a shard's error on. e is the error, m the message in which it came. The proxy gets a *serverError if
// the error answers something of its own.
func (s *answers) passError(l *lane, e *wire.Error, m []byte, want reply) error {
	if rewordPortal(e) {
		m = e.Append(nil)
	}
	reworded := s.presence.rewordCancel(e) || s.rewordCascade(e) || want != executeHidden && s.rewordEntry(e) || s.rewordDependents(e) || s.rewordDenied(e) ||
		rewordLostReport(e) || s.rewordAwaited(e) || want != executeHidden && l.restore == nil && s.rewordKeys(e)
	reworded = want != executeHidden && s.rewordUncaught(e) || reworded
	if want == queryHidden {
		l.conn.Epoch = 0 // SET shardproxy.epoch may have failed: set it again
	}
	if strings.Contains(e.Where, ownPortal) { // with log_parameter_max_length_on_error it has the parameters, such as a proof
		e.Where = ""
	}
	if e.Code == wire.CodeInsufficientPrivilege && (want == executeHidden || want == queryHidden) && s.cluster.Schema.Secret() == nil {
		s.cluster.Schema.Changed() // the shards may have a secret by now
	}
	if want == queryHidden || want == queryTag || want == executeHidden || want == executeReport || want == parseProbe {
		return (*serverError)(e)
	}
	if s.stmt.attempt.muted {
		return errSent
	}
	if s.rerun.code == "" { // else the round may run again: restart counts the error if it does not
		s.countError(e.Code)
		s.countFault(l, cluster.FaultStatement, e.Code)
	}
	if reworded {
		s.out.SetAppended(e.Append(s.out.Append()))
		return errSent
	}
	filled := &s.stmt.filled
	switch { // a later message may have begun another statement already
	case want == parseReply && len(s.names.doubted) > 0:
		filled = &s.names.doubted[0].p.filled
	case want == bindReply || want == executeReply:
		filled = l.filled()
	}
	if l.restore != nil {
		l.restore(e)
		filled.restore(e)
		s.out.SetAppended(e.Append(s.out.Append()))
		return errSent
	}
	if len(filled.inserted) > 0 && e.Position > 0 {
		filled.restore(e)
		s.out.SetAppended(e.Append(s.out.Append()))
		return errSent
	}
	if strings.Contains(e.Message, backend.StatementPrefix) {
		e.Message = s.names.clientNames(e.Message)
		s.out.SetAppended(e.Append(s.out.Append()))
		return errSent
	}
	s.out.Write(m)
	return errSent
}

// streamError finds out whose connection has failed, after a call that reads from the backend and writes to the client.
func (s *answers) streamError(l *lane, err error) error {
	if w, ok := err.(*wire.WriteError); ok {
		return &clientError{w.Err}
	}
	if l.conn.Partial() {
		l.conn.Broken = true
		return &clientError{err}
	}
	return s.lose(l, err)
}

// lose takes a backend out of the session after its connection has failed with err, and closes it.
func (s *answers) lose(l *lane, err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = errors.New("the server closed the connection unexpectedly")
	}
	l.conn.Broken = true
	lost := &laneError{err: err, undone: l.begun}
	s.rerun.lose(s.conversation, l, err)
	if s.killed.Load() == nil {
		s.countFault(l, cluster.FaultLost, wire.CodeConnectionFailure)
		l.conn.Pool().Distrust()
		to := s.routeTo(l.shard)
		if node := cmp.Or(l.node, to.View.Primary); node.Address() == l.conn.Pool().Key().Address { // else another node has become the primary since
			to.Shard.Suspect(node)
		}
	}
	retreats := l.node != nil && s.out.Holds(s.reads.from)
	if s.tx.Open && l.begun && !retreats {
		s.tx.Failed, s.tx.Doomed = true, true
	}
	l.expect, l.next, l.drawn, l.parsing = l.expect[:0], 0, l.drawn[:0], l.parsing[:0]
	if l.keeps != 0 {
		s.orphaned = s.shardName(l.shard)
	}
	l.pinned = false
	lost.shard = s.shardName(l.shard)
	s.inUse.drop(l)
	if retreats {
		return &replicaError{lost}
	}
	return lost
}
