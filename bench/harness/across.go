package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shardproxy/topology"
)

// across are the figures of statements and transactions that need several shards. The server syncs its commits to disk.
type across struct {
	Accounts int         `json:"accounts"`
	Reads    []acrossRow `json:"reads"`
	Writes   []acrossRow `json:"writes"`
	TPCB     []*cell     `json:"tpcb"` // medians
}

// acrossRow is one statement or transaction, repeated by one client.
type acrossRow struct {
	What    string  `json:"what"`
	Shards  int     `json:"shards"`
	P50     float64 `json:"p50_ms"`
	Slowest float64 `json:"slowest_shard_ms"` // the median of the slowest shard by itself, without a proxy
	Direct  float64 `json:"direct_ms"`        // the median of a client that asks all shards itself
	CPU     float64 `json:"cpu_us"`           // of the proxy process
	Rows    int     `json:"rows"`
}

// acrossReads are run over each number of shards.
var acrossReads = []struct {
	what, sql string
	all       bool // it gives all accounts
}{
	{"100 rows", "SELECT aid, abalance FROM pgbench_accounts WHERE aid <= 100", false},
	{"100 rows in order", "SELECT aid, abalance FROM pgbench_accounts WHERE aid <= 100 ORDER BY aid", false},
	{"the first 10 rows", "SELECT aid, abalance FROM pgbench_accounts ORDER BY aid LIMIT 10", false},
	{"count and sum", "SELECT count(*), sum(abalance) FROM pgbench_accounts WHERE aid <= 100", false},
	{"all rows", "SELECT aid, abalance FROM pgbench_accounts", true},
	{"all rows in order", "SELECT aid, abalance FROM pgbench_accounts ORDER BY aid", true},
}

// repeat runs a transaction for the window, and gives the median of its latencies in ms, and the CPU time of each in µs.
func repeat(ctx context.Context, t *target, window time.Duration, queries ...string) (p50, cpu float64, err error) {
	c, err := t.at.connect(ctx, nil, 256<<10)
	if err != nil {
		return 0, 0, err
	}
	defer c.Close()
	once := func() error {
		for _, sql := range queries {
			if _, err := c.query(ctx, sql); err != nil {
				return fmt.Errorf("%s: %s: %w", t.name, sql, err)
			}
		}
		return nil
	}
	for range 3 { // plans and pools
		if err := once(); err != nil {
			return 0, 0, err
		}
	}
	before, err := t.cpu()
	if err != nil {
		return 0, 0, err
	}
	times := 0
	if p50, err = medianTime(window, func() error { times++; return once() }); err != nil {
		return 0, 0, err
	}
	after, err := t.cpu()
	return p50, float64((after - before).Microseconds()) / float64(times), err
}

// shardsOf is the kind of target that is shardproxy over n shards.
func shardsOf(n int) kind {
	return kind{name: fmt.Sprintf("shardproxy%d", n), shards: n, command: shardproxyCommand(n)}
}

// measureAcross takes all figures.
func measureAcross(ctx context.Context, e *environment, opts *options) (*across, error) {
	a := &across{Accounts: opts.scale * accountsPerScale}
	for _, n := range append([]int{1}, opts.across...) {
		t, err := e.start(ctx, shardsOf(n))
		if err != nil {
			return nil, err
		}
		err = a.reads(ctx, e, t, opts.window)
		if err == nil && n == max(opts.across[0], 2) {
			err = a.writes(ctx, e, t, opts.window)
		}
		t.stop()
		if err != nil {
			return nil, err
		}
	}
	return a, a.tpcb(ctx, e, opts)
}

// reads runs each statement through a target, and by itself on each of its shards.
func (a *across) reads(ctx context.Context, e *environment, t *target, window time.Duration) error {
	for _, one := range acrossReads {
		progress("%d shards: %s", t.shards, one.what)
		row := acrossRow{What: one.what, Shards: t.shards}
		if one.all {
			row.Rows = a.Accounts
		}
		var err error
		if row.P50, row.CPU, err = repeat(ctx, t, window, one.sql); err != nil {
			return err
		}
		for i := range t.shards {
			alone := &target{kind: kinds[0], at: e.shard(i, t.shards)}
			p50, _, err := repeat(ctx, alone, window/time.Duration(t.shards), one.sql)
			if err != nil {
				return err
			}
			row.Slowest = max(row.Slowest, p50)
		}
		if row.Direct, err = repeatDirect(ctx, e, t.shards, window, slices.Repeat(step{one.sql}, t.shards)); err != nil {
			return err
		}
		a.Reads = append(a.Reads, row)
	}
	return nil
}

// writes runs a transaction of two updates, of accounts of one shard and of two.
func (a *across) writes(ctx context.Context, e *environment, t *target, window time.Duration) error {
	owner := func(aid int64) topology.ShardID {
		h := topology.HashInt(aid)
		ranges := topology.EqualRanges(t.shards)
		i := slices.IndexFunc(ranges, func(r topology.KeyRange) bool { return r.Start <= h && h <= r.End-1 })
		return ranges[i].Shard
	}
	same, other := int64(2), int64(2)
	for owner(same) != owner(1) {
		same++
	}
	for owner(other) == owner(1) {
		other++
	}
	for _, one := range []struct {
		what   string
		second int64
	}{{"two updates on one shard", same}, {"two updates on two shards", other}} {
		progress("%d shards: %s", t.shards, one.what)
		update := "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = %d"
		row := acrossRow{What: one.what, Shards: t.shards}
		var err error
		if row.P50, row.CPU, err = repeat(ctx, t, window, "BEGIN", fmt.Sprintf(update, 1), fmt.Sprintf(update, one.second), "COMMIT"); err != nil {
			return err
		}
		first, second := owner(1), owner(one.second)
		on := func(shard topology.ShardID, sql string) step { return append(make(step, shard), sql) }
		steps := []step{on(first, "BEGIN; "+fmt.Sprintf(update, 1)), on(first, fmt.Sprintf(update, one.second)), on(first, "COMMIT")}
		if second != first { // without a record of the decision
			steps[1] = on(second, "BEGIN; "+fmt.Sprintf(update, one.second))
			steps = append(slices.Insert(steps, 2, on(second, "PREPARE TRANSACTION 'bench'")), on(second, "COMMIT PREPARED 'bench'"))
		}
		if row.Direct, err = repeatDirect(ctx, e, t.shards, window, steps...); err != nil {
			return err
		}
		a.Writes = append(a.Writes, row)
	}
	return nil
}

// tpcb runs pgbench's own transactions through all targets.
func (a *across) tpcb(ctx context.Context, e *environment, opts *options) error {
	targets, err := startAll(ctx, e, opts.targets)
	defer stopAll(targets)
	if err != nil {
		return err
	}
	a.TPCB, err = takeTurns(ctx, e, opts, targets, "TPC-B", load{Mode: "simple", Builtin: "tpcb-like"})
	return err
}

// takeTurns runs a load through all targets in turns, by each number of clients, and gives the medians.
func takeTurns(ctx context.Context, e *environment, opts *options, targets []*target, what string, l load) ([]*cell, error) {
	bench := &pgbench{binary: opts.pgbench, dir: e.dir, accounts: opts.scale * accountsPerScale, window: opts.window}
	r := newReport(opts)
	r.targets = nil
	for _, t := range targets {
		r.targets = append(r.targets, t.name)
	}
	for round := range opts.rounds {
		for _, l.Clients = range opts.clients {
			for i := range targets {
				t := targets[(i+round)%len(targets)]
				progress("round %d of %d: %s, %d clients, %s", round+1, opts.rounds, what, l.Clients, t.name)
				s, err := runQuietly(ctx, bench, t, l, opts.patience)
				if err != nil {
					return nil, fmt.Errorf("%s, %s, %d clients: %w", what, t.name, l.Clients, err)
				}
				r.addSample(t.name, l, s)
			}
		}
	}
	r.finish()
	return r.Reads, nil
}
