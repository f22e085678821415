package session

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// listen runs LISTEN and UNLISTEN. They run on the first shard, like NOTIFY, so that notifications arrive.
func (s *runner) listen(ctx context.Context, sql string) error {
	if err := s.fanout.RunOn(ctx, 0, sql, true); err != nil {
		return err
	}
	if b := s.branches.On(topology.FirstShard); b != nil && !strings.HasPrefix(strings.ToUpper(strings.TrimSpace(sql)), "UNLISTEN") {
		b.NoteListening()
	}
	return nil
}

// watch passes notifications to the client while the session waits for it. It returns when the client has sent
// something, or has gone.
func (s *clientSession) watch() error {
	for _, b := range s.branches.All {
		if b.Listen {
			return s.watchBranch(b)
		}
	}
	return nil
}

// watchBranch waits for the client and for the shard at the same time: for the client in this goroutine, for the shard in
// another. Each side is woken by a read deadline when the other has something.
func (s *clientSession) watchBranch(b *branch.Branch) error {
	type news struct{ err error }
	arrived := make(chan news, 1)
	for {
		if s.client.In.Buffered() > 0 {
			return nil
		}
		if s.answers.hasNotifications() { // these arrived while earlier ones waited for their senders
			if err := s.passNews(b); err != nil || wire.Spoke(s.client.In.Conn()) || s.client.IsEnding() {
				return err
			}
			continue
		}
		b.Conn.Lend(nil)
		go func() {
			_, err := b.Conn.Peek(5)
			if !errors.Is(err, os.ErrDeadlineExceeded) { // the shard has sent something: wake the wait for the client
				_ = s.client.In.Conn().SetReadDeadline(time.Unix(1, 0))
			}
			arrived <- news{err}
		}()
		_, _, err := s.client.In.Head()
		_ = b.Conn.Conn().SetReadDeadline(time.Unix(1, 0))
		got := <-arrived
		b.Conn.Lend(s.client.Waiter.Task)
		_ = b.Conn.Conn().SetReadDeadline(time.Time{})
		_ = s.client.In.Conn().SetReadDeadline(time.Time{})
		ending := s.client.IsEnding()
		if ending {
			_ = s.client.In.Conn().SetReadDeadline(time.Unix(1, 0)) // so that the loop of package clients is woken, too
		}
		switch {
		case got.err == nil:
			if e := s.passNews(b); e != nil {
				return e
			}
		case !errors.Is(got.err, os.ErrDeadlineExceeded):
			return s.passFatal(b.Lose(got.err))
		}
		if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) || ending {
			return nil // package clients reads the message or the error again
		}
	}
}

// passNews passes on what the shard has sent without being asked: notifications, notices and reports of parameters. An
// error ends the session.
func (s *clientSession) passNews(b *branch.Branch) error {
	for b.Conn.Buffered() > 0 {
		m, err := b.Conn.Next(lane.ErrorMax)
		if err != nil {
			return s.passFatal(b.Lose(err))
		}
		switch m[0] {
		case 'A':
			s.answers.keepNotification(b, m)
		case 'N', 'S':
			s.out.Write(m)
		case 'E':
			e, err := wire.DecodeError(m[5:])
			if err != nil {
				return s.passFatal(b.Lose(err))
			}
			return s.passFatal(b.Lose(e))
		}
	}
	if err := s.answers.passNotifications(); err != nil {
		return s.passFatal(err)
	}
	if err := s.out.Flush(); err != nil {
		return &output.ClientError{Err: err}
	}
	return nil
}

// passFatal ends a session whose listening backend is lost: the client must know, so that it can listen again.
func (s *clientSession) passFatal(err error) error {
	return wire.Fatalf(wire.CodeAdminShutdown, "%v", err).WithHint("The session was listening on it: connect again.")
}

// passNotifications sends the client the notifications that have arrived, once the transactions of their senders are visible on all shards. While the
// listening backend is in a transaction they stay, as on PostgreSQL. Further notifications may arrive during the wait: see hasNotifications.
func (s *answers) passNotifications() error {
	arrived := len(s.notifications)
	senders := s.senders
	if i := slices.IndexFunc(s.branches.All, func(b *branch.Branch) bool { return b.Listen }); i >= 0 && len(senders) > 0 {
		b := s.branches.All[i]
		if b.Begun || !b.Synced || b.Conn.Status != 'I' {
			return nil
		}
		s.senders = nil
		if err := b.QueryNow(transaction.AwaitSenderSQL(senders)); err != nil {
			if _, gaveUp := err.(*lane.ServerError); !gaveUp { // after a time-out a late notification is better than none
				return err
			}
		}
	} else {
		s.senders = nil
	}
	s.out.Write(s.notifications[:arrived])
	s.notifications = slices.Delete(s.notifications, 0, arrived)
	return nil
}

// hasNotifications reports whether notifications wait for passNotifications.
func (s *answers) hasNotifications() bool { return len(s.notifications) > 0 }

// keepNotification keeps the notification m for passNotifications. If the session itself sent the NOTIFY, the process id in m becomes the one that the client
// was given at login: applications recognise their own notifications by it.
func (s *answers) keepNotification(b *branch.Branch, m []byte) {
	if len(m) >= 9 {
		if pid := binary.BigEndian.Uint32(m[5:]); pid == b.Conn.Key.PID {
			binary.BigEndian.PutUint32(m[5:], s.client.Key.PID)
		} else if !slices.Contains(s.senders, pid) {
			s.senders = append(s.senders, pid)
		}
	}
	s.notifications = append(s.notifications, m...)
}
