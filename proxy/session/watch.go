package session

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"shardproxy/wire"
)

// listen runs LISTEN and UNLISTEN. They run on the first shard, like NOTIFY, so that notifications arrive.
func (s *runner) listen(ctx context.Context, sql string) error {
	if err := s.several.runOn(ctx, 0, sql, true); err != nil {
		return err
	}
	for _, l := range s.lanes {
		if l.shard == 0 && !strings.HasPrefix(strings.ToUpper(strings.TrimSpace(sql)), "UNLISTEN") {
			l.keep(keepsState)
			l.listen = true
		}
	}
	return nil
}

// watch passes notifications to the client while the session waits for it. It returns when the client has sent
// something, or has gone.
func (s *clientSession) watch() error {
	for _, l := range s.lanes {
		if l.listen {
			return s.watchLane(l)
		}
	}
	return nil
}

// watchLane waits for the client and for the shard at the same time: for the client in this goroutine, for the shard in
// another. Each side is woken by a read deadline when the other has something.
func (s *clientSession) watchLane(l *lane) error {
	type news struct{ err error }
	arrived := make(chan news, 1)
	for {
		if s.client.Buffered() > 0 {
			return nil
		}
		if s.answers.hasNotifications() { // these arrived while earlier ones waited for their senders
			if err := s.passNews(l); err != nil || wire.Spoke(s.client.Conn()) || s.presence.isEnding() {
				return err
			}
			continue
		}
		l.conn.Lend(nil)
		go func() {
			_, err := l.conn.Peek(5)
			if !errors.Is(err, os.ErrDeadlineExceeded) { // the shard has sent something: wake the wait for the client
				_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0))
			}
			arrived <- news{err}
		}()
		_, _, err := s.client.Head()
		_ = l.conn.Conn().SetReadDeadline(time.Unix(1, 0))
		got := <-arrived
		l.conn.Lend(s.presence.waiter.Task)
		_ = l.conn.Conn().SetReadDeadline(time.Time{})
		_ = s.client.Conn().SetReadDeadline(time.Time{})
		ending := s.presence.isEnding()
		if ending {
			_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0)) // so that serve is woken, too
		}
		switch {
		case got.err == nil:
			if e := s.passNews(l); e != nil {
				return e
			}
		case !errors.Is(got.err, os.ErrDeadlineExceeded):
			return s.passFatal(s.answers.lose(l, got.err))
		}
		if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) || ending {
			return nil // serve reads the message or the error again
		}
	}
}

// passNews passes on what the shard has sent without being asked: notifications, notices and reports of parameters. An
// error ends the session.
func (s *clientSession) passNews(l *lane) error {
	for l.conn.Buffered() > 0 {
		m, err := l.conn.Next(errorMax)
		if err != nil {
			return s.passFatal(s.answers.lose(l, err))
		}
		switch m[0] {
		case 'A':
			s.answers.keepNotification(l, m)
		case 'N', 'S':
			s.out.Write(m)
		case 'E':
			e, err := wire.DecodeError(m[5:])
			if err != nil {
				return s.passFatal(s.answers.lose(l, err))
			}
			return s.passFatal(s.answers.lose(l, e))
		}
	}
	if err := s.answers.passNotifications(); err != nil {
		return s.passFatal(err)
	}
	if err := s.out.Flush(); err != nil {
		return &clientError{err: err}
	}
	return nil
}

// passFatal ends a session whose listening backend is lost: the client must know, so that it can listen again.
func (s *clientSession) passFatal(err error) error {
	return wire.Fatalf(wire.CodeAdminShutdown, "%v", err).WithHint("The session was listening on it: connect again.")
}
