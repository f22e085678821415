package session

import (
	"cmp"
	"errors"
	"io"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ErrKeyMissed says that a statement with Statement.Trusts has failed, and might not if it reported what it needs, or looked up its shard.
var ErrKeyMissed = errors.New("the shard lacks a key to which a row refers")

// takeError handles an ErrorResponse of a backend. The client gets it, unless the proxy itself has asked, or the
// statement can be run again.
func (s *Answers) takeError(l *Lane, m []byte, want Reply) error {
	e, err := wire.DecodeError(m[5:])
	if err != nil {
		return s.Lose(l, err)
	}
	if e.Severity == "FATAL" || e.Severity == "PANIC" {
		return s.Lose(l, e)
	}
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintEpoch {
		if stale := s.noteFenced(l); stale != nil {
			return stale
		}
	}
	untold := e.Schema == topology.IndexSchema && e.Constraint == globalindex.ConstraintUnreported
	if s.Stmt.Trusts && (untold || e.Code == wire.CodeForeignKeyViolation && (s.Stmt.Recalled || s.wantsKey(e))) {
		s.Client.TakeBack(s.Stmt.Unanswered)
		return ErrKeyMissed
	}
	if s.Rerun.recalled && s.wantsParent(e) { // the round runs again, and looks up the shard
		s.Rerun.Code, s.Client.Corked = e.Code, true
	}
	if untold && !s.MustReport && !s.MayEnd { // the round runs again
		s.MustReport, s.Rerun.Code, s.Client.Corked = true, e.Code, true
		s.Cluster.Schema.Changed() // perhaps the index is newer than our schema
	}
	if e.Code == wire.CodeForeignKeyViolation && !s.Stmt.Reports && !s.MustReport && !s.MayEnd && s.wantsKey(e) { // perhaps a key was not wanted before
		s.MustReport, s.Rerun.Code, s.Client.Corked = true, e.Code, true
	}
	if e.Code == wire.CodeInvalidTermination && s.Tx.Implicit && s.Stmt.Reports && !s.MayEnd { // so does this
		s.MayEnd, s.Rerun.Code, s.Client.Corked = true, e.Code, true
	}
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && (len(s.Stmt.Conflicts) > 0 || s.Stmt.Guessed) && !s.Stmt.Muted {
		sent := len(s.Stmt.Entries.Known) > 0 || s.Stmt.Entries.Met != nil // a new row went to another row, and has not met it
		if len(s.Stmt.Conflicts) > 0 {
			s.Stmt.Entries, s.Stmt.Looked = router.Entries{ByRow: true}, true
		}
		if again := s.Missed(); again != nil {
			return again
		}
		if sent {
			e = Refusal(router.Unmet())
			m = e.Append(nil)
		}
	}
	if s.metCopy(e) {
		if s.Stmt.Sole || s.Stmt.Marks > 0 {
			if again := s.Missed(); again != nil {
				return again
			}
		}
		if !s.Stmt.Refusals.tooMany(s.Routes.Snap.Epoch) { // else the fence has another reason, such as a trigger that changes the key
			e = wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: a concurrent update has given the row another shard key").WithHint("Run the transaction again.")
			m = e.Append(nil)
		}
	}
	if e.Code == wire.CodeUndefinedColumn && (l.Restore != nil || want == ParseProbe) {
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
	if l.Node != nil && e.Code != wire.CodeQueryCanceled && s.Client.BytesWritten <= s.Reads.From {
		return &ReplicaError{err: e}
	}
	if distrusted {
		s.Rerun.Code = e.Code
	}
	if l.void {
		return ErrSent
	}
	return s.passError(l, e, m, want)
}

// rewordCascade explains why a fence refuses a write of a reference table. It is false for all other errors.
func (s *Answers) rewordCascade(e *wire.Error) bool {
	if !s.Stmt.Alike || e.Schema != fence.Schema || e.Constraint != fence.ConstraintOwner {
		return false
	}
	e.Code, e.Message, e.Detail, e.Where = wire.CodeFeatureNotSupported, "the action of a foreign key would change the shard key of a row", e.Message, ""
	e.Hint = "Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one."
	return true
}

// passError passes a shard's error on. e is the error, m the message in which it came. The proxy gets a *ServerError if
// the error answers something of its own.
func (s *Answers) passError(l *Lane, e *wire.Error, m []byte, want Reply) error {
	reworded := s.presence.rewordCancel(e) || s.rewordCascade(e) || want != ExecuteHidden && s.RewordEntry(e) || s.rewordDependents(e) || s.RewordDenied(e)
	if want == QueryHidden {
		l.Conn.Epoch = 0 // SET shardproxy.epoch may have failed: set it again
	}
	if strings.Contains(e.Where, OwnPortal) { // with log_parameter_max_length_on_error it has the parameters, such as a proof
		e.Where = ""
	}
	if e.Code == wire.CodeInsufficientPrivilege && (want == ExecuteHidden || want == QueryHidden) && s.Cluster.Schema.Secret() == nil {
		s.Cluster.Schema.Changed() // the shards may have a secret by now
	}
	if want == QueryHidden || want == QueryTag || want == ExecuteHidden || want == ParseProbe {
		return (*ServerError)(e)
	}
	if s.Stmt.Muted {
		return ErrSent
	}
	if s.Rerun.Code == "" { // else the round may run again: restart counts the error if it does not
		s.CountError(e.Code)
		s.countFault(l, cluster.FaultStatement, e.Code)
	}
	if reworded {
		s.Client.SetAppended(e.Append(s.Client.Append()))
		return ErrSent
	}
	filled := &s.Stmt.Filled
	switch { // a later message may have begun another statement already
	case want == parseReply && len(s.names.Doubted) > 0:
		filled = &s.names.Doubted[0].P.Filled
	case want == BindReply || want == ExecuteReply:
		filled = l.filled()
	}
	if l.Restore != nil {
		l.Restore(e)
		filled.restore(e)
		s.Client.SetAppended(e.Append(s.Client.Append()))
		return ErrSent
	}
	if len(filled.Inserted) > 0 && e.Position > 0 {
		filled.restore(e)
		s.Client.SetAppended(e.Append(s.Client.Append()))
		return ErrSent
	}
	if s.Stmt.Renamed.Shift != 0 && e.Position > s.Stmt.Renamed.From {
		e.Position -= s.Stmt.Renamed.Shift
		s.Client.SetAppended(e.Append(s.Client.Append()))
		return ErrSent
	}
	if strings.Contains(e.Message, backend.StatementPrefix) {
		e.Message = s.names.clientNames(e.Message)
		s.Client.SetAppended(e.Append(s.Client.Append()))
		return ErrSent
	}
	s.Client.Write(m)
	return ErrSent
}

// StreamError finds out whose connection has failed, after a call that reads from the backend and writes to the client.
func (s *Answers) StreamError(l *Lane, err error) error {
	if w, ok := err.(*wire.WriteError); ok {
		return &ClientError{w.Err}
	}
	if l.Conn.Partial() {
		l.Conn.Broken = true
		return &ClientError{err}
	}
	return s.Lose(l, err)
}

// Lose takes a backend out of the session after its connection has failed with err, and closes it.
func (s *Answers) Lose(l *Lane, err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = errors.New("the server closed the connection unexpectedly")
	}
	l.Conn.Broken = true
	lost := &LaneError{Err: err, Undone: l.Begun}
	s.Rerun.lose(s.Conversation, l, err)
	if s.Killed.Load() == nil {
		s.countFault(l, cluster.FaultLost, wire.CodeConnectionFailure)
		l.Conn.Pool().Distrust()
		to := s.routeTo(l.Shard)
		if node := cmp.Or(l.Node, to.View.Primary); node.Address() == l.Conn.Pool().Key().Address { // else another node has become the primary since
			to.Shard.Suspect(node)
		}
	}
	retreats := l.Node != nil && s.Client.BytesWritten <= s.Reads.From
	if s.Tx.Open && l.Begun && !retreats {
		s.Tx.Failed, s.Tx.Doomed = true, true
	}
	l.Expect, l.Next, l.drawn, l.Parsing = l.Expect[:0], 0, l.drawn[:0], l.Parsing[:0]
	if l.Keeps != 0 {
		s.Orphaned = s.ShardName(l.Shard)
	}
	l.Pinned = false
	lost.Shard = s.ShardName(l.Shard)
	s.inUse.Drop(l)
	if retreats {
		return &ReplicaError{lost}
	}
	return lost
}
