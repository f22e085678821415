// Command price measures twelve everyday transactions on one PostgreSQL and on clusters, and writes a table for docs/reference/figures.md:
//
//	go run ./bench/price -fsync -docs docs/reference
//
// The price of a transaction is the CPU time of all servers and the proxy, as a multiple of one PostgreSQL's.
//
//	the same seeded transactions ─┬─► one PostgreSQL ──┬─► CPU time, round trips in a row ─► table
//	                              └─► proxy ─► shards ─┘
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

	"shardproxy/bench/testbed"
	"shardproxy/e2e/harness"
	"shardproxy/internal/plot"
)

const (
	figuresBegin = "<!-- written by bench/price: begin -->"
	figuresEnd   = "<!-- end -->"
)

// options are the flags.
type options struct {
	programs                             testbed.Programs
	docs                                 string
	transactions                         []transaction
	shards                               []int
	users, clients, count, rounds, trips int
	fsync                                bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "price:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string) (o options, err error) {
	var all []string
	for _, t := range transactions() {
		all = append(all, t.name)
	}
	flags := flag.NewFlagSet("price", flag.ContinueOnError)
	o.programs.AddFlags(flags)
	flags.StringVar(&o.docs, "docs", "", "folder of figures.md, which is written; the table is always printed")
	names := flags.String("transactions", strings.Join(all, ","), "transactions to run")
	sizes := flags.String("shards", "16", "sizes of the cluster, such as 1,16")
	flags.IntVar(&o.users, "users", 5000, "users in the tables, each with ten posts")
	flags.IntVar(&o.clients, "clients", 8, "clients that work at the same time")
	flags.IntVar(&o.count, "count", 500, "transactions in a round")
	flags.IntVar(&o.rounds, "rounds", 3, "rounds of each transaction, after one that warms up")
	flags.IntVar(&o.trips, "trips", 15, "runs of each transaction whose round trips are counted")
	flags.BoolVar(&o.fsync, "fsync", false, "measure again while the servers sync to disk")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if min(o.users, o.clients, o.count, o.rounds, o.trips) < 1 {
		return o, errors.New("-users, -clients, -count, -rounds and -trips need positive numbers")
	}
	for field := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(field)
		if err != nil || n < 1 {
			return o, fmt.Errorf("-shards %s: positive numbers are needed", *sizes)
		}
		o.shards = append(o.shards, n)
	}
	for name := range strings.SplitSeq(*names, ",") {
		i := slices.Index(all, name)
		if i < 0 {
			return o, fmt.Errorf("-transactions: %q is none of %v", name, all)
		}
		o.transactions = append(o.transactions, transactions()[i])
	}
	return o, nil
}

func run(ctx context.Context, out io.Writer, args []string) (err error) {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	dir, err := harness.TempDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	programs, err := o.programs.Build(ctx, dir)
	if err != nil {
		return err
	}
	plain, err := testbed.StartPlain(ctx)
	if err != nil {
		return err
	}
	sides := []*side{newSide(plain, "one PostgreSQL")}
	defer func() {
		for _, s := range sides {
			err = errors.Join(err, s.stop(ctx))
		}
	}()
	for _, shards := range o.shards {
		name := fmt.Sprint(shards, " shards")
		if shards == 1 {
			name = "1 shard"
		}
		for _, p := range programs {
			cluster, err := testbed.StartCluster(ctx, p.Path, shards)
			if err != nil {
				return err
			}
			sides = append(sides, newSide(cluster, name+p.Suffix))
		}
	}
	if err := measure(ctx, o, sides); err != nil {
		return err
	}
	figures := table(o, sides)
	if _, err := io.WriteString(out, figures); err != nil || o.docs == "" {
		return err
	}
	return plot.Replace(filepath.Join(o.docs, "figures.md"), figuresBegin, figuresEnd, figures)
}
