package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/e2e/flat"
	"shardproxy/internal/plot"
)

func gainTable(all []result) string {
	var b strings.Builder
	b.WriteString("| application | shards | users | requests | one PostgreSQL, µs a request | gain | all servers | the proxy | trips; one PostgreSQL |" +
		" gain by statements |\n|---|---|---|---|---|---|---|---|---|---|\n")
	for _, r := range all {
		fmt.Fprintf(&b, "| %s | %d | %d | %d | %d | **%.1f** | %.1f × | %.1f × | %.1f; %.1f | %.1f |\n",
			r.application, r.shards, r.users, r.plain.requests, r.plain.Total().Microseconds()/int64(r.plain.requests), r.gain(),
			r.multiple(r.cluster.Total()-r.cluster.Proxy), r.multiple(r.cluster.Proxy), r.cluster.trips, r.plain.trips, r.before.gain())
	}
	return b.String()
}

// adviceTable has the measured gains beside the predicted ones.
func adviceTable(all []result) string {
	var b strings.Builder
	b.WriteString("| application | shards | gain before | predicted | steps | gain after the advice | predicted |\n|---|---|---|---|---|---|---|\n")
	for _, r := range all {
		fmt.Fprintf(&b, "| %s | %d | %.1f | %.1f | %d | **%.1f** | %.1f |\n",
			r.application, r.shards, r.before.gain(), r.before.predicted, r.steps, r.after.gain(), r.after.predicted)
	}
	return b.String()
}

// draw shows the gain over the number of shards. sizes are in ascending order.
func draw(all []result, sizes []int) plot.Plot {
	p := plot.Plot{Title: "Gain: CPU time of one PostgreSQL, divided by that of the busiest shard", X: "shards", LegendPixels: 130}
	for _, n := range append([]int{1}, sizes...) {
		p.XTicks = append(p.XTicks, plot.Tick{At: float64(n), Name: strconv.Itoa(n)})
	}
	most := sizes[len(sizes)-1]
	for n := 1; n < 2*most; n *= 2 {
		p.YTicks = append(p.YTicks, plot.Tick{At: float64(n), Name: strconv.Itoa(n)})
	}
	for results := range slices.Chunk(all, len(sizes)) {
		line := plot.Line{Name: results[0].application}
		for _, r := range results {
			line.Points = append(line.Points, plot.Point{X: float64(r.shards), Y: r.gain()})
		}
		p.Lines = append(p.Lines, line)
	}
	p.Lines = append(p.Lines, plot.Line{Name: "ideal", Dashed: true, Points: []plot.Point{{X: 1, Y: 1}, {X: float64(most), Y: float64(most)}}})
	return p
}

// printProgress prints a result's summary to standard error, and its most frequent statements to out.
func (r *result) printProgress(out io.Writer, top int, took time.Duration) {
	title := fmt.Sprintf("%s on %d shards", r.application, r.shards)
	tell := func(title string, one *round) {
		fmt.Fprintf(os.Stderr, "%s: gain by statements %.1f (%d on one PostgreSQL, %d on all shards, %d on the busiest), measured in %v\n",
			title, one.gain(), one.plain.statements, one.total(), one.busiest().statements, took.Round(time.Second))
		printTop(out, title, one, r.requests, top)
	}
	if tell(title, &r.before); r.after != nil {
		tell(title+" after the advice", r.after)
		return
	}
	fmt.Fprintf(os.Stderr, "%s: gain %.1f. CPU ms of each shard:", title, r.gain())
	for _, d := range r.cluster.Shards {
		fmt.Fprint(os.Stderr, " ", d.Milliseconds())
	}
	fmt.Fprintln(os.Stderr)
}

// printTop prints the statements that the busiest shard has executed most often.
func printTop(out io.Writer, title string, r *round, requests, top int) {
	if top == 0 {
		return
	}
	fmt.Fprintf(out, "%s. Statements of one PostgreSQL: %d; of each shard:", title, r.plain.statements)
	for _, l := range r.cluster {
		fmt.Fprint(out, " ", l.statements)
	}
	fmt.Fprint(out, "\n\n| calls on the busiest shard | per request | on all shards | on one PostgreSQL | statement |\n|---|---|---|---|---|\n")
	calls := r.busiest().byText
	texts := slices.SortedFunc(maps.Keys(calls), func(a, b string) int { return cmp.Or(calls[b]-calls[a], cmp.Compare(a, b)) })
	for _, text := range texts[:min(top, len(texts))] {
		everywhere := 0
		for _, l := range r.cluster {
			everywhere += l.byText[text]
		}
		fmt.Fprintf(out, "| %d | %.3f | %d | %d | %s |\n", calls[text], float64(calls[text])/float64(requests), everywhere, r.plain.byText[text], shorten(text))
	}
	fmt.Fprintln(out)
}

// shorten leaves out the middle of a long statement, which is mostly its list of columns.
func shorten(text string) string {
	const head, tail = 100, 400
	if letters := []rune(text); len(letters) > head+tail {
		return string(letters[:head]) + " … " + string(letters[len(letters)-tail:])
	}
	return text
}

// flatTable has a column for each size.
func flatTable(all [][]flat.Cost, sizes []int) string {
	var b strings.Builder
	b.WriteString("| shards reached; statements there")
	for _, n := range sizes {
		fmt.Fprintf(&b, " | of %d shards", n)
	}
	b.WriteString(" |\n|---" + strings.Repeat("|---", len(sizes)) + "|\n")
	for i, c := range flat.Cases() {
		b.WriteString("| " + c.Name)
		for _, costs := range all {
			fmt.Fprintf(&b, " | %d; %d", costs[i].Reached, len(costs[i].Executed))
		}
		b.WriteString(" |\n")
	}
	return b.String()
}

// printExecuted prints the first statements of each case, with the index of their shard.
func printExecuted(out io.Writer, costs []flat.Cost, top int) {
	if top == 0 {
		return
	}
	for _, c := range costs {
		fmt.Fprintln(out, c.Name)
		for _, s := range c.Executed[:min(top, len(c.Executed))] {
			fmt.Fprintf(out, "%5d %s\n", s.Shard, shorten(s.Text))
		}
	}
	fmt.Fprintln(out)
}
