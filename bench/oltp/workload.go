package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
)

const (
	goTPC    = "github.com/pingcap/go-tpc/cmd/go-tpc@v1.0.12"
	patience = time.Hour // for one run of a driver
	batch    = 1000      // rows of an INSERT, and keys of a list
)

// table is a table with its shard key; a reference table has none.
type table struct{ name, key string }

// workload is one row of the result.
type workload struct {
	name, unit string
	units      int // of one run
	tables     []table

	load, check func(ctx context.Context, o options, dsn string) error // check may be nil
	run         func(ctx context.Context, o options, dsn string, units int) (done int, err error)
}

func workloads() []workload {
	return []workload{
		tpcc(), sysbench("oltp_point_select", 100_000), sysbench("oltp_read_write", 2000), sysbench("oltp_insert", 30_000),
		bulk("values", "row", 100_000, writeInsert), bulk("copy", "row", 500_000, writeCopy), bulk("list", "key", 500_000, writeList),
	}
}

func placementFlags(list []workload) (flags []string) {
	for _, w := range list {
		for _, t := range w.tables {
			if t.key == "" {
				flags = append(flags, "--reference="+t.name)
			} else {
				flags = append(flags, "--table="+t.name+"."+t.key)
			}
		}
	}
	slices.Sort(flags)
	return slices.Compact(flags)
}

// drive runs a driver that takes the parts of a DSN as flags with a prefix.
func drive(ctx context.Context, program, prefix, dsn string, args ...string) (string, error) {
	c, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return "", err
	}
	args = append(args, prefix+"host="+c.Host, prefix+"port="+strconv.Itoa(int(c.Port)), prefix+"user="+c.User,
		prefix+"password="+c.Password, prefix+"db="+c.Database)
	out, err := harness.Run(ctx, patience, "", nil, program, args...)
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, out)
	}
	return out, err
}

func psql(ctx context.Context, dsn, script string) error {
	cmd := exec.CommandContext(ctx, "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-o", os.DevNull, dsn)
	cmd.Stdin, cmd.Stderr = strings.NewReader(script), os.Stderr
	return cmd.Run()
}

func tpcc() workload {
	command := func(ctx context.Context, o options, dsn string, args ...string) error {
		dir, err := harness.Install("go-tpc", goTPC, func(dir string) error {
			_, err := harness.Run(ctx, patience, dir, []string{"GOBIN=" + dir}, "go", "install", goTPC)
			return err
		})
		if err != nil {
			return err
		}
		out, err := drive(ctx, filepath.Join(dir, "go-tpc"), "--", dsn,
			append([]string{
				"tpcc", "--driver=postgres", "--conn-params=sslmode=disable", "--warehouses=" + strconv.Itoa(o.shards), "--threads=" + strconv.Itoa(o.clients),
			}, args...)...)
		if err == nil && strings.Contains(out, "failed") { // its exit code does not tell
			return fmt.Errorf("go-tpc %s: %s", args[0], out)
		}
		return err
	}
	return workload{
		name: "tpcc", unit: "transaction", units: 3000,
		tables: []table{
			{"warehouse", "w_id"},
			{"district", "d_w_id"},
			{"customer", "c_w_id"},
			{"history", "h_w_id"},
			{"new_order", "no_w_id"},
			{"orders", "o_w_id"},
			{"order_line", "ol_w_id"},
			{"stock", "s_w_id"},
			{"item", ""},
		},
		load: func(ctx context.Context, o options, dsn string) error {
			return command(ctx, o, dsn, "prepare", "--no-check")
		},
		check: func(ctx context.Context, o options, dsn string) error {
			if err := psql(ctx, dsn, "CREATE INDEX ON history (h_c_w_id, h_c_d_id, h_c_id); ANALYZE history"); err != nil {
				// the check reads each customer's payments
				return err
			}
			return command(ctx, o, dsn, "check")
		},
		run: func(ctx context.Context, o options, dsn string, units int) (int, error) {
			units -= units % o.clients
			return units, command(ctx, o, dsn, "run", "--count="+strconv.Itoa(units))
		},
	}
}

func sysbench(name string, units int) workload {
	command := func(ctx context.Context, dsn string, args ...string) error {
		_, err := drive(ctx, "sysbench", "--pgsql-", dsn, append([]string{name, "--db-driver=pgsql", "--table-size=100000", "--rand-type=uniform"}, args...)...)
		return err
	}
	return workload{
		name: name, unit: "transaction", units: units, tables: []table{{"sbtest1", "id"}},
		load: func(ctx context.Context, _ options, dsn string) error { return command(ctx, dsn, "prepare") },
		run: func(ctx context.Context, o options, dsn string, units int) (int, error) {
			return units, command(ctx, dsn, "run", "--time=0", "--events="+strconv.Itoa(units), "--threads="+strconv.Itoa(o.clients))
		},
	}
}

const createBulk = `CREATE TABLE bulk (user_id bigint NOT NULL, n int, price numeric, day date, note text);
CREATE INDEX ON bulk (user_id);
INSERT INTO bulk SELECT generate_series(1, 500000, 10);`

// bulk is a workload whose script psql sends.
func bulk(name, unit string, units int, write func(script *strings.Builder, units int)) workload {
	return workload{
		name: name, unit: unit, units: units, tables: []table{{"bulk", "user_id"}},
		load: func(ctx context.Context, _ options, dsn string) error { return psql(ctx, dsn, createBulk) },
		run: func(ctx context.Context, _ options, dsn string, units int) (int, error) {
			var script strings.Builder
			write(&script, units)
			return units, psql(ctx, dsn, script.String())
		},
	}
}

func bulkRow(i int) string {
	return fmt.Sprintf("%d,%d,%d.%02d,'2026-01-%02d','the note of row number %d'", i*7919%500_000, i, i%1000, i%100, i%28+1, i)
}

// writeBatches writes statements whose lists have about batch items. No two of a hundred have the same length.
func writeBatches(script *strings.Builder, units int, format string, item func(int) string) {
	for i, n := 0, 0; i < units; n++ {
		var list []string
		for ; i < units && len(list) < batch-50+n%100; i++ {
			list = append(list, item(i))
		}
		fmt.Fprintf(script, format, strings.Join(list, ", "))
	}
}

func writeInsert(script *strings.Builder, rows int) {
	writeBatches(script, rows, "INSERT INTO bulk VALUES %s;\n", func(i int) string { return "(" + bulkRow(i) + ")" })
}

func writeList(script *strings.Builder, keys int) {
	writeBatches(script, keys, "SELECT count(*) FROM bulk WHERE user_id IN (%s);\n", strconv.Itoa)
}

func writeCopy(script *strings.Builder, rows int) {
	script.WriteString("COPY bulk FROM STDIN (FORMAT csv, QUOTE '''');\n")
	for i := range rows {
		script.WriteString(bulkRow(i) + "\n")
	}
	script.WriteString("\\.\n")
}
