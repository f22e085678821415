// Command cuts measures what consistent reads over several shards cost, beside another build of shardproxy.
//
//	go run ./bench/cuts -base old/shardproxy -docs docs/reference
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"shardproxy/internal/plot"
)

const (
	figuresBegin = "<!-- written by bench/cuts: begin -->"
	figuresEnd   = "<!-- end -->"
)

// options are the flags.
type options struct {
	base, binary, docs    string
	shards, rounds, calls int
	load                  time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.base, "base", "", "the program shardproxy with which this one is compared")
	flag.StringVar(&o.binary, "binary", "", "the program shardproxy; without it, it is built")
	flag.StringVar(&o.docs, "docs", "", "folder of figures.md, which is written; the table is always printed")
	flag.IntVar(&o.shards, "shards", 4, "shards of each cluster")
	flag.IntVar(&o.rounds, "rounds", 5, "rounds, in which the two programs take turns")
	flag.IntVar(&o.calls, "calls", 500, "calls of each kind in a round")
	flag.DurationVar(&o.load, "load", 3*time.Second, "how long transfers run beside reads in a round")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	table, err := compare(ctx, o)
	if fmt.Print(table); err == nil && o.docs != "" {
		err = plot.Replace(filepath.Join(o.docs, "figures.md"), figuresBegin, figuresEnd, table)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cuts:", err)
		os.Exit(1)
	}
}

// compare returns the table of the figures.
func compare(ctx context.Context, o options) (table string, err error) {
	if o.base == "" || o.shards < 2 || o.rounds < 1 || o.calls < 1 {
		return "", errors.New("-base, two shards, one round and one call are needed")
	}
	var banks [2]*bank
	for i, binary := range []string{o.base, o.binary} {
		if banks[i], err = openBank(ctx, binary, o.shards); err != nil {
			return "", err
		}
		defer func() { err = errors.Join(err, banks[i].cluster.Stop()) }()
	}
	table = "| | without cuts | with cuts | ratio |\n|---|---|---|---|\n"
	for _, m := range measurements {
		var values [2][]float64
		for range o.rounds {
			for i, b := range banks {
				value, err := m.measure(ctx, b, o)
				if err != nil {
					return "", fmt.Errorf("%s: %w", m.name, err)
				}
				values[i] = append(values[i], value)
			}
		}
		base, ours := median(values[0]), median(values[1])
		table += fmt.Sprintf("| %s | %.0f | %.0f | %.2f |\n", m.name, base, ours, ours/base)
	}
	return table + fmt.Sprintf("| wrong sums meanwhile | %d of %d | %d of %d | |\n", banks[0].wrong, banks[0].sums, banks[1].wrong, banks[1].sums), nil
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
