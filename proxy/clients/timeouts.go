package clients

import (
	"context"
	"sync"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// cancelsAtOnce bounds the connections that EnforceTimeouts opens at the same time.
const cancelsAtOnce = 64

// EnforceTimeouts ends the sessions that were idle for too long, and cancels the statements that take too long.
func (s *Registry) EnforceTimeouts(ctx context.Context, live *cluster.Live, now time.Time) {
	late := s.overdue(live, now)
	ctx, stop := context.WithTimeout(ctx, farewellTime)
	defer stop()
	var wg sync.WaitGroup
	turn := make(chan struct{}, cancelsAtOnce)
	for _, c := range late {
		turn <- struct{}{}
		wg.Go(func() {
			if c.canceledFor(&c.overdue) && c.state() == active {
				c.cancel(ctx)
			}
			<-turn
		})
	}
	wg.Wait()
}

// overdue wakes the clients that have said nothing for too long, and gives the sessions whose statements take too long.
func (s *Registry) overdue(live *cluster.Live, now time.Time) (late []*Client) {
	paused := s.cluster.Pools.AnyPaused()
	tooLong := func(r *resting) bool {
		most := live.TimeoutsOf(r.User.Name).IdleClient
		return most > 0 && now.Sub(r.since) >= most
	}
	s.eachOf(tooLong, func(c *Client) {
		since, most := c.steadyFor(now), live.TimeoutsOf(c.User.Name)
		state := c.seen.state()
		over := func(most time.Duration) bool { return most > 0 && since >= most }
		switch {
		case c.seen.phase&roused != 0:
		case state == active && paused: // the statement may only be waiting for the end of the pause
			c.seen.since = now
		case state == active && over(most.Query):
			c.overdue.Store(c.seen.round + 1)
			c.seen.since = now // cancel again later, if this cancel has no effect
			s.cluster.Stats.Refused(cluster.LimitQuery)
			late = append(late, c)
		case state == inTransaction && over(most.IdleTransaction):
			s.cluster.Stats.Refused(cluster.LimitIdleTransaction)
			c.rouse(c.seen.phase, wire.Fatalf(wire.CodeIdleInTransaction, "terminating connection due to idle-in-transaction timeout"))
		case state == idle && over(most.IdleClient):
			s.cluster.Stats.Refused(cluster.LimitIdleClient)
			c.rouse(c.seen.phase, wire.Fatalf(wire.CodeIdleSession, "terminating connection due to idle-session timeout"))
		}
	})
	return late
}
