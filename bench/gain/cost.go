package main

import (
	"context"
	"slices"
	"time"

	"shardproxy/bench/testbed"
	"shardproxy/bench/usage"
)

// tripUsers make one request each, in turn, for the count of round trips.
const tripUsers = 128

// cost is what everyday requests cost a warm system.
type cost struct {
	usage.Spent
	requests int     // for which the time was spent
	trips    float64 // in a row, the mean of a request
}

// measure follows the count of statements, which is the first of the rounds that warm up. As many rounds are then measured.
func (c *cost) measure(ctx context.Context, o options, s *testbed.System, relay *testbed.Relay, mix []request, users []user) (err error) {
	if err := s.Set(ctx, "none", "log_statement"); err != nil {
		return err
	}
	if err := everyday(mix, (o.rounds-1)*o.requests).run(ctx, users); err != nil {
		return err
	}
	c.requests = o.rounds * o.requests * len(users)
	if c.Spent, err = s.CPU(func() error { return everyday(mix, o.rounds*o.requests).run(ctx, users) }); err != nil {
		return err
	}
	single, some := everyday(mix, 1), users[:min(len(users), tripUsers)]
	single.inTurn = true
	trips, err := relay.Trips(func() error { return single.run(ctx, some) })
	c.trips = float64(trips) / float64(len(some))
	return err
}

// multiple returns a CPU time of the cluster as a multiple of one PostgreSQL's.
func (r *result) multiple(d time.Duration) float64 { return d.Seconds() / r.plain.Total().Seconds() }

// gain returns the CPU time of one PostgreSQL, divided by that of the busiest shard.
func (r *result) gain() float64 { return 1 / r.multiple(slices.Max(r.cluster.Shards)) }
