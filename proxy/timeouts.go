package proxy

import (
	"context"
	"time"

	"shardproxy/proxy/cluster"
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
			s.sessions.EnforceTimeouts(ctx, of, now)
		}
	}
}
