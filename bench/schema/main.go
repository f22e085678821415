// Command schema measures how long schema changes take, and what migrations of applications and constraints cost,
// through shardproxy, and on one plain PostgreSQL.
//
//	go run ./bench/schema -docs docs/reference
//	go run ./bench/schema -migrations miniflux,django,gitea -docs docs/reference
//	go run ./bench/schema -constraints -shards 64 -rounds 3000 -docs docs/reference
//
// It starts both with the defaults of `shardproxy dev --ephemeral --replicas 0`, or takes a cluster that runs: -dev .dev/dev.json.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/internal/plot"
)

const (
	figuresBegin = "<!-- written by bench/schema: begin -->"
	figuresEnd   = "<!-- end -->"
)

// options are the flags.
type options struct {
	docs, dev, binary, sizes, migrations string
	shards, rounds, runs, copied         int
	constraints                          bool
}

func main() {
	var o options
	flag.StringVar(&o.docs, "docs", "", "folder of figures.md, which is written; without it, the tables are printed")
	flag.StringVar(&o.dev, "dev", "", "dev.json of a running cluster, which keeps the further tables")
	flag.IntVar(&o.shards, "shards", 4, "shards of the cluster that is started")
	flag.IntVar(&o.rounds, "rounds", 60, "statements of each kind")
	flag.StringVar(&o.sizes, "tables", "0,5000", "how many further tables the schema has")
	flag.BoolVar(&o.constraints, "constraints", false, "measure reads and writes with unique values and foreign keys, not schema changes")
	flag.IntVar(&o.copied, "copy", 1_000_000, "with -constraints: rows of a COPY; the other tables have a tenth")
	flag.StringVar(&o.migrations, "migrations", "",
		"measure the CPU time of the migrations of these applications, each on a new cluster: miniflux, django, gitea")
	flag.IntVar(&o.runs, "runs", 3, "with -migrations: runs of each application")
	flag.StringVar(&o.binary, "binary", "", "the program shardproxy; without it, it is built")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, o); err != nil {
		fmt.Fprintln(os.Stderr, "schema:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, o options) (err error) {
	if o.shards < 2 {
		return fmt.Errorf("-shards %d: two are needed", o.shards)
	}
	if o.migrations != "" {
		return runMigrations(ctx, out, o)
	}
	var counts []int
	for field := range strings.SplitSeq(o.sizes, ",") {
		n, err := strconv.Atoi(field)
		if err != nil || n < 0 || o.rounds < 1 || len(counts) > 0 && n < counts[len(counts)-1] {
			return fmt.Errorf("-tables %s, -rounds %d: growing numbers, and one round, are needed", o.sizes, o.rounds)
		}
		counts = append(counts, n)
	}
	plain, err := harness.StartPlain(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, plain.Stop()) }()
	var cluster harness.Dev
	if o.dev != "" {
		text, err := os.ReadFile(o.dev)
		if err == nil {
			err = json.Unmarshal(text, &cluster)
		}
		if err != nil {
			return err
		}
	} else {
		var c *harness.Cluster
		if c, err = harness.StartCluster(ctx, harness.Options{Binary: o.binary, Shards: o.shards}); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.Stop()) }()
		cluster = c.Dev
	}
	var conns []*pgconn.PgConn
	for _, dsn := range []string{plain.DSN(), cluster.Proxies[0].DSN} {
		conn, err := pgconn.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		defer conn.Close(context.WithoutCancel(ctx))
		conns = append(conns, conn)
	}
	var text string
	begin := figuresBegin
	if o.constraints {
		begin = constraintsBegin
		text, err = measureConstraints(ctx, conns, sizeOf(len(cluster.Shards), o.copied), o.rounds)
	} else {
		text, err = measure(ctx, cluster, conns, counts, o.rounds)
	}
	if err != nil {
		return err
	}
	return publish(out, o.docs, begin, text)
}

func runMigrations(ctx context.Context, out io.Writer, o options) error {
	if o.dev != "" || o.constraints || o.runs < 1 {
		return errors.New("-migrations needs at least one run, and takes neither -dev nor -constraints")
	}
	list, err := migrationsNamed(o.migrations)
	if err != nil {
		return err
	}
	table, err := measureMigrations(ctx, list, o)
	if err != nil {
		return err
	}
	return publish(out, o.docs, migrationsBegin, table)
}

// publish writes text into figures.md in the folder docs, behind the line begin. Without a folder, it prints the text.
func publish(out io.Writer, docs, begin, text string) error {
	if docs == "" {
		_, err := io.WriteString(out, text)
		return err
	}
	return plot.Replace(filepath.Join(docs, "figures.md"), begin, figuresEnd, text)
}
