package session

import (
	"context"
	"errors"
	"runtime/debug"
	"sync/atomic"

	"shardproxy/proxy/sequence"
	"shardproxy/wire"
)

// clientSession serves one client from login to disconnect. It reads the client's messages and passes each to the part that handles it.
type clientSession struct {
	core

	several   several
	sequences sequences
	rounds    rounds
	runner    runner
	pipeline  pipeline

	registry *Registry
	conn     *wire.ClientConn // the client's connection below TLS; core.client is the stream above it

	mayRest atomic.Bool // when it last became idle, it held no backend and was between two rounds: see connection
}

// serve runs until the client leaves, the connection breaks, or the server drains. After errRest the client is still there.
func (s *clientSession) serve(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.cluster.Stats.Panics.Add(1)
			s.logger().Error("panic in a session", "panic", r, "stack", string(debug.Stack()))
			for _, l := range s.lanes {
				l.conn.Broken = true
			}
			s.out.SetAppended(wire.Fatalf(wire.CodeInternalError, "internal error in session %d", s.id).Append(s.out.Append()))
			_ = s.out.Flush()
			err = errors.New("panic")
		}
		s.leaveSafely()
	}()
	for woken := s.mayRest.Load(); ; woken = false { // a session that has rested is idle already, and may have been roused
		if s.client.Buffered() == 0 && !woken {
			if err := s.hand(); err != nil {
				return s.goodbye(err)
			}
			if err := s.rest(); err != nil {
				return s.goodbye(err)
			}
		}
		typ, body, err := s.client.Head()
		if err != nil {
			if typ, body, err = s.presence.wakeReason(err); err == errRest && s.client.Buffered() > 0 { // the head of a message is not whole
				s.mayRest.Store(false)
				s.presence.become(idle)
				continue
			} else if err != nil {
				return s.goodbye(err)
			}
		}
		if s.registry.hasty.Load() && s.presence.state() == idle {
			return s.goodbye(errDrain) // the client learns by the error that nothing of its new statement was run
		}
		s.presence.become(active)
		if s.rerun.round != 1+s.round.Load() {
			s.rerun.begin(&s.core)
		}
		if err := s.message(ctx, typ, body); err != nil {
			if err == errTerminate {
				return nil
			}
			return s.goodbye(err)
		}
	}
}

var (
	errTerminate = errors.New("the client said goodbye")
	errDrain     = errors.New("the proxy is shutting down")
)

// rest releases buffers and turns before the session waits for its client. A session that LISTENs passes notifications on while it waits.
func (s *clientSession) rest() error {
	if s.orphaned != "" {
		return s.orphanError()
	}
	s.client.Rest()
	s.quota.endScatter()
	if s.tx.Open || len(s.lanes) > 0 && s.control.hasUnsynced() {
		s.presence.become(inTransaction)
		return nil
	}
	if may := len(s.lanes) == 0 && s.rerun.round != 1+s.round.Load() && s.client.Polled(); may != s.mayRest.Load() {
		s.mayRest.Store(may)
	}
	s.presence.become(idle)
	s.noteKept()
	if len(s.lanes) > 0 {
		return s.watch()
	}
	return nil
}

// hand sends the client what was written for it. It waits here for a client that reads slowly, so that the session mostly holds no backend then.
func (s *clientSession) hand() error {
	if err := s.out.Flush(); err != nil {
		return &clientError{err: err}
	}
	if s.conn.Slow() {
		s.presence.become(sending)
		s.presence.waiter.Task.AnnounceBlocking()
		if err := s.conn.AwaitTaken(len(s.lanes) == 0); err != nil {
			return &clientError{err: err}
		}
	}
	return nil
}

// longMessage is the size in bytes above which a message may take milliseconds to plan.
const longMessage = 8 << 10

// message handles one message of the client. An error ends the session.
func (s *clientSession) message(ctx context.Context, typ byte, body int) error {
	if body > s.cluster.Live().MessageBytes {
		return wire.Fatalf(wire.CodeProgramLimitExceeded, "message of %d bytes is above the limit of %d", body, s.cluster.Live().MessageBytes)
	}
	if body > longMessage {
		s.presence.waiter.Task.AnnounceBlocking()
	}
	if s.pipeline.skip && (typ == 'Q' || typ == 'F') { // after an error PostgreSQL ignores all messages up to Sync
		return s.skipMessage()
	}
	switch typ {
	case 'Q':
		return s.simple(ctx, body)
	case 'P', 'B', 'D', 'E', 'C', 'H', 'S':
		return s.pipeline.handle(ctx, typ, body)
	case 'X':
		return errTerminate
	case 'd', 'c', 'f': // data that the client sent before it knew that its COPY had failed
		return s.skipMessage()
	case 'F':
		return s.refuseMessage(ctx, wire.Errorf(wire.CodeFeatureNotSupported, "function calls by the fast-path protocol are not supported").
			WithHint("Call the function with SELECT. In place of a large object, use a bytea column."))
	}
	return wire.Fatalf(wire.CodeProtocolViolation, "invalid frontend message type %d", typ)
}

// refuseMessage drops the client's next message, and ends the round with an error.
func (s *clientSession) refuseMessage(ctx context.Context, e *wire.Error) error {
	if err := s.skipMessage(); err != nil {
		return err
	}
	s.sendError(e)
	s.tx.fail()
	if err := s.pipeline.undo(); err != nil {
		return err
	}
	s.rounds.end(ctx)
	return nil
}

// simple handles a Query message.
func (s *clientSession) simple(ctx context.Context, body int) error {
	s.beginRound(false)
	s.stmt.next()
	s.rounds.repeat.reset()
	s.pipeline.skip, s.names.owed, s.names.unnamed = false, nil, nil
	if len(s.names.doubted)+len(s.names.binding) > 0 {
		s.names.forgetFailed()
	}
	if body > s.cluster.Live().QueryBytes {
		return s.refuseMessage(ctx, wire.Errorf(wire.CodeProgramLimitExceeded, "query of %d bytes is above the limit of %d", body, s.cluster.Live().QueryBytes).
			WithHint("Send large values as parameters or by COPY, or raise limits.query_bytes."))
	}
	m, err := s.nextMessage(body)
	if err != nil {
		return err
	}
	s.reads.asked = s.client.Taken() - int64(len(m))
	sql, err := wire.QueryText(m[5:])
	if err != nil {
		return err
	}
	s.planner.traceText(sql)
	if len(s.lanes) > 0 { // messages of the extended protocol without a Sync are one transaction with this query
		err := s.answers.receiveAll()
		if err == nil {
			err = s.control.keepPipelineOpen()
		}
		if err == nil && s.names.portal.merging != nil {
			s.several.leaveMerge(s.names.portal.merging)
			err = s.several.syncLanes()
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
	if err == nil && s.reads.doubted {
		err = s.backends.confirmReplicas()
	}
	if err != nil {
		if s.rounds.retryOnPrimary(err) {
			return nil
		}
		if err = s.planner.reportError(err); err != nil {
			return err
		}
	}
	if s.tx.Implicit {
		if err = s.planner.reportError(s.several.endImplicit(ctx)); err != nil {
			return err
		}
	}
	s.rounds.end(ctx)
	return nil
}

// blankSession makes a session without a client or user, with its parts connected.
func (s *Registry) blankSession() *clientSession {
	c := &clientSession{registry: s}
	core := &c.core
	core.assemble(s.cluster)
	c.rounds.core = core
	c.sequences = sequences{core: core, streams: s.streams, computed: c.runner.computed}
	c.several.core, c.several.sequences, c.several.deferredStatement = core, &c.sequences, c.several.runDeferredText
	c.numbers, c.planner.revokeChoice = sequence.For(&c.sequences), c.runner.revokeChoice
	c.runner = runner{core: core, several: &c.several, sequences: &c.sequences, copier: copier{core, &c.several, &c.sequences}, define: s.define}
	c.pipeline = pipeline{core: core, several: &c.several, sequences: &c.sequences, rounds: &c.rounds, runner: &c.runner}
	return c
}

// noteKept tells others why the session keeps backends.
func (s *clientSession) noteKept() {
	why := keptState(0)
	for _, l := range s.lanes {
		why |= l.keeps
	}
	if uint32(why) != s.presence.keeps.Load() {
		s.presence.keeps.Store(uint32(why))
	}
}
