// Command analytics runs TPC-H and queries over events on one PostgreSQL and on a cluster, and compares the answers and the CPU times:
//
//	go run ./bench/analytics -docs docs/reference
//
//	data set ─► COPY ─┬─► one PostgreSQL ──────────────────────┬─► each query: answer, CPU time ─► tables
//	                  └─► proxy ─► shards, for each placement ─┘
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/e2e/harness"
	"shardproxy/internal/plot"
)

const (
	figuresBegin = "<!-- written by bench/analytics: begin -->"
	figuresEnd   = "<!-- end -->"
)

// errAnswers ends a run that has measured everything, but not with right answers only.
var errAnswers = errors.New("queries have failed or were wrong")

// options are the flags.
type options struct {
	binary, docs, keep string
	workloads, queries []string // no queries: all
	scales             []float64
	shards, rounds     int
	timeout            time.Duration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "analytics:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string) (o options, err error) {
	flags := flag.NewFlagSet("analytics", flag.ContinueOnError)
	flags.StringVar(&o.binary, "binary", "", "the program shardproxy; without it, it is built")
	flags.StringVar(&o.docs, "docs", "", "folder of figures.md, which is written; the tables are always printed")
	flags.StringVar(&o.keep, "keep", "", "folder in which the loaded servers stay for later runs")
	workloads := flags.String("workloads", strings.Join(workloadNames(), ","), "workloads to run")
	queries := flags.String("queries", "", "queries to run, such as q3,funnel; without it, all")
	scales := flags.String("scale", "1", "scale of the data; with several, such as 0.1,1, the tables show how the times grow")
	flags.IntVar(&o.shards, "shards", 4, "shards of each cluster, each with a server of its own")
	flags.IntVar(&o.rounds, "rounds", 5, "most runs of a query; none begins after the earlier ones have taken "+repeatFor.String())
	flags.DurationVar(&o.timeout, "timeout", 2*time.Minute, "how long one run of a query may take")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.shards < 1 || o.rounds < 1 || o.timeout <= 0 {
		return o, fmt.Errorf("-shards %d, -rounds %d, -timeout %v: positive numbers are needed", o.shards, o.rounds, o.timeout)
	}
	for field := range strings.SplitSeq(*scales, ",") {
		scale, err := strconv.ParseFloat(field, 64)
		if err != nil || !(scale >= scaleMin) || math.IsInf(scale, 0) {
			return o, fmt.Errorf("-scale %s: numbers from %v are needed", *scales, scaleMin)
		}
		o.scales = append(o.scales, scale)
	}
	slices.Sort(o.scales)
	o.workloads = strings.Split(*workloads, ",")
	for _, name := range o.workloads {
		if !slices.Contains(workloadNames(), name) {
			return o, fmt.Errorf("-workloads: %q is none of %v", name, workloadNames())
		}
	}
	o.queries = strings.FieldsFunc(*queries, func(r rune) bool { return r == ',' })
	if o.keep != "" {
		o.keep, err = filepath.Abs(o.keep)
	}
	return o, err
}

func run(ctx context.Context, out io.Writer, args []string) error {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	sets, err := chooseDataSets(ctx, o)
	if err != nil {
		return err
	}
	if o.binary == "" {
		dir, err := harness.TempDir()
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if o.binary, err = harness.Build(ctx, dir); err != nil {
			return err
		}
	}
	var reports []*report
	for _, set := range sets {
		err := measureDataSet(ctx, o, set, func(r *report) {
			for _, earlier := range reports {
				if earlier.workload == r.workload {
					r.smaller = earlier
				}
			}
			reports = append(reports, r)
			fmt.Fprintln(out, r.queryTable())
		})
		if err != nil {
			return fmt.Errorf("%s at scale %v: %w", set.name, set.scale, err)
		}
	}
	summary := summaryTable(reports)
	if fmt.Fprint(out, summary); o.docs != "" {
		if err := plot.Replace(filepath.Join(o.docs, "figures.md"), figuresBegin, figuresEnd, summary); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(reports, func(r *report) bool { return len(r.right()) < len(r.results) }) {
		return errAnswers
	}
	return nil
}
