// Command gain measures how much capacity more shards give to whole applications, and writes a table and a plot for docs/reference/figures.md:
//
//	go run ./bench/gain -docs docs/reference
//
// The gain is the CPU time that one PostgreSQL needs for an application's everyday requests, divided by that of the busiest shard.
//
//	users ─► the same seeded requests ─► application ─► one PostgreSQL  ─┬─► CPU time, round trips, statements
//	                                  └► application ─► proxy ─► shards ─┘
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
	"time"

	"shardproxy/bench/testbed"
	"shardproxy/e2e/flat"
	"shardproxy/e2e/harness"
	"shardproxy/internal/plot"
)

const (
	gainBegin   = "<!-- written by bench/gain: begin -->"
	flatBegin   = "<!-- written by bench/gain -flat: begin -->"
	adviceBegin = "<!-- written by bench/gain -advise: begin -->"
	figuresEnd  = "<!-- end -->"
)

type options struct {
	programs     testbed.Programs
	docs         string
	applications []application
	shards       []int
	users        int // for each shard
	requests     int // of each user in a round
	rounds       int
	top          int
	flat, advise bool
	scale        bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "gain:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string) (o options, err error) {
	flags := flag.NewFlagSet("gain", flag.ContinueOnError)
	o.programs.AddFlags(flags)
	flags.StringVar(&o.docs, "docs", "", "folder of figures.md and gain.svg, which are written; the table is always printed")
	names := flags.String("apps", "music,miniflux,social,gitea,oscar,django-todo,postgraphile", "applications to run")
	sizes := flags.String("shards", "4,16,64", "sizes of the cluster")
	flags.IntVar(&o.users, "users", 8, "users for each shard")
	flags.IntVar(&o.requests, "requests", 8, "requests of each user in a round")
	flags.IntVar(&o.rounds, "rounds", 3, "rounds whose CPU time is measured, after as many that warm up")
	flags.IntVar(&o.top, "top", 0, "print so many statements that the busiest shard executes most often; with -flat, so many statements of each case")
	flags.BoolVar(&o.flat, "flat", false, "in place of applications, count the shards and statements of single everyday statements")
	flags.BoolVar(&o.scale, "scale", false,
		"in place of gains, time migrations and a DBA's commands with few connections; -docs is then the folder of scale.md")
	flags.BoolVar(&o.advise, "advise", false, "count again after shardctl advise --apply, and print the predicted gains beside the measured ones")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.users < 1 || o.requests < 1 || o.rounds < 1 || o.top < 0 {
		return o, fmt.Errorf("-users %d, -requests %d, -rounds %d, -top %d: positive numbers are needed", o.users, o.requests, o.rounds, o.top)
	}
	for field := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(field)
		if err != nil || n < 2 {
			return o, fmt.Errorf("-shards %s: numbers above 1 are needed", *sizes)
		}
		o.shards = append(o.shards, n)
	}
	slices.Sort(o.shards)
	known := []application{
		{"music", installMusic},
		{"Miniflux", installMiniflux},
		{"social", installSocial},
		{"Gitea", installGitea},
		{"Oscar", installOscar},
		{"django-todo", installTodo},
		{"PostGraphile", installPostGraphile},
		{"IHateMoney", installIHateMoney},
		{"wger", installWger},
		{"Atuin", installAtuin},
	}
	for name := range strings.SplitSeq(*names, ",") {
		i := slices.IndexFunc(known, func(a application) bool { return strings.EqualFold(a.name, name) })
		if i < 0 {
			return o, fmt.Errorf("-apps: %q is not a known application", name)
		}
		o.applications = append(o.applications, known[i])
	}
	return o, nil
}

func run(ctx context.Context, out io.Writer, args []string) error {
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
	if len(programs) > 1 && (o.scale || o.flat || o.advise) {
		return errors.New("-old does not go with -scale, -flat or -advise")
	}
	binary := programs[0].Path
	if o.scale {
		return runScale(ctx, out, o, dir, binary)
	}
	if o.flat {
		return runFlat(ctx, out, o, binary)
	}
	all, err := measureAll(ctx, out, o, dir, programs)
	if err != nil {
		return err
	}
	if o.advise {
		return publish(out, o.docs, adviceBegin, adviceTable(all))
	}
	figures := gainTable(all)
	if o.docs != "" {
		if err := os.WriteFile(filepath.Join(o.docs, "gain.svg"), []byte(draw(all, o.shards).SVG()), 0o644); err != nil {
			return err
		}
		figures += "\n![The gain of each application over the number of shards](gain.svg)\n"
	}
	return publish(out, o.docs, gainBegin, figures)
}

// measureAll measures each application that can be installed, with each program, on each size of cluster.
func measureAll(ctx context.Context, out io.Writer, o options, dir string, programs []testbed.Program) (all []result, err error) {
	var advises *adviser
	if o.advise {
		if advises, err = buildAdviser(ctx, dir, out, o.top > 0); err != nil {
			return nil, err
		}
	}
	for _, a := range o.applications {
		start, err := a.install(ctx, filepath.Join(dir, a.name))
		if errors.Is(err, errSkipped) {
			fmt.Fprintln(os.Stderr, "gain:", err)
			continue
		} else if err != nil {
			return nil, err
		}
		for _, p := range programs {
			for _, shards := range o.shards {
				begin := time.Now()
				r := result{application: a.name + p.Suffix, shards: shards, users: o.users * shards, requests: o.users * shards * o.requests}
				if err := r.measure(ctx, o, p.Path, start, advises); err != nil {
					return nil, fmt.Errorf("%s for %d shards: %w", r.application, shards, err)
				}
				r.printProgress(out, o.top, time.Since(begin))
				all = append(all, r)
			}
		}
	}
	return all, nil
}

func runFlat(ctx context.Context, out io.Writer, o options, binary string) error {
	var all [][]flat.Cost
	for _, shards := range o.shards {
		costs, err := flat.Measure(ctx, binary, shards)
		if err != nil {
			return fmt.Errorf("%d shards: %w", shards, err)
		}
		printExecuted(out, costs, o.top)
		all = append(all, costs)
	}
	return publish(out, o.docs, flatBegin, flatTable(all, o.shards))
}

// publish prints a table. If docs is set, it also writes the table into the page there, behind the line begin.
func publish(out io.Writer, docs, begin, table string) error {
	if _, err := io.WriteString(out, table); err != nil || docs == "" {
		return err
	}
	return plot.Replace(filepath.Join(docs, "figures.md"), begin, figuresEnd, table)
}
