package session

import (
	"context"
	"errors"
	"io"
	"os"
	"runtime/debug"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// goodbye tells the client why the session ends, where that is possible.
func (s *clientSession) goodbye(err error) error {
	var w *wire.Error
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case errors.Is(err, wire.ErrNotTaken):
		s.cluster.Stats.Refused(cluster.LimitTaking)
		s.logger().Info("a client was cut off that takes nothing")
		return err
	case errors.Is(err, errDrain), errors.Is(err, os.ErrDeadlineExceeded) && s.presence.cut.Load():
		w = wire.Fatalf(wire.CodeAdminShutdown, "terminating connection due to administrator command")
		err = errDrain
	case errors.As(err, &w):
		w.Severity, w.SeverityText = wire.SeverityFatal, ""
	case errors.Is(err, wire.ErrMalformed), errors.Is(err, wire.ErrTooLong):
		w = wire.Fatalf(wire.CodeProtocolViolation, "%v", err)
	default:
		return err
	}
	s.out.SetAppended(w.Append(s.out.Append()))
	_ = s.client.Conn().SetWriteDeadline(time.Now().Add(time.Second))
	_ = s.out.Flush()
	return err
}

// leaveSafely calls leave and recovers from a panic in it: one session must not end the process.
func (s *clientSession) leaveSafely() {
	defer func() {
		if r := recover(); r != nil {
			s.cluster.Stats.Panics.Add(1)
			s.logger().Error("panic at the end of a session", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	s.leave()
}

// leave gives back all backends of the session. It closes those that are in a transaction or still owe an answer.
func (s *clientSession) leave() {
	s.quota.endScatter()
	defer s.quota.endWide()
	for len(s.lanes) > 0 {
		l := s.lanes[0]
		if l.pending() || l.begun || !l.synced {
			l.conn.Broken = true
			if l.pending() {
				cancelAbandoned(l.conn)
			}
		}
		if l.pinned {
			if s.tidy(l) != nil {
				l.conn.Broken = true
			}
		}
		s.inUse.drop(l)
	}
	if h := s.tx.tableHold; h != nil {
		go h.End(s.logger())
	}
}

// tidy resets a backend that was pinned, so that another session can use it.
func (s *clientSession) tidy(l *lane) error {
	if l.conn.Broken {
		return errSent
	}
	l.silent = true
	l.query("DISCARD ALL", queryHidden)
	if err := s.answers.receive(l); err != nil {
		return err
	}
	l.discarded()
	return nil
}

// cancelAbandoned cancels what a backend still runs for a client that has gone.
func cancelAbandoned(be *backend.Conn) {
	ctx, stop := context.WithTimeout(context.Background(), time.Second)
	defer stop()
	_ = be.Cancel(ctx)
}

// countBytes counts the traffic of a session that is not used any more.
func (s *clientSession) countBytes() {
	s.cluster.Stats.Received.Add(s.client.BytesRead)
	s.cluster.Stats.Sent.Add(s.client.BytesWritten)
}
