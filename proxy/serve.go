package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// Serve accepts clients until the listener is closed.
func (s *Server) Serve(ctx context.Context, listener net.Listener) error {
	for pause := time.Duration(0); ; {
		accepted, err := listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.Config.Log.Warn("accept failed", "error", err, "pause", pause)
			if sleep.For(ctx, pause) != nil {
				return nil
			}
			continue
		}
		pause = 0
		conn := wire.NewClientConn(accepted, &s.backlogs)
		s.wg.Go(func() {
			c := s.admit(ctx, conn)
			if c == nil {
				_ = conn.Close()
				return
			}
			s.start(ctx, c, conn)
		})
	}
}

// quietMax is how long a client is silent, at most, before a drain takes it for idle: one that works, or has just come, has its next
// statement on the way. Five times as long may take who is about to log in.
const quietMax = time.Second

// Shutdown lets sessions end their transactions, and ends them when their clients are quiet; in the last tenth of the time that it has,
// also between two transactions of a busy client. When ctx ends it cuts off the rest. The listeners must have been closed.
func (s *Server) Shutdown(ctx context.Context) error {
	s.draining.Store(true)
	defer s.closeConsoles()
	s.Pools.Abandon(session.ErrShuttingDown()) // nobody could resume
	done := make(chan struct{})
	go func() {
		s.wg.Wait()
		close(done)
	}()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	end, timed := ctx.Deadline()
	begun, quiet := time.Now(), quietMax
	all := time.Until(end)
	last := end.Add(-max(all/10, min(all/2, time.Second))) // transactions must still be able to end
	if timed {
		quiet = min(quietMax, time.Until(end)/20)
	}
	for {
		now := time.Now()
		s.hasty.Store(timed && now.After(last))
		if since := now.Sub(begun); since > 5*quiet || since > quiet && s.unauthenticated.Load() == 0 || s.hasty.Load() {
			s.closeConsoles() // and logins
		}
		s.sessions.eachWoken(func(c *Session) {
			if since := c.Presence.SteadyFor(now); c.Presence.Seen.State() == session.Idle && (s.hasty.Load() || since >= quiet) {
				c.Presence.Rouse(c.Presence.Seen.Phase, session.ErrShuttingDown())
			}
		})
		select {
		case <-done:
			return nil
		case <-tick.C:
		case <-ctx.Done():
			var busy []*backend.Conn
			left := s.sessions.eachWoken(func(c *Session) { busy = append(busy, c.InUse.Interrupt()...) })
			backend.CancelAll(context.WithoutCancel(ctx), busy)
			select {
			case <-done:
			case <-time.After(session.FarewellTime):
				s.sessions.each(func(c *Session) { _ = c.Client.Conn().Close() })
				<-done
			}
			return fmt.Errorf("%d sessions did not end in time", left)
		}
	}
}
