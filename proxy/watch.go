package proxy

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// listen runs LISTEN and UNLISTEN. They run on the first shard, like NOTIFY, so that notifications arrive.
func (s *runner) listen(ctx context.Context, sql string) error {
	if err := s.several.RunOn(ctx, 0, sql, true); err != nil {
		return err
	}
	for _, l := range s.Lanes {
		if l.Shard == 0 && !strings.HasPrefix(strings.ToUpper(strings.TrimSpace(sql)), "UNLISTEN") {
			l.Keep(session.KeepsState)
			l.Listen = true
		}
	}
	return nil
}

// watch passes notifications to the client while the session waits for it. It returns when the client has sent
// something, or has gone.
func (s *Session) watch() error {
	for _, l := range s.Lanes {
		if l.Listen {
			return s.watchLane(l)
		}
	}
	return nil
}

// watchLane waits for the client and for the shard at the same time: for the client in this goroutine, for the shard in
// another. Each side is woken by a read deadline when the other has something.
func (s *Session) watchLane(l *session.Lane) error {
	type news struct{ err error }
	arrived := make(chan news, 1)
	for {
		if s.Client.Buffered() > 0 {
			return nil
		}
		if s.Answers.HasNotifications() { // these arrived while earlier ones waited for their senders
			if err := s.passNews(l); err != nil || wire.Spoke(s.Client.Conn()) || s.Presence.IsEnding() {
				return err
			}
			continue
		}
		l.Conn.Lend(nil)
		go func() {
			_, err := l.Conn.Peek(5)
			if !errors.Is(err, os.ErrDeadlineExceeded) { // the shard has sent something: wake the wait for the client
				_ = s.Client.Conn().SetReadDeadline(time.Unix(1, 0))
			}
			arrived <- news{err}
		}()
		_, _, err := s.Client.Head()
		_ = l.Conn.Conn().SetReadDeadline(time.Unix(1, 0))
		got := <-arrived
		l.Conn.Lend(s.Presence.Waiter.Task)
		_ = l.Conn.Conn().SetReadDeadline(time.Time{})
		_ = s.Client.Conn().SetReadDeadline(time.Time{})
		ending := s.Presence.IsEnding()
		if ending {
			_ = s.Client.Conn().SetReadDeadline(time.Unix(1, 0)) // so that serve is woken, too
		}
		switch {
		case got.err == nil:
			if e := s.passNews(l); e != nil {
				return e
			}
		case !errors.Is(got.err, os.ErrDeadlineExceeded):
			return s.passFatal(s.Answers.Lose(l, got.err))
		}
		if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) || ending {
			return nil // serve reads the message or the error again
		}
	}
}

// passNews passes on what the shard has sent without being asked: notifications, notices and reports of parameters. An
// error ends the session.
func (s *Session) passNews(l *session.Lane) error {
	for l.Conn.Buffered() > 0 {
		m, err := l.Conn.Next(session.ErrorMax)
		if err != nil {
			return s.passFatal(s.Answers.Lose(l, err))
		}
		switch m[0] {
		case 'A':
			s.Answers.KeepNotification(l, m)
		case 'N', 'S':
			s.Client.Write(m)
		case 'E':
			e, err := wire.DecodeError(m[5:])
			if err != nil {
				return s.passFatal(s.Answers.Lose(l, err))
			}
			return s.passFatal(s.Answers.Lose(l, e))
		}
	}
	if err := s.Answers.PassNotifications(); err != nil {
		return s.passFatal(err)
	}
	if err := s.Client.Flush(); err != nil {
		return &session.ClientError{Err: err}
	}
	return nil
}

// passFatal ends a session whose listening backend is lost: the client must know, so that it can listen again.
func (s *Session) passFatal(err error) error {
	return wire.Fatalf(wire.CodeAdminShutdown, "%v", err).WithHint("The session was listening on it: connect again.")
}
