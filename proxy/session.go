package proxy

import (
	"context"
	"errors"
	"runtime/debug"
	"sync/atomic"

	"shardproxy/proxy/define"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// Session serves one client from login to disconnect. It reads the client's messages and passes each to the part that handles it.
type Session struct {
	session.Core

	across   dispatch.Parts
	rounds   rounds
	runner   runner
	pipeline pipeline

	server *Server
	conn   *wire.ClientConn // the client's connection below TLS; core.client is the stream above it

	mayRest atomic.Bool // when it last became idle, it held no backend and was between two rounds: see connection
}

// serve runs until the client leaves, the connection breaks, or the server drains. After session.ErrRest the client is still there.
func (s *Session) serve(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.Cluster.Stats.Panics.Add(1)
			s.Logger().Error("panic in a session", "panic", r, "stack", string(debug.Stack()))
			for _, l := range s.Lanes {
				l.Conn.Broken = true
			}
			s.Client.SetAppended(wire.Fatalf(wire.CodeInternalError, "internal error in session %d", s.ID).Append(s.Client.Append()))
			_ = s.Client.Flush()
			err = errors.New("panic")
		}
		s.leaveSafely()
	}()
	for woken := s.mayRest.Load(); ; woken = false { // a session that has rested is idle already, and may have been roused
		if s.Client.Buffered() == 0 && !woken {
			if err := s.hand(); err != nil {
				return s.goodbye(err)
			}
			if err := s.rest(); err != nil {
				return s.goodbye(err)
			}
		}
		typ, body, err := s.Client.Head()
		if err != nil {
			if typ, body, err = s.Presence.WakeReason(err); err == session.ErrRest && s.Client.Buffered() > 0 { // the head of a message is not whole
				s.mayRest.Store(false)
				s.Presence.Become(session.Idle)
				continue
			} else if err != nil {
				return s.goodbye(err)
			}
		}
		if s.server.hasty.Load() && s.Presence.State() == session.Idle {
			return s.goodbye(errDrain) // the client learns by the error that nothing of its new statement was run
		}
		s.Presence.Become(session.Active)
		if s.Rerun.Round != 1+s.Round.Load() {
			s.Rerun.Begin(&s.Core)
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
func (s *Session) rest() error {
	if s.Orphaned != "" {
		return s.OrphanError()
	}
	s.Client.Rest()
	s.Quota.EndScatter()
	if s.Tx.Open || len(s.Lanes) > 0 && s.Control.HasUnsynced() {
		s.Presence.Become(session.InTransaction)
		return nil
	}
	if may := len(s.Lanes) == 0 && s.Rerun.Round != 1+s.Round.Load() && s.Client.Polled(); may != s.mayRest.Load() {
		s.mayRest.Store(may)
	}
	s.Presence.Become(session.Idle)
	s.noteKept()
	if len(s.Lanes) > 0 {
		return s.watch()
	}
	return nil
}

// hand sends the client what was written for it. It waits here for a client that reads slowly, so that the session mostly holds no backend then.
func (s *Session) hand() error {
	if err := s.Client.Flush(); err != nil {
		return &session.ClientError{Err: err}
	}
	if s.conn.Slow() {
		s.Presence.Become(session.Sending)
		s.Presence.Waiter.Task.StepAside()
		if err := s.conn.AwaitTaken(len(s.Lanes) == 0); err != nil {
			return &session.ClientError{Err: err}
		}
	}
	return nil
}

// longMessage is the size in bytes above which a message may take milliseconds to plan.
const longMessage = 8 << 10

// message handles one message of the client. An error ends the session.
func (s *Session) message(ctx context.Context, typ byte, body int) error {
	if body > s.Cluster.Live().MessageBytes {
		return wire.Fatalf(wire.CodeProgramLimitExceeded, "message of %d bytes is above the limit of %d", body, s.Cluster.Live().MessageBytes)
	}
	if body > longMessage {
		s.Presence.Waiter.Task.StepAside()
	}
	if s.pipeline.skip && (typ == 'Q' || typ == 'F') { // after an error PostgreSQL ignores all messages up to Sync
		return s.SkipMessage()
	}
	switch typ {
	case 'Q':
		return s.simple(ctx, body)
	case 'P', 'B', 'D', 'E', 'C', 'H', 'S':
		return s.pipeline.handle(ctx, typ, body)
	case 'X':
		return errTerminate
	case 'd', 'c', 'f': // data that the client sent before it knew that its COPY had failed
		return s.SkipMessage()
	case 'F':
		if err := s.SkipMessage(); err != nil {
			return err
		}
		s.SendError(wire.Errorf(wire.CodeFeatureNotSupported, "function calls by the fast-path protocol are not supported").
			WithHint("Call the function with SELECT. In place of a large object, use a bytea column."))
		s.Tx.Fail()
		if err := s.pipeline.undo(); err != nil {
			return err
		}
		s.rounds.end(ctx)
		return nil
	}
	return wire.Fatalf(wire.CodeProtocolViolation, "invalid frontend message type %d", typ)
}

// simple handles a Query message.
func (s *Session) simple(ctx context.Context, body int) error {
	s.BeginRound(false)
	s.Stmt.Next()
	s.rounds.repeat.reset()
	s.pipeline.skip, s.Names.Owed, s.Names.Unnamed = false, nil, nil
	if len(s.Names.Doubted)+len(s.Names.Binding) > 0 {
		s.Names.ForgetFailed()
	}
	if body > s.Cluster.Live().QueryBytes {
		if err := s.SkipMessage(); err != nil {
			return err
		}
		s.SendError(wire.Errorf(wire.CodeProgramLimitExceeded, "query of %d bytes is above the limit of %d", body, s.Cluster.Live().QueryBytes).
			WithHint("Send large values as parameters or by COPY, or raise limits.query_bytes."))
		s.Tx.Fail()
		if err := s.pipeline.undo(); err != nil {
			return err
		}
		s.rounds.end(ctx)
		return nil
	}
	m, err := s.NextMessage(body)
	if err != nil {
		return err
	}
	s.Reads.Asked = s.Client.Taken() - int64(len(m))
	sql, err := wire.QueryText(m[5:])
	if err != nil {
		return err
	}
	s.Planner.TraceText(sql)
	if len(s.Lanes) > 0 { // messages of the extended protocol without a Sync are one transaction with this query
		err := s.Answers.ReceiveAll()
		if err == nil {
			err = s.Control.KeepPipelineOpen()
		}
		if err == nil && s.Names.Portal.Merging != nil {
			s.across.Several.LeaveMerge(s.Names.Portal.Merging)
			err = s.across.Several.SyncLanes()
		}
		if err != nil {
			return s.pipeline.fail(err)
		}
	}
	s.Names.Portal = session.Portal{}
	if single(sql) {
		err = s.runner.runText(ctx, sql)
	} else {
		err = s.runner.runAll(ctx, sql)
	}
	if err == nil && s.Reads.Doubted {
		err = s.Backends.ConfirmReplicas()
	}
	if err != nil {
		if s.rounds.retryOnPrimary(err) {
			return nil
		}
		if err = s.Planner.ReportError(err); err != nil {
			return err
		}
	}
	if s.Tx.Implicit {
		if err = s.Planner.ReportError(s.across.Several.EndImplicit(ctx)); err != nil {
			return err
		}
	}
	s.rounds.end(ctx)
	return nil
}

// blankSession makes a session without a client or user, with its parts connected.
func (s *Server) blankSession() *Session {
	c := &Session{server: s}
	c.Assemble(s.Cluster)
	a := &c.across
	c.rounds.Core = &c.Core
	c.runner = runner{&c.Core, &a.Several, &a.Sequences, &a.Copier, &a.Explainer, define.NewRunner(&c.Core, &a.Several)}
	a.Assemble(&c.Core, c.runner.attempt, c.runner.computed)
	c.pipeline = pipeline{
		Core: &c.Core, several: &a.Several, sequences: &a.Sequences, rounds: &c.rounds, runner: &c.runner,
	}
	return c
}

// noteKept tells others why the session keeps backends.
func (s *Session) noteKept() {
	why := session.Kept(0)
	for _, l := range s.Lanes {
		why |= l.Keeps
	}
	if uint32(why) != s.Presence.Keeps.Load() {
		s.Presence.Keeps.Store(uint32(why))
	}
}
