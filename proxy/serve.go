package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/clients"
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
			if !s.admit(ctx, conn) {
				_ = conn.Close()
			}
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
	s.Pools.Abandon(clients.ErrShuttingDown()) // nobody could resume
	done := make(chan struct{})
	go func() {
		s.wg.Wait()
		s.sessions.Wait()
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
		hasty := timed && now.After(last)
		if since := now.Sub(begun); since > 5*quiet || since > quiet && s.unauthenticated.Load() == 0 || hasty {
			s.closeConsoles() // and logins
		}
		s.sessions.Drain(now, quiet, hasty)
		select {
		case <-done:
			s.Entries.Sweep(ctx)
			return nil
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%d sessions did not end in time", s.sessions.CutOff(context.WithoutCancel(ctx), done))
		}
	}
}
