package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
)

// system is one side of the comparison. The first is one PostgreSQL, and the second is the cluster.
type system struct {
	name, dsn string
	placeSQL  string // see -peer-sql
	spent     func() (usage.Spent, error)
}

func processes(name, dsn string, pids ...int) system {
	return system{name: name, dsn: dsn, spent: func() (s usage.Spent, err error) {
		all, err := usage.ReadProcesses()
		for _, pid := range pids {
			s.Shards = append(s.Shards, all.Server(pid))
		}
		return s, err
	}}
}

func proxied(c *harness.Cluster) system {
	return system{name: "shardproxy", dsn: c.DSN(), spent: func() (usage.Spent, error) { return usage.SpentBy(c.Dev) }}
}

// eachTable runs a statement for each table of a workload.
func (s system) eachTable(ctx context.Context, w workload, statement func(table) (sql string, args []any)) error {
	conn, err := pgx.Connect(ctx, s.dsn)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, t := range w.tables {
		sql, args := statement(t)
		if _, err := conn.Exec(ctx, sql, args...); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

func (s system) prepare(ctx context.Context, o options, w workload) error {
	err := w.load(ctx, o, s.dsn)
	if err == nil && s.placeSQL != "" {
		err = s.eachTable(ctx, w, func(t table) (string, []any) {
			if t.key == "" {
				return s.placeSQL, []any{t.name, nil}
			}
			return s.placeSQL, []any{t.name, t.key}
		})
	}
	if err != nil {
		return err
	}
	return s.eachTable(ctx, w, func(t table) (string, []any) { return "VACUUM ANALYZE " + t.name, nil })
}

// cost has the CPU time of a system for one unit of work in each round, in µs.
type cost struct{ total, proxy []float64 }

func (c *cost) add(ctx context.Context, o options, w workload, s system) error {
	before, err := s.spent()
	if err != nil {
		return err
	}
	units, err := w.run(ctx, o, s.dsn, max(int(float64(w.units)*o.work), o.clients))
	if err != nil {
		return err
	}
	after, err := s.spent()
	if err != nil {
		return err
	}
	each := func(d time.Duration) float64 { return d.Seconds() * 1e6 / float64(units) }
	used := after.Since(before)
	c.total, c.proxy = append(c.total, each(used.Total())), append(c.proxy, each(used.Proxy))
	return nil
}

// measure loads, runs and checks a workload on each system, and drops its tables.
func measure(ctx context.Context, o options, w workload, systems []system) ([]cost, error) {
	costs := make([]cost, len(systems))
	steps := []func(int, system) error{func(_ int, s system) error { return s.prepare(ctx, o, w) }}
	for range o.rounds {
		steps = append(steps, func(i int, s system) error { return costs[i].add(ctx, o, w, s) })
	}
	if w.check != nil {
		steps = append(steps, func(_ int, s system) error { return w.check(ctx, o, s.dsn) })
	}
	steps = append(steps, func(_ int, s system) error {
		return s.eachTable(ctx, w, func(t table) (string, []any) { return "DROP TABLE " + t.name, nil })
	})
	for _, step := range steps {
		for i, s := range systems {
			if err := step(i, s); err != nil {
				return nil, fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return costs, nil
}

func median(list []float64) float64 { return slices.Sorted(slices.Values(list))[len(list)/2] }

func heading(systems []system) string {
	text := "| workload | for each | one PostgreSQL, µs | the proxy alone, µs |"
	for _, s := range systems[1:] {
		text += " " + s.name + " in all, × PostgreSQL |"
	}
	return text + "\n|" + strings.Repeat("---|", 3+len(systems)) + "\n"
}

// row has the medians, and the range of the ratios.
func row(w workload, costs []cost) string {
	text := fmt.Sprintf("| `%s` | %s | %.1f | %.1f |", w.name, w.unit, median(costs[0].total), median(costs[1].proxy))
	for _, c := range costs[1:] {
		ratios := make([]float64, len(c.total))
		for i := range ratios {
			ratios[i] = c.total[i] / costs[0].total[i]
		}
		text += fmt.Sprintf(" %.2f (%.2f to %.2f) |", median(ratios), slices.Min(ratios), slices.Max(ratios))
	}
	return text + "\n"
}
