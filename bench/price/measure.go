package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"shardproxy/bench/testbed"
)

// warmUpsPerShard is enough for one client to use the new connection of nearly each shard, in each role.
const warmUpsPerShard = 4

// sweepTime is how long a round that deletes rows goes on, so that the sweep of their entries counts.
const sweepTime = 2500 * time.Millisecond

// side is one PostgreSQL or a cluster, with its clients and its figures.
type side struct {
	*testbed.System
	name         string
	clients      []client
	cost, synced map[string]cost // by the name of the transaction; without and with fsync
	trips        map[string][]int
}

// cost has the CPU time for one transaction in each round, in µs. The total includes the proxy.
type cost struct{ total, proxy []float64 }

func newSide(system *testbed.System, name string) *side {
	return &side{System: system, name: name, cost: map[string]cost{}, synced: map[string]cost{}, trips: map[string][]int{}}
}

// measure fills in the figures of all sides. The sides take turns in each step, so that other load on the machine hits all alike.
func measure(ctx context.Context, o options, sides []*side) (err error) {
	step := func(do func(*side) error) {
		for _, s := range sides {
			if err != nil {
				return
			}
			if err = do(s); err != nil {
				err = fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	rounds := func(into func(*side) map[string]cost) {
		for _, t := range o.transactions {
			step(func(s *side) error { return s.work(ctx, o, t) }) // warms up
			for range o.rounds {
				step(func(s *side) error { return s.addRound(ctx, o, t, into(s)) })
			}
			step(func(s *side) error {
				fmt.Fprintf(os.Stderr, "%s on %s: %.0f µs\n", t.name, s.name, into(s)[t.name].total)
				return nil
			})
		}
	}
	setFsync := func(value string) {
		step(func(s *side) error { return s.Set(ctx, value, "fsync", "synchronous_commit", "full_page_writes") })
	}
	step(func(s *side) error { return s.load(ctx, o) })
	rounds(func(s *side) map[string]cost { return s.cost })
	if o.fsync {
		setFsync("on")
		rounds(func(s *side) map[string]cost { return s.synced })
		setFsync("off")
	}
	step(func(s *side) error { return s.countTrips(ctx, o) })
	return err
}

// connect adds a client. It draws the same values as its counterparts on the other sides.
func (s *side) connect(ctx context.Context, o options) error {
	conn, err := pgconn.Connect(ctx, s.DSN)
	if err == nil {
		s.clients = append(s.clients, client{conn, rand.New(rand.NewPCG(1, uint64(len(s.clients)))), o.users})
	}
	return err
}

func (s *side) stop(ctx context.Context) error {
	for _, c := range s.clients {
		c.conn.Close(ctx)
	}
	return s.Stop()
}

func (s *side) load(ctx context.Context, o options) error {
	for range o.clients {
		if err := s.connect(ctx, o); err != nil {
			return err
		}
	}
	for _, sql := range setUp(o.users) {
		if _, err := s.clients[0].conn.Exec(ctx, sql).ReadAll(); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return s.Vacuum(ctx)
}

// work runs one round. The clients share its transactions.
func (s *side) work(ctx context.Context, o options, t transaction) error {
	group, ctx := errgroup.WithContext(ctx)
	for i, c := range s.clients {
		group.Go(func() error { return c.run(ctx, t, (o.count+i)/len(s.clients)) })
	}
	if err := group.Wait(); err != nil || !slices.ContainsFunc(t.statements, func(sql string) bool { return strings.HasPrefix(sql, "DELETE") }) {
		return err
	}
	time.Sleep(sweepTime)
	return nil
}

func (s *side) addRound(ctx context.Context, o options, t transaction, costs map[string]cost) error {
	used, err := s.CPU(func() error { return s.work(ctx, o, t) })
	c, each := costs[t.name], 1e6/float64(o.count)
	costs[t.name] = cost{append(c.total, used.Total().Seconds()*each), append(c.proxy, used.Proxy.Seconds()*each)}
	return err
}

// countTrips comes last, because the relay stays in front of the servers.
func (s *side) countTrips(ctx context.Context, o options) error {
	relay, err := s.InsertRelay(ctx)
	if err != nil {
		return err
	}
	if err := s.connect(ctx, o); err != nil {
		return err
	}
	c := s.clients[len(s.clients)-1]
	for _, t := range o.transactions {
		if err := c.run(ctx, t, warmUpsPerShard*s.Shards()); err != nil {
			return err
		}
		for range o.trips {
			n, err := relay.Trips(func() error { return c.run(ctx, t, 1) })
			if err != nil {
				return err
			}
			s.trips[t.name] = append(s.trips[t.name], n)
		}
	}
	return nil
}
