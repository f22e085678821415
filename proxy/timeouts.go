package proxy

import (
	"cmp"
	"context"
	"sync"
	"time"

	"shardproxy/wire"
)

// Timeouts end what takes too long. 0 is none; those of a user come before those of all.
type Timeouts struct {
	Query           time.Duration // of a statement, from its message to its answer
	IdleTransaction time.Duration // of a client's silence within a transaction
	IdleClient      time.Duration // and outside of one
}

func (l *Live) timeoutsOf(name string) Timeouts {
	all := l.Timeouts
	if u := l.Users[name]; u != nil {
		all.Query = cmp.Or(u.Timeouts.Query, all.Query)
		all.IdleTransaction = cmp.Or(u.Timeouts.IdleTransaction, all.IdleTransaction)
		all.IdleClient = cmp.Or(u.Timeouts.IdleClient, all.IdleClient)
	}
	return all
}

// timed says that anybody has a timeout.
func (l *Live) timed() bool {
	for _, u := range l.Users {
		if u.Timeouts != (Timeouts{}) {
			return true
		}
	}
	return l.Timeouts != Timeouts{}
}

// timeoutsEvery is how exactly timeouts are kept. Sessions need no clock of their own that way.
const timeoutsEvery = 100 * time.Millisecond

// watchTimeouts keeps the timeouts until ctx ends.
func (s *Server) watchTimeouts(ctx context.Context) {
	tick := time.NewTicker(timeoutsEvery)
	defer tick.Stop()
	var of *Live
	var due <-chan time.Time // nil while nobody has a timeout
	for s.sessions.Await(ctx) {
		if live := s.Live(); live != of {
			of, due = live, nil
			if live.timed() {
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
func (s *Server) overdue(live *Live, now time.Time) (late []*Session) {
	paused := s.pools.AnyPaused()
	s.sessions.each(func(c *Session) {
		since, most := c.presence.steadyFor(now), live.timeoutsOf(c.user.Name)
		state := c.presence.seen.state()
		over := func(most time.Duration) bool { return most > 0 && since >= most }
		switch {
		case c.presence.seen.phase&roused != 0:
		case state == active && paused: // it may wait for the end of that
			c.presence.seen.since = now
		case state == active && over(most.Query):
			c.presence.overdue.Store(c.presence.seen.round + 1)
			c.presence.seen.since = now // once more if that does not help
			s.stats.refused(limitQuery)
			late = append(late, c)
		case state == inTransaction && over(most.IdleTransaction):
			s.stats.refused(limitIdleTransaction)
			c.presence.rouse(c.presence.seen.phase, wire.Fatalf(wire.CodeIdleInTransaction, "terminating connection due to idle-in-transaction timeout"))
		case state == idle && over(most.IdleClient):
			s.stats.refused(limitIdleClient)
			c.presence.rouse(c.presence.seen.phase, wire.Fatalf(wire.CodeIdleSession, "terminating connection due to idle-session timeout"))
		}
	})
	return late
}

func cancelOverdue(ctx context.Context, late []*Session) {
	ctx, stop := context.WithTimeout(ctx, farewellTime)
	defer stop()
	var wg sync.WaitGroup
	turn := make(chan struct{}, fanOut)
	for _, c := range late {
		turn <- struct{}{}
		wg.Go(func() {
			if c.presence.canceledFor(&c.presence.overdue) && c.presence.state() == active {
				c.inUse.Cancel(ctx)
			}
			<-turn
		})
	}
	wg.Wait()
}
