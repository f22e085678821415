package session

import (
	"context"
	"errors"
	"net"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/wire"
)

// reportError tells the client that its statement has failed, and notes that in the transaction. An error that is not
// about the statement is returned: it ends the session.
func (s *planner) reportError(err error) error {
	if err == nil {
		return nil
	}
	if s.orphaned != "" {
		return s.orphanError()
	}
	if s.killed.Load() != nil {
		return s.killedError(err)
	}
	if e := s.errorFor(err); e != nil && s.rerun.causes(err) {
		s.rerun.code = e.Code
		s.out.SetAppended(e.Append(s.out.Append()))
	} else if e != nil {
		s.sendError(e)
	} else if err != errSent {
		return err
	}
	s.tx.fail()
	return nil
}

// errorFor gives the error as the client gets it. It is nil if the client has got the error already, or if the error is not about a statement.
func (s *planner) errorFor(err error) *wire.Error {
	var (
		refused *router.Error
		ours    *wire.Error
		lost    *laneError
		server  *serverError
		client  *clientError
		stale   *staleError

		restored *backend.RestoredError
	)
	switch {
	case err == errSent:
		return nil
	case errors.As(err, &client):
		return nil
	case errors.As(err, &stale):
		return stale.forClient(s.tx.Open)
	case errors.As(err, &lost):
		if lost.undone { // 40001, since drivers and frameworks run the transaction again by themselves then
			return wire.Errorf(wire.CodeSerializationFailure, "%v", lost).WithHint("The transaction was rolled back: run it again.")
		}
		return wire.Errorf(wire.CodeConnectionFailure, "%v", lost).WithHint("Whether the statement took effect is not known.")
	case errors.As(err, &restored):
		return wire.Errorf(wire.CodeCannotConnectNow, "%v", restored).
			WithHint("Nothing of the statement was run. An administrator brings the shard back: shardctl shard restore %s", restored.Shard)
	case errors.Is(err, backend.ErrAway):
		return wire.Errorf(wire.CodeCannotConnectNow, "%v", err).
			WithHint("It was waited for as long as pool.failover_timeout says, and nothing of the statement was run. Try again later.")
	case errors.As(err, &server):
		e := wire.Error(*server)
		return &e
	case errors.As(err, &ours):
		e := *ours
		e.Severity, e.SeverityText = wire.SeverityError, ""
		return &e
	case errors.As(err, &refused):
		return refusal(refused)
	case errors.Is(err, backend.ErrCanceled):
		e := wire.Errorf(wire.CodeQueryCanceled, "canceling statement due to user request")
		s.presence.rewordCancel(e) // a deadlock can include the wait for a backend, with locks held on other shards
		return e
	case errors.Is(err, backend.ErrHungUp):
		return nil
	case errors.Is(err, backend.ErrAwaited):
		return wire.Errorf(wire.CodeTooManyConnections, "%v", err).WithHint("Nothing of the statement was run. pool.failover_waiting bounds how many may wait.")
	case errors.Is(err, backend.ErrFull):
		s.cluster.Stats.Refused(cluster.LimitAcquire)
		return wire.Errorf(wire.CodeTooManyConnections, "no backend connection became free within %v", s.cluster.Live().Pools.Wait).
			WithHint("Raise pool.size_max or pool.max_backends, or make transactions shorter.")
	case errors.Is(err, backend.ErrCrowded):
		return s.cluster.OverLimit(cluster.LimitWaiting, "%d sessions wait for a backend connection of the shard already", s.cluster.Live().Pools.Waiting)
	}
	var (
		n    net.Error
		none *noBackendError
	)
	if errors.As(err, &n) || errors.As(err, &none) && !errors.Is(err, context.Canceled) {
		return wire.Errorf(wire.CodeCannotConnectNow, "%v", err).WithHint("The shard's server does not answer. Try again later.")
	}
	return nil
}

// killedError is the error for the client of a session that an operator has ended. err is what the client would have
// got otherwise.
func (s *planner) killedError(err error) error {
	e := ErrShuttingDown()
	if cause := s.errorFor(err); cause != nil {
		e.Detail, e.Hint = cause.Message, cause.Hint // such as that the outcome of COMMIT is not known
	}
	return e
}
