// Command changes measures streams of changes: how fast pg_recvlogical reads a backlog, how soon it has a commit, and what that costs the proxy.
//
//	go run ./bench/changes -docs docs/reference
//
// It starts one plain PostgreSQL and a cluster of four shards, which do not sync to disk, and writes the same rows to both.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"time"

	"shardproxy/e2e/harness"
	"shardproxy/internal/plot"
	"shardproxy/internal/postgres"
)

const (
	figuresBegin = "<!-- written by bench/changes: begin -->"
	figuresEnd   = "<!-- end -->"
	shards       = 4
)

// options are the flags.
type options struct {
	docs                 string
	rows, rounds, mbytes int
	light                time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.docs, "docs", "", "folder of figures.md, which is written; without it, the tables are printed")
	flag.IntVar(&o.rows, "rows", 80_000, "transactions of one row; those over two shards are a quarter, and COPY writes three times as many rows")
	flag.IntVar(&o.rounds, "rounds", 3, "how often each backlog is read in each way; the median counts")
	flag.IntVar(&o.mbytes, "large", 300, "MB of the large transaction")
	flag.DurationVar(&o.light, "light", 3*time.Second, "how long delays are taken in each way")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, o); err != nil {
		fmt.Fprintln(os.Stderr, "changes:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, o options) (err error) {
	if o.rows < 100 || o.rounds < 1 || o.rounds > 5 || o.mbytes < 1 || o.light < lightEvery {
		return fmt.Errorf("%+v: at least 100 rows, 1 to 5 rounds, 1 MB and %v are needed", o, lightEvery)
	}
	plain, err := harness.StartPlain(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, plain.Stop()) }()
	cluster, err := harness.StartCluster(ctx, harness.Options{Shards: shards})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()
	b, err := newBench(plain, cluster, o)
	if err != nil {
		return err
	}
	text, err := b.measure(ctx)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, cluster.Log())
	}
	if o.docs == "" {
		_, err := io.WriteString(out, text)
		return err
	}
	return plot.Replace(filepath.Join(o.docs, "figures.md"), figuresBegin, figuresEnd, text)
}

func newBench(plain *harness.Plain, cluster *harness.Cluster, o options) (*bench, error) {
	server, err1 := url.Parse(plain.DSN())
	proxy, err2 := url.Parse(cluster.DSN())
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	server.User = url.User(postgres.Superuser) // the user app may not replicate there
	b := &bench{
		options: o, proxy: process(cluster.Proxies[0].PID),
		plain:   way{"one PostgreSQL", server.String(), map[string]string{"plain": server.String()}},
		merged:  way{"one stream", proxy.String(), map[string]string{"merged": proxy.String()}},
		byShard: way{"a stream for each shard", proxy.String(), map[string]string{}},
	}
	for _, shard := range cluster.Shards {
		one := *proxy
		one.Path += "@" + shard.Name
		one.RawPath = proxy.Path + "%40" + shard.Name
		b.byShard.streams[shard.Name] = one.String()
	}
	return b, nil
}
