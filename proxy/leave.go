package proxy

import (
	"errors"
	"io"
	"os"
	"runtime/debug"
	"time"

	"shardproxy/backend"
	"shardproxy/wire"
)

// goodbye tells the client why the session ends, where that is possible.
func (s *Session) goodbye(err error) error {
	var w *wire.Error
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case errors.Is(err, wire.ErrNotTaken):
		s.cluster.stats.refused(limitTaking)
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
	s.client.SetAppended(w.Append(s.client.Append()))
	_ = s.client.Conn().SetWriteDeadline(time.Now().Add(time.Second))
	_ = s.client.Flush()
	return err
}

// leaveSafely calls leave and recovers from a panic in it: one session must not end the process.
func (s *Session) leaveSafely() {
	defer func() {
		if r := recover(); r != nil {
			s.cluster.stats.panics.Add(1)
			s.logger().Error("panic at the end of a session", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	s.leave()
}

// leave gives back all backends of the session. It closes those that are in a transaction or still owe an answer.
func (s *Session) leave() {
	s.quota.endScatter()
	for len(s.lanes) > 0 {
		l := s.lanes[0]
		if l.pending() || l.begun || !l.synced {
			l.be.Broken = true
			if l.pending() {
				cancelAbandoned(l.be)
			}
		}
		if l.pinned {
			if s.tidy(l) != nil {
				l.be.Broken = true
			}
		}
		s.inUse.drop(l)
	}
	if h := s.tx.tableHold; h != nil {
		go h.end(s.logger())
	}
}

// tidy resets a backend that was pinned, so that another session can use it.
func (s *Session) tidy(l *lane) error {
	if l.be.Broken {
		return errSent
	}
	l.silent = true
	l.query("DISCARD ALL", queryHidden)
	if err := s.answers.receive(l); err != nil {
		return err
	}
	l.be.ForgetAll()
	l.be.Settings, l.be.Epoch = backend.NoSettings, 0
	return nil
}
