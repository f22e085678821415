package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"shardproxy/bench/usage"
)

// repeatFor limits the repetitions of a query, so that a long one runs only once.
const repeatFor = time.Second

// result is one query on both sides.
type result struct {
	query          string
	rows           int
	plain, cluster cost
	peakBytes      int64 // of the proxy, from its start until the end of the query
	err            error // the query has failed, or its answer is wrong
}

// cost is what one run of a query has taken.
type cost struct {
	usage.Spent
	elapsed time.Duration
}

func (r result) ratio() float64 { return quotient(r.cluster.Total(), r.plain.Total()) }

func quotient(a, b time.Duration) float64 { return float64(a) / float64(b) }

// measureDataSet calls done for each workload. All of them share one plain PostgreSQL.
func measureDataSet(ctx context.Context, o options, set dataSet, done func(*report)) (err error) {
	plain, err := openPlain(ctx, o, set)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, plain.shutDown(ctx)) }()
	for _, w := range set.workloads {
		if err := measureWorkload(ctx, o, set, w, plain, done); err != nil {
			return err
		}
	}
	return nil
}

func measureWorkload(ctx context.Context, o options, set dataSet, w workload, plain *servers, done func(*report)) (err error) {
	cluster, err := openCluster(ctx, o, set, w)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.shutDown(ctx)) }()
	if err := errors.Join(plain.execute(ctx, w.indexes...), cluster.execute(ctx, w.indexes...)); err != nil {
		return err
	}
	report := &report{workload: w.name, scale: set.scale, shards: o.shards}
	defer done(report) // also the queries before an interrupt or a crash of the proxy
	for _, q := range set.queries {
		r := measureQuery(ctx, o, q, plain, cluster)
		if _, r.peakBytes, err = usage.Memory(cluster.proxyPID); err != nil || ctx.Err() != nil {
			return fmt.Errorf("%s: %w", q.name, cmp.Or(ctx.Err(), err))
		}
		fmt.Fprintf(os.Stderr, "%s %s: %s\n", w.name, q.name, r.verdict())
		report.results = append(report.results, r)
	}
	return nil
}

func measureQuery(ctx context.Context, o options, q query, plain, cluster *servers) result {
	r := result{query: q.name}
	var wanted, answers []answer
	if wanted, r.plain, r.err = repeat(ctx, o, q, plain); r.err != nil {
		r.err = fmt.Errorf("on one PostgreSQL: %w", r.err)
		return r
	}
	want := wanted[0]
	r.rows = len(want.rows)
	if answers, r.cluster, r.err = repeat(ctx, o, q, cluster); r.err != nil {
		return r
	}
	for _, got := range answers {
		if q.compare(got, want, want.rows) == nil {
			continue
		}
		ties, err := plain.ask(ctx, q.withTies())
		if err != nil {
			r.err = fmt.Errorf("with ties on one PostgreSQL: %w", err)
		} else if err := q.compare(got, want, ties.rows); err != nil {
			r.err = fmt.Errorf("WRONG: %w", err)
		}
	}
	return r
}

// repeat returns the answers of all runs, and the run with the median CPU time. Of two medians it takes the lower one, because the first run fills caches.
func repeat(ctx context.Context, o options, q query, s *servers) (answers []answer, median cost, err error) {
	var costs []cost
	for elapsed := time.Duration(0); len(costs) < o.rounds && elapsed < repeatFor; {
		a, c, err := runOnce(ctx, o.timeout, q, s)
		if err != nil {
			return nil, cost{}, err
		}
		answers, costs, elapsed = append(answers, a), append(costs, c), elapsed+c.elapsed
	}
	slices.SortFunc(costs, func(a, b cost) int { return cmp.Compare(a.Total(), b.Total()) })
	return answers, costs[(len(costs)-1)/2], nil
}

func runOnce(ctx context.Context, timeout time.Duration, q query, s *servers) (answer, cost, error) {
	if err := s.connect(ctx); err != nil {
		return answer{}, cost{}, err
	}
	before, err := s.spent()
	if err != nil {
		return answer{}, cost{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	begin := time.Now()
	a, err := s.ask(ctx, q.sql)
	elapsed := time.Since(begin)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %v", timeout)
	}
	if err != nil {
		return answer{}, cost{}, err
	}
	after, err := s.spent()
	if err != nil {
		return answer{}, cost{}, err
	}
	return a, cost{after.Since(before), elapsed}, nil
}
