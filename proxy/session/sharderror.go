package session

import (
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/constraints"
	"shardproxy/proxy/lane"
	"shardproxy/shard/fence"
	"shardproxy/wire"
)

// takeError handles an ErrorResponse of a backend. The client gets it, unless the proxy itself has asked, or the
// statement can be run again.
func (s *answers) takeError(b *branch.Branch, e *wire.Error, m []byte, want lane.Reply) error {
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintEpoch {
		if stale := s.branches.Map.NoteFenced(b); stale != nil {
			return stale
		}
	}
	code, parentless := e.Code, s.constraints.WantsParent(e)
	again := s.constraints.InspectError(b, e, b.Restore != nil || want == lane.ParseProbe)
	if s.rounds.recalled && again != constraints.ErrKeyMissed && parentless { // the round runs again, and looks up the shard
		s.round.WantRerun(code)
	}
	if again != nil {
		return again
	} else if e.Code != code {
		m = e.Append(nil)
	}
	distrusted := s.distrust(b, e, want)
	if b.Node != nil && e.Code != wire.CodeQueryCanceled && s.round.MayUsePrimary() {
		return &attempt.ReplicaError{Err: e}
	}
	if distrusted {
		s.round.WantRerun(e.Code)
	}
	if b.Void {
		return lane.ErrSent
	}
	return s.passError(b, e, m, want)
}

// passError passes a shard's error on. e is the error, m the message in which it came. The proxy gets a *lane.ServerError if
// the error answers something of its own.
func (s *answers) passError(b *branch.Branch, e *wire.Error, m []byte, want lane.Reply) error {
	if lane.RewordPortal(e) {
		m = e.Append(nil)
	}
	reworded := s.fanout.RewordCancel(e) || s.constraints.RewordError(e, want == lane.ExecuteHidden, b.Restore != nil)
	if want == lane.QueryHidden {
		b.Conn.Epoch = 0 // SET shardproxy.epoch may have failed: set it again
	}
	if strings.Contains(e.Where, lane.OwnPortal) { // with log_parameter_max_length_on_error it has the parameters, such as a proof
		e.Where = ""
	}
	if e.Code == wire.CodeInsufficientPrivilege && (want == lane.ExecuteHidden || want == lane.QueryHidden) && s.cluster.Schema.Secret() == nil {
		s.cluster.Schema.Changed() // the shards may have a secret by now
	}
	if want == lane.QueryHidden || want == lane.QueryTag || want == lane.ExecuteHidden || want == lane.ExecuteReport || want == lane.ParseProbe ||
		b.OwnErrors && (want == lane.ParseHidden || want == lane.BindHidden) {
		return (*lane.ServerError)(e)
	}
	if s.out.Muted() {
		return lane.ErrSent
	}
	if s.round.Code == "" { // else the round may run again: restart counts the error if it does not
		s.client.CountError(e.Code)
		s.client.CountFault(&b.Visitor, cluster.FaultStatement, e.Code)
	}
	if reworded {
		s.out.SetAppended(e.Append(s.out.Append()))
		return lane.ErrSent
	}
	filled := &s.stmt.Filled
	switch { // a later message may have begun another statement already
	case want == lane.ParseReply && len(s.names.doubted) > 0:
		filled = &s.names.doubted[0].p.filled
	case want == lane.BindReply || want == lane.ExecuteReply:
		filled = b.Filled()
	}
	if b.Restore != nil {
		b.Restore(e)
		filled.Restore(e)
		s.out.SetAppended(e.Append(s.out.Append()))
		return lane.ErrSent
	}
	if len(filled.Inserted) > 0 && e.Position > 0 {
		filled.Restore(e)
		s.out.SetAppended(e.Append(s.out.Append()))
		return lane.ErrSent
	}
	if strings.Contains(e.Message, backend.StatementPrefix) {
		e.Message = s.names.clientNames(e.Message)
		s.out.SetAppended(e.Append(s.out.Append()))
		return lane.ErrSent
	}
	s.out.Write(m)
	return lane.ErrSent
}
