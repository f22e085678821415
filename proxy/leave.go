package proxy

import (
	"errors"
	"io"
	"os"
	"runtime/debug"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// goodbye tells the client why the session ends, where that is possible.
func (s *Session) goodbye(err error) error {
	var w *wire.Error
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case errors.Is(err, wire.ErrNotTaken):
		s.Cluster.Stats.Refused(cluster.LimitTaking)
		s.Logger().Info("a client was cut off that takes nothing")
		return err
	case errors.Is(err, errDrain), errors.Is(err, os.ErrDeadlineExceeded) && s.Presence.Cut.Load():
		w = wire.Fatalf(wire.CodeAdminShutdown, "terminating connection due to administrator command")
		err = errDrain
	case errors.As(err, &w):
		w.Severity, w.SeverityText = wire.SeverityFatal, ""
	case errors.Is(err, wire.ErrMalformed), errors.Is(err, wire.ErrTooLong):
		w = wire.Fatalf(wire.CodeProtocolViolation, "%v", err)
	default:
		return err
	}
	s.Client.SetAppended(w.Append(s.Client.Append()))
	_ = s.Client.Conn().SetWriteDeadline(time.Now().Add(time.Second))
	_ = s.Client.Flush()
	return err
}

// leaveSafely calls leave and recovers from a panic in it: one session must not end the process.
func (s *Session) leaveSafely() {
	defer func() {
		if r := recover(); r != nil {
			s.Cluster.Stats.Panics.Add(1)
			s.Logger().Error("panic at the end of a session", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	s.leave()
}

// leave gives back all backends of the session. It closes those that are in a transaction or still owe an answer.
func (s *Session) leave() {
	s.Quota.EndScatter()
	for len(s.Lanes) > 0 {
		l := s.Lanes[0]
		if l.Pending() || l.Begun || !l.Synced {
			l.Conn.Broken = true
			if l.Pending() {
				cancelAbandoned(l.Conn)
			}
		}
		if l.Pinned {
			if s.tidy(l) != nil {
				l.Conn.Broken = true
			}
		}
		s.InUse.Drop(l)
	}
	if h := s.Tx.TableHold; h != nil {
		go h.End(s.Logger())
	}
}

// tidy resets a backend that was pinned, so that another session can use it.
func (s *Session) tidy(l *session.Lane) error {
	if l.Conn.Broken {
		return session.ErrSent
	}
	l.Silent = true
	l.Query("DISCARD ALL", session.QueryHidden)
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	l.Discarded()
	return nil
}
