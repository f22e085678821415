package proxy

import (
	"context"
	"sync"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// timeoutsEvery is how exactly timeouts are kept. Sessions need no clock of their own that way.
const timeoutsEvery = 100 * time.Millisecond

// watchTimeouts keeps the timeouts until ctx ends.
func (s *Server) watchTimeouts(ctx context.Context) {
	tick := time.NewTicker(timeoutsEvery)
	defer tick.Stop()
	var of *cluster.Live
	var due <-chan time.Time // nil while nobody has a timeout
	for s.sessions.Await(ctx) {
		if live := s.Live(); live != of {
			of, due = live, nil
			if live.Timed() {
				due = tick.C
			}
		}
		select {
		case <-ctx.Done():
		case <-s.reloaded:
		case now := <-due:
			cancelOverdue(ctx, s.overdue(of, now))
		}
	}
}

// overdue wakes the clients that have said nothing for too long, and gives the sessions whose statements take too long.
func (s *Server) overdue(live *cluster.Live, now time.Time) (late []*Session) {
	paused := s.Pools.AnyPaused()
	tooLong := func(r *resting) bool {
		most := live.TimeoutsOf(r.User.Name).IdleClient
		return most > 0 && now.Sub(r.since) >= most
	}
	s.sessions.eachOf(tooLong, func(c *Session) {
		since, most := c.Presence.SteadyFor(now), live.TimeoutsOf(c.User.Name)
		state := c.Presence.Seen.State()
		over := func(most time.Duration) bool { return most > 0 && since >= most }
		switch {
		case c.Presence.Seen.Phase&session.Roused != 0:
		case state == session.Active && paused: // it may wait for the end of that
			c.Presence.Seen.Since = now
		case state == session.Active && over(most.Query):
			c.Presence.Overdue.Store(c.Presence.Seen.Round + 1)
			c.Presence.Seen.Since = now // once more if that does not help
			s.Stats.Refused(cluster.LimitQuery)
			late = append(late, c)
		case state == session.InTransaction && over(most.IdleTransaction):
			s.Stats.Refused(cluster.LimitIdleTransaction)
			c.Presence.Rouse(c.Presence.Seen.Phase, wire.Fatalf(wire.CodeIdleInTransaction, "terminating connection due to idle-in-transaction timeout"))
		case state == session.Idle && over(most.IdleClient):
			s.Stats.Refused(cluster.LimitIdleClient)
			c.Presence.Rouse(c.Presence.Seen.Phase, wire.Fatalf(wire.CodeIdleSession, "terminating connection due to idle-session timeout"))
		}
	})
	return late
}

func cancelOverdue(ctx context.Context, late []*Session) {
	ctx, stop := context.WithTimeout(ctx, session.FarewellTime)
	defer stop()
	var wg sync.WaitGroup
	turn := make(chan struct{}, session.FanOut)
	for _, c := range late {
		turn <- struct{}{}
		wg.Go(func() {
			if c.Presence.CanceledFor(&c.Presence.Overdue) && c.Presence.State() == session.Active {
				c.InUse.Cancel(ctx)
			}
			<-turn
		})
	}
	wg.Wait()
}
