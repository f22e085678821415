// Command gain measures how much capacity more shards give to whole applications, and writes a table and a plot for docs/reference/figures.md:
//
//	go run ./bench/gain -docs docs/reference
//
// The gain is the number of statements that one PostgreSQL executes for an application's everyday requests, divided by the number on the busiest shard.
//
//	users ─► the same seeded requests ─► application ─► one PostgreSQL  ─► log ─┬─► gain
//	                                  └► application ─► proxy ─► shards ─► logs ┘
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
	docs         string
	applications []application
	shards       []int
	users        int // for each shard
	requests     int // of each user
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
	flags.StringVar(&o.docs, "docs", "", "folder of figures.md and gain.svg, which are written; the table is always printed")
	names := flags.String("apps", "music,miniflux,social,gitea,oscar,django-todo,postgraphile", "applications to run")
	sizes := flags.String("shards", "4,16,64", "sizes of the cluster")
	flags.IntVar(&o.users, "users", 8, "users for each shard")
	flags.IntVar(&o.requests, "requests", 8, "requests of each user")
	flags.IntVar(&o.top, "top", 0, "print so many statements that the busiest shard executes most often; with -flat, so many statements of each case")
	flags.BoolVar(&o.flat, "flat", false, "in place of applications, count the shards and statements of single everyday statements")
	flags.BoolVar(&o.scale, "scale", false,
		"in place of gains, time migrations and a DBA's commands with few connections; -docs is then the folder of scale.md")
	flags.BoolVar(&o.advise, "advise", false, "count again after shardctl advise --apply, and print the predicted gains beside the measured ones")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.users < 1 || o.requests < 1 || o.top < 0 {
		return o, fmt.Errorf("-users %d, -requests %d, -top %d: positive numbers are needed", o.users, o.requests, o.top)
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
	binary, err := harness.Build(ctx, dir)
	if err != nil {
		return err
	}
	if o.scale {
		return runScale(ctx, out, o, dir, binary)
	}
	if o.flat {
		return runFlat(ctx, out, o, binary)
	}
	all, err := measureAll(ctx, out, o, dir, binary)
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

// measureAll measures each application that can be installed, on each size of cluster.
func measureAll(ctx context.Context, out io.Writer, o options, dir, binary string) (all []result, err error) {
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
		for _, shards := range o.shards {
			begin := time.Now()
			r := result{application: a.name, shards: shards, users: o.users * shards, requests: o.users * shards * o.requests}
			if err := r.measure(ctx, binary, start, advises); err != nil {
				return nil, fmt.Errorf("%s for %d shards: %w", a.name, shards, err)
			}
			tell := func(when string, one *round) {
				title := fmt.Sprintf("%s on %d shards%s", a.name, shards, when)
				fmt.Fprintf(os.Stderr, "%s: gain %.1f (%d statements on one PostgreSQL, %d on all shards, %d on the busiest), measured in %v\n",
					title, one.gain(), one.plain.statements, one.total(), one.busiest().statements, time.Since(begin).Round(time.Second))
				printTop(out, title, one, r.requests, o.top)
			}
			if tell("", &r.before); r.after != nil {
				tell(" after the advice", r.after)
			}
			all = append(all, r)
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
