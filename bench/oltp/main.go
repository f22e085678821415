// Command oltp runs TPC-C, sysbench and bulk loads on one PostgreSQL and on a cluster, and compares the CPU times:
//
//	go run ./bench/oltp -docs docs/reference
//
//	go-tpc, sysbench, psql ─┬─► one PostgreSQL ────┬─► CPU time for the same work ─► table
//	                        ├─► proxy ─► shards ───┤
//	                        └─► -peer ─────────────┘
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"shardproxy/e2e/harness"
	"shardproxy/internal/plot"
)

const (
	figuresBegin = "<!-- written by bench/oltp: begin -->"
	figuresEnd   = "<!-- end -->"
)

// options are the flags.
type options struct {
	binary, docs            string
	workloads               []workload
	shards, clients, rounds int
	work                    float64

	peer, peerName, peerSQL string
	peerPIDs                []int
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "oltp:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string) (o options, err error) {
	flags := flag.NewFlagSet("oltp", flag.ContinueOnError)
	flags.StringVar(&o.binary, "binary", "", "the program shardproxy; without it, it is built")
	flags.StringVar(&o.docs, "docs", "", "folder of figures.md, which is written; the table is always printed")
	var all []string
	for _, w := range workloads() {
		all = append(all, w.name)
	}
	names := flags.String("workloads", strings.Join(all, ","), "workloads to run")
	flags.IntVar(&o.shards, "shards", 4, "shards, each with a server of its own, and warehouses of TPC-C")
	flags.IntVar(&o.clients, "clients", 8, "clients of go-tpc and sysbench")
	flags.IntVar(&o.rounds, "rounds", 5, "runs of each workload; the systems take turns")
	flags.Float64Var(&o.work, "work", 1, "factor for the length of a run")
	flags.StringVar(&o.peer, "peer", "", "DSN of an empty database of another system on this machine")
	flags.StringVar(&o.peerName, "peer-name", "peer", "its name in the table")
	flags.StringVar(&o.peerSQL, "peer-sql", "", "SQL that places a loaded table there: $1 is the table, $2 its shard key or NULL")
	pids := flags.String("peer-pids", "", "its processes, such as 410,411; their children count too")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.shards < 1 || o.clients < 1 || o.rounds < 1 || !(o.work > 0) {
		return o, errors.New("-shards, -clients, -rounds and -work need positive numbers")
	}
	if (o.peer == "") != (*pids == "") {
		return o, errors.New("-peer and -peer-pids need each other")
	}
	for field := range strings.FieldsFuncSeq(*pids, func(r rune) bool { return r == ',' }) {
		pid, err := strconv.Atoi(field)
		if _, missing := os.Stat("/proc/" + field); err != nil || missing != nil {
			return o, fmt.Errorf("-peer-pids: there is no process %q", field)
		}
		o.peerPIDs = append(o.peerPIDs, pid)
	}
	for name := range strings.SplitSeq(*names, ",") {
		i := slices.Index(all, name)
		if i < 0 {
			return o, fmt.Errorf("-workloads: %q is none of %v", name, all)
		}
		o.workloads = append(o.workloads, workloads()[i])
	}
	return o, nil
}

func run(ctx context.Context, out io.Writer, args []string) (err error) {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	plain, err := harness.StartPlain(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, plain.Stop()) }()
	cluster, err := harness.StartCluster(ctx,
		harness.Options{Binary: o.binary, Shards: o.shards, Args: append(placementFlags(o.workloads), "--servers", strconv.Itoa(o.shards))})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()
	systems := []system{processes("PostgreSQL", plain.DSN(), plain.PID()), proxied(cluster)}
	if o.peer != "" {
		systems = append(systems, processes(o.peerName, o.peer, o.peerPIDs...))
		systems[2].placeSQL = o.peerSQL
	}
	var table strings.Builder
	out = io.MultiWriter(out, &table)
	fmt.Fprint(out, heading(systems))
	for _, w := range o.workloads {
		costs, err := measure(ctx, o, w, systems)
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		fmt.Fprint(out, row(w, costs))
	}
	if o.docs == "" {
		return nil
	}
	return plot.Replace(filepath.Join(o.docs, "figures.md"), figuresBegin, figuresEnd, table.String())
}
