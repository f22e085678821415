package session

import (
	"context"

	"shardproxy/proxy/clients"
	"shardproxy/wire"
)

// clientSession serves one client until the client rests or leaves. It passes each message to the part that handles it.
type clientSession struct {
	*core
}

// Pause implements clients.Session. It releases buffers and turns before the session waits for its client. A session
// that LISTENs passes notifications on while it waits.
func (s *clientSession) Pause() error {
	if err := s.branches.OrphanError(); err != nil {
		return err
	}
	s.client.In.Rest()
	s.quota.EndScatter()
	if s.tx.Open || len(s.branches.All) > 0 && s.tx.HasUnsynced() {
		s.client.WaitInTransaction()
		return nil
	}
	var keeps clients.Kept
	for _, b := range s.branches.All {
		keeps |= b.Keeps
	}
	s.client.BecomeIdle(!s.round.IsUnderWay(), keeps)
	if len(s.branches.All) > 0 {
		return s.watch()
	}
	return nil
}

// Leave implements clients.Session.
func (s *clientSession) Leave() { s.branches.Leave() }

// Handle implements clients.Session.
func (s *clientSession) Handle(ctx context.Context, typ byte, body int) error {
	if !s.round.IsUnderWay() {
		s.round.Begin()
		s.rounds.save()
	}
	if s.pipeline.skip && (typ == 'Q' || typ == 'F') { // after an error PostgreSQL ignores all messages up to Sync
		return s.client.SkipMessage()
	}
	switch typ {
	case 'Q':
		return s.simple(ctx, body)
	case 'P', 'B', 'D', 'E', 'C', 'H', 'S':
		return s.pipeline.handle(ctx, typ, body)
	case 'd', 'c', 'f': // data that the client sent before it knew that its COPY had failed
		return s.client.SkipMessage()
	case 'F':
		return s.refuseMessage(ctx, wire.Errorf(wire.CodeFeatureNotSupported, "function calls by the fast-path protocol are not supported").
			WithHint("Call the function with SELECT. In place of a large object, use a bytea column."))
	}
	return wire.Fatalf(wire.CodeProtocolViolation, "invalid frontend message type %d", typ)
}

// refuseMessage drops the client's next message, and ends the round with an error.
func (s *clientSession) refuseMessage(ctx context.Context, e *wire.Error) error {
	if err := s.client.SkipMessage(); err != nil {
		return err
	}
	s.client.SendError(e)
	s.tx.Fail()
	if err := s.pipeline.undo(); err != nil {
		return err
	}
	s.rounds.end(ctx)
	return nil
}

// simple handles a Query message.
func (s *clientSession) simple(ctx context.Context, body int) error {
	s.client.BeginRound()
	s.stmt.Extended = false
	s.stmt.ForgetHistory()
	s.runner.beginAttempt()
	s.rounds.repeat.reset()
	s.pipeline.skip, s.names.owed, s.names.unnamed = false, nil, nil
	if len(s.names.doubted)+len(s.names.binding) > 0 {
		s.names.forgetFailed()
	}
	if body > s.cluster.Live().QueryBytes {
		return s.refuseMessage(ctx, wire.Errorf(wire.CodeProgramLimitExceeded, "query of %d bytes is above the limit of %d", body, s.cluster.Live().QueryBytes).
			WithHint("Send large values as parameters or by COPY, or raise limits.query_bytes."))
	}
	m, err := s.client.NextMessage(body)
	if err != nil {
		return err
	}
	s.reads.Asked = s.client.In.Taken() - int64(len(m))
	sql, err := wire.QueryText(m[5:])
	if err != nil {
		return err
	}
	s.client.TraceStatement(sql, s.params.Env.StdStrings, true)
	if len(s.branches.All) > 0 { // messages of the extended protocol without a Sync are one transaction with this query
		err := s.branches.ReceiveAll()
		if err == nil {
			err = s.tx.KeepPipelineOpen()
		}
		if err == nil && s.names.portal.merging != nil {
			s.fanout.LeaveMerge(s.names.portal.merging)
			err = s.fanout.SyncOpen()
		}
		if err != nil {
			return s.pipeline.fail(err)
		}
	}
	s.pipeline.dropUnnamed()
	if single(sql) {
		err = s.runner.runText(ctx, sql)
	} else {
		err = s.runner.runAll(ctx, sql)
	}
	if err == nil {
		err = s.branches.ConfirmReplicas()
	}
	if err != nil {
		if s.rounds.retryOnPrimary(err) {
			return nil
		}
		if err = s.fanout.ReportError(err); err != nil {
			return err
		}
	}
	if s.tx.Implicit {
		if err = s.fanout.ReportError(s.constraints.FinishImplicit(ctx)); err != nil {
			return err
		}
	}
	s.rounds.end(ctx)
	return nil
}
