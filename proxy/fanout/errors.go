package fanout

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ReportError tells the client that its statement has failed, and notes that in the transaction. An error that is not
// about the statement is returned: it ends the session.
func (s *Sender) ReportError(err error) error {
	if err == nil {
		return nil
	}
	if lost := s.branches.OrphanError(); lost != nil {
		return lost
	}
	if s.client.IsKilled() {
		return s.killedError(err)
	}
	if e := s.ErrorFor(err); e != nil {
		s.round.SendFailure(e, err)
	} else if err != lane.ErrSent {
		return err
	}
	s.tx.Fail()
	return nil
}

// ErrorFor gives the error as the client gets it. It is nil if the client has got the error already, or if the error is not about a statement.
func (s *Sender) ErrorFor(err error) *wire.Error {
	var (
		refused *router.Error
		ours    *wire.Error
		lost    *lane.LostError
		server  *lane.ServerError
		client  *output.ClientError
		stale   *attempt.StaleError

		restored *backend.RestoredError
	)
	switch {
	case err == lane.ErrSent:
		return nil
	case errors.As(err, &client):
		return nil
	case errors.As(err, &stale):
		return stale.ForClient(s.tx.Open)
	case errors.As(err, &lost):
		if lost.Undone { // 40001, since drivers and frameworks run the transaction again by themselves then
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
		return attempt.Refusal(refused)
	case errors.Is(err, backend.ErrCanceled):
		e := wire.Errorf(wire.CodeQueryCanceled, "canceling statement due to user request")
		s.RewordCancel(e) // a deadlock can include the wait for a backend, with locks held on other shards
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
		none *attempt.NoBackendError
	)
	if errors.As(err, &n) || errors.As(err, &none) && !errors.Is(err, context.Canceled) {
		return wire.Errorf(wire.CodeCannotConnectNow, "%v", err).WithHint("The shard's server does not answer. Try again later.")
	}
	return nil
}

// Abandon reports err to the client, and drops what the branches still answer. It returns lane.ErrSent then.
// If the statement can be run again the client gets no error, and err is returned.
func (s *Sender) Abandon(branches []*branch.Branch, err error) error {
	repeats := s.stmt.MayRepeat(err)
	if !repeats {
		if e := s.ReportError(err); e != nil {
			return e
		}
	}
	defer s.out.Mute()()
	for _, b := range branches {
		b.KeepTag, b.Restore = false, nil
		if b.InUse {
			_ = b.Receive()
		}
	}
	if repeats {
		return err
	}
	return lane.ErrSent
}

// GiveUp ends a statement that failed with err: it reports err to the client, and stops the work that the shards still do. The result is lane.ErrSent once the
// client has the error. It is err itself if the statement can be run again, or if the connection to the client has failed. endless says that the shards may
// have any number of rows left.
func (s *Sender) GiveUp(ctx context.Context, err error, endless bool) error {
	e := s.ErrorFor(err)
	if e == nil && err != lane.ErrSent { // the client is gone
		return err
	}
	branches := slices.Clone(s.branches.All)
	if endless || e != nil && e.Code == wire.CodeOutOfMemory {
		s.branches.PushAll(branches) // else a query might begin after its cancel
		s.branches.CancelBranches(ctx, branches)
	}
	err = s.Abandon(branches, err)
	defer s.out.Mute()()
	if e := s.SyncOpen(); e != nil && s.ErrorFor(e) == nil && e != lane.ErrSent {
		return e
	}
	return err
}

// OnShard adds the name of the shard to the shard's error.
func (s *Sender) OnShard(shard topology.ShardID, err error) error {
	if e, ok := err.(*lane.ServerError); ok && e.Detail == "" {
		e.Detail = "On shard " + s.client.ShardName(shard) + "."
	}
	return err
}

// killedError is the error for the client of a session that an operator has ended. err is what the client would have
// got otherwise.
func (s *Sender) killedError(err error) error {
	e := clients.ErrShuttingDown()
	if cause := s.ErrorFor(err); cause != nil {
		e.Detail, e.Hint = cause.Message, cause.Hint // such as that the outcome of COMMIT is not known
	}
	return e
}

// RewordCancel changes an error whose real reason only the proxy knows, such as a cancel that ended a deadlock. It is
// false for all other errors.
func (s *Sender) RewordCancel(e *wire.Error) bool {
	switch {
	case e.Code == wire.CodeQueryCanceled && s.client.IsVictim():
		s.becomeDeadlock(e)
		// A read locks its tables on all shards at once, and so may cross a schema change. On one server it would only have waited.
		if !s.round.Open && !slices.ContainsFunc(s.branches.All, func(b *branch.Branch) bool { return b.Wrote }) {
			s.round.WantRerun(e.Code)
		}
	case e.Code == wire.CodeQueryCanceled && s.client.IsOverdue():
		e.Message = "canceling statement due to query timeout"
		e.Hint = "Make it faster, or raise limits.query_timeout or that of the user."
	case e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && s.client.IgnoresHold:
		// The statement ran after a hold had lasted too long. A cutover that is taken back can take longer than a hold:
		// until its end the fence of the old owner refuses the keys.
		e.Code, e.Message = wire.CodeSerializationFailure, router.Held.Message
		e.Hint = router.Held.Hint
	default:
		return false
	}
	return true
}

// becomeDeadlock changes the error of a cancelled statement to PostgreSQL's error for a deadlock.
func (s *Sender) becomeDeadlock(e *wire.Error) {
	e.Code, e.Message = wire.CodeDeadlock, "deadlock detected"
	e.Detail = "The transaction works with " + strconv.Itoa(len(s.branches.All)) + " shards, and waits for others that wait for it."
	e.Hint = "Run the transaction again."
}
