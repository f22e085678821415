package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// report is one workload at one scale.
type report struct {
	workload string
	scale    float64
	shards   int
	results  []result
	smaller  *report // the same workload and queries at the next smaller scale; nil if there is none
}

// figure is a number that belongs to a query.
type figure struct {
	query string
	value float64
}

// right returns the results with right answers. Only these count in means and sums.
func (r *report) right() []result {
	return slices.DeleteFunc(slices.Clone(r.results), func(q result) bool { return q.err != nil })
}

// atSmallerScale returns the result of a query at the smaller scale, if its answer was right there.
func (r *report) atSmallerScale(query string) (result, bool) {
	if r.smaller != nil {
		for _, q := range r.smaller.right() {
			if q.query == query {
				return q, true
			}
		}
	}
	return result{}, false
}

func (r result) verdict() string {
	if r.err != nil {
		return r.err.Error()
	}
	return fmt.Sprintf("%.2f × the CPU time of one PostgreSQL", r.ratio())
}

func (c cost) busiestShard() time.Duration { return slices.Max(c.Shards) }

// queryTable has a row for each query, and below them the errors.
func (r *report) queryTable() string {
	head := []string{
		"query", "rows", "CPU ms: one PostgreSQL", "cluster", "proxy", "busiest shard", "ratio", "elapsed ms: one PostgreSQL", "cluster", "peak MB so far",
	}
	if r.smaller != nil {
		head = append(head, fmt.Sprintf("growth from scale %v: CPU of one PostgreSQL", r.smaller.scale), "CPU of the cluster", "elapsed")
	}
	ms := func(d time.Duration) string { return fmt.Sprintf("%.1f", d.Seconds()*1000) }
	var rows [][]string
	var failures strings.Builder
	for _, q := range r.results {
		cells := []string{q.query, fmt.Sprint(q.rows), ms(q.plain.Total()), "–", "–", "–", "–", ms(q.plain.elapsed), "–", fmt.Sprint(q.peakBytes >> 20)}
		if q.err != nil {
			fmt.Fprintf(&failures, "- %s: %v\n", q.query, q.err)
		} else {
			copy(cells[3:], []string{
				ms(q.cluster.Total()), ms(q.cluster.Proxy), ms(q.cluster.busiestShard()), fmt.Sprintf("%.2f", q.ratio()),
				ms(q.plain.elapsed), ms(q.cluster.elapsed),
			})
		}
		if small, ok := r.atSmallerScale(q.query); ok && q.err == nil {
			growth := func(large, small time.Duration) string { return fmt.Sprintf("%.1f", quotient(large, small)) }
			cells = append(cells, growth(q.plain.Total(), small.plain.Total()), growth(q.cluster.Total(), small.cluster.Total()),
				growth(q.cluster.elapsed, small.cluster.elapsed))
		}
		rows = append(rows, cells)
	}
	return fmt.Sprintf("%s at scale %v on %d shards\n\n%s\n%s", r.workload, r.scale, r.shards, markdown(head, rows), &failures)
}

// summaryTable has a row for each report.
func summaryTable(reports []*report) string {
	head := []string{
		"workload", "scale", "shards", "right answers", "CPU s: one PostgreSQL", "cluster", "proxy", "busiest shard",
		"ratio: mean", "worst", "peak memory of the proxy",
	}
	if slices.ContainsFunc(reports, func(r *report) bool { return r.smaller != nil }) {
		head = append(head, "growth: mean", "worst")
	}
	var rows [][]string
	for _, r := range reports {
		var plain, cluster, proxy, busiest time.Duration
		var ratios, growths []figure
		for _, q := range r.right() {
			plain, cluster, proxy, busiest = plain+q.plain.Total(), cluster+q.cluster.Total(), proxy+q.cluster.Proxy, busiest+q.cluster.busiestShard()
			ratios = append(ratios, figure{q.query, q.ratio()})
			if small, ok := r.atSmallerScale(q.query); ok {
				growths = append(growths, figure{q.query, quotient(q.cluster.Total(), small.cluster.Total())})
			}
		}
		cells := []string{r.workload, fmt.Sprint(r.scale), fmt.Sprint(r.shards), fmt.Sprintf("%d of %d", len(ratios), len(r.results))}
		for _, d := range []time.Duration{plain, cluster, proxy, busiest} {
			cells = append(cells, fmt.Sprintf("%.1f", d.Seconds()))
		}
		var peakBytes int64
		for _, q := range r.results {
			peakBytes = max(peakBytes, q.peakBytes)
		}
		peak := fmt.Sprintf("%d MB", peakBytes>>20)
		rows = append(rows, append(cells, geometricMean(ratios), worst(ratios), peak, geometricMean(growths), worst(growths))[:len(head)])
	}
	return markdown(head, rows)
}

func geometricMean(figures []figure) string {
	if len(figures) == 0 {
		return "–"
	}
	var sum float64
	for _, f := range figures {
		sum += math.Log(f.value)
	}
	return fmt.Sprintf("**%.2f**", math.Exp(sum/float64(len(figures))))
}

func worst(figures []figure) string {
	if len(figures) == 0 {
		return "–"
	}
	f := slices.MaxFunc(figures, func(a, b figure) int { return cmp.Compare(a.value, b.value) })
	return fmt.Sprintf("%.1f (%s)", f.value, f.query)
}

// markdown fills short rows with dashes.
func markdown(head []string, rows [][]string) string {
	var b strings.Builder
	b.WriteString("| " + strings.Join(head, " | ") + " |\n" + strings.Repeat("|---", len(head)) + "|\n")
	for _, cells := range rows {
		b.WriteString("| " + strings.Join(cells, " | ") + " |" + strings.Repeat(" – |", len(head)-len(cells)) + "\n")
	}
	return b.String()
}
