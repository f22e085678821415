package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"shardproxy/internal/plot"
)

const (
	acrossBegin = "<!-- written by bench/harness -across: begin -->"
	acrossEnd   = "<!-- end -->"
)

// writeAcross puts the tables into figures.md in a folder.
func (a *across) writeTo(docs string) error {
	return plot.Replace(filepath.Join(docs, "figures.md"), acrossBegin, acrossEnd, a.tables())
}

// tables are what the page shows.
func (a *across) tables() string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	m := thisMachine()
	line("One client, %d accounts, all shards on one server (%d × %s): p50 in ms, and the CPU time of the proxy. "+
		"In brackets, without a proxy: the slowest shard by itself, and a client that asks all shards at once.\n", a.Accounts, m.CPUs, m.Model)
	var counts []int
	for _, r := range a.Reads {
		if !slices.Contains(counts, r.Shards) {
			counts = append(counts, r.Shards)
		}
	}
	line("| shards | %s |\n|---%s|", joined(counts, " | ", func(n int) string { return fmt.Sprint(n) }), strings.Repeat("|---", len(counts)))
	for _, one := range acrossReads {
		line("| %s | %s |", one.what, joined(counts, " | ", func(n int) string {
			r := a.Reads[slices.IndexFunc(a.Reads, func(r acrossRow) bool { return r.What == one.what && r.Shards == n })]
			cpu := fmt.Sprintf("%.0f µs", r.CPU)
			if r.Rows > 0 {
				cpu = fmt.Sprintf("%.3f µs a row", r.CPU/float64(r.Rows))
			}
			return fmt.Sprintf("%.2f (%.2f, %.2f), %s", r.P50, r.Slowest, r.Direct, cpu)
		}))
	}
	line("\nA transaction of one client, committed in one phase and in two, with every commit on disk:\n\n" +
		"| | p50 ms | a client that does it without a proxy | CPU µs |\n|---|---|---|---|")
	for _, w := range a.Writes {
		line("| %s, of %d | %.2f | %.2f | %.0f |", w.What, w.Shards, w.P50, w.Direct, w.CPU)
	}
	line("\nTPC-B (`pgbench -b tpcb-like`), whose accounts, branches, tellers and history are each on shards of their own:\n" +
		"\n| clients | | TPS | p50 ms | p99 ms | CPU µs | failed |\n|---|---|---|---|---|---|---|")
	for _, c := range a.TPCB {
		line("| %d | %s | %.0f | %.2f | %.2f | %s | %d |", c.Clients, c.Target, c.TPS, c.P50, c.P99, figure(c.CPU, "%.0f"), c.Failed)
	}
	return b.String()
}

func joined[T any](list []T, by string, text func(T) string) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = text(v)
	}
	return strings.Join(parts, by)
}
