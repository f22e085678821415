package proxy

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"shardproxy/backend"
	"shardproxy/fence"
	"shardproxy/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// laneError is the loss of a backend: its connection broke, or its answers made no sense.
type laneError struct {
	shard  string
	err    error
	undone bool // the lost work was part of a transaction that is not committed
}

func (e *laneError) Error() string {
	if errors.Is(e.err, backend.ErrAway) { // there was no connection yet
		return e.err.Error()
	}
	return fmt.Sprintf("shard %s: connection lost: %v", e.shard, e.err)
}
func (e *laneError) Unwrap() error { return e.err }

// noBackendError is the reason why a session got no backend. Nothing was sent to the shard.
type noBackendError struct{ err error }

func (e *noBackendError) Error() string { return e.err.Error() }
func (e *noBackendError) Unwrap() error { return e.err }

// errSent is the error of a statement whose failure the client has been told already.
var errSent = errors.New("statement failed on the shard")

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
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintEpoch {
		if stale := s.noteFenced(l); stale != nil {
			return stale
		}
	}
	if e.Schema == topology.IndexSchema && e.Constraint == globalindex.ConstraintUntold && !s.mustTell && !s.mayEnd { // the round runs again
		s.mustTell, s.rerun.code, s.client.Corked = true, e.Code, true
		s.cluster.schema.changed() // perhaps the index is newer than our schema
	}
	if e.Code == wire.CodeForeignKeyViolation && !s.stmt.tells && !s.mustTell && !s.mayEnd && s.wantsKey(e) { // perhaps a key was not wanted before
		s.mustTell, s.rerun.code, s.client.Corked = true, e.Code, true
	}
	if e.Code == wire.CodeInvalidTermination && s.tx.implicit && s.stmt.tells && !s.mayEnd { // so does this
		s.mayEnd, s.rerun.code, s.client.Corked = true, e.Code, true
	}
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && (len(s.stmt.conflicts) > 0 || s.stmt.guessed) && !s.stmt.muted {
		if again := s.missed(); again != nil {
			return again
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
			look = s.hostMoved
		}
		if again := look(l, e); again != nil {
			return again
		}
		if e.Code != code {
			m = e.Append(nil)
		}
	}
	distrusted := s.distrust(l, e, want)
	if l.node != nil && e.Code != wire.CodeQueryCanceled && s.client.BytesWritten <= s.reads.from {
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

// passError passes a shard's error on. e is the error, m the message in which it came. The proxy gets a *serverError if
// the error answers something of its own.
func (s *answers) passError(l *lane, e *wire.Error, m []byte, want reply) error {
	reworded := s.presence.rewordCancel(e) || want != executeHidden && s.rewordEntry(e)
	if want == queryHidden {
		l.be.Epoch = 0 // SET shardproxy.epoch may have failed: set it again
	}
	if want == queryHidden || want == queryTag || want == executeHidden || want == parseProbe {
		return (*serverError)(e)
	}
	if s.stmt.muted {
		return errSent
	}
	if s.rerun.code == "" { // else the round may run again: restart counts the error if it does not
		s.cluster.stats.failed(e.Code)
	}
	if reworded {
		s.client.SetAppended(e.Append(s.client.Append()))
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
		s.client.SetAppended(e.Append(s.client.Append()))
		return errSent
	}
	if len(filled.inserted) > 0 && e.Position > 0 {
		filled.restore(e)
		s.client.SetAppended(e.Append(s.client.Append()))
		return errSent
	}
	if s.stmt.renamed.shift != 0 && e.Position > s.stmt.renamed.from {
		e.Position -= s.stmt.renamed.shift
		s.client.SetAppended(e.Append(s.client.Append()))
		return errSent
	}
	if strings.Contains(e.Message, backend.StatementPrefix) {
		e.Message = s.names.clientNames(e.Message)
		s.client.SetAppended(e.Append(s.client.Append()))
		return errSent
	}
	s.client.Write(m)
	return errSent
}

// serverError is a shard's error for a statement of the proxy's own.
type serverError wire.Error

func (e *serverError) Error() string { return (*wire.Error)(e).Error() }

// clientError is a failure to read from or write to the client: the session ends.
type clientError struct{ err error }

func (e *clientError) Error() string { return "client: " + e.err.Error() }
func (e *clientError) Unwrap() error { return e.err }

// streamError finds out whose connection has failed, after a call that reads from the backend and writes to the client.
func (s *answers) streamError(l *lane, err error) error {
	if w, ok := err.(*wire.WriteError); ok {
		return &clientError{w.Err}
	}
	if l.be.Partial() {
		l.be.Broken = true
		return &clientError{err}
	}
	return s.lose(l, err)
}

// lose takes a backend out of the session after its connection has failed with err, and closes it.
func (s *answers) lose(l *lane, err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = errors.New("the server closed the connection unexpectedly")
	}
	l.be.Broken = true
	lost := &laneError{err: err, undone: l.begun}
	s.rerun.lose(s.conversation, l, err)
	if s.killed.Load() == nil {
		l.be.Pool().Distrust()
		to := s.routeTo(l.shard)
		if node := cmp.Or(l.node, to.view.Primary); node.Address() == l.be.Pool().Key().Address { // else another node has become the primary since
			to.shard.Suspect(node)
		}
	}
	retreats := l.node != nil && s.client.BytesWritten <= s.reads.from
	if s.tx.open && l.begun && !retreats {
		s.tx.failed, s.tx.doomed = true, true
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
