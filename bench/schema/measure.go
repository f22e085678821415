package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
)

// kinds are the statements that are measured, in turn. Each table has a value that must be unique over all shards.
var kinds = []struct{ name, sql string }{
	{"CREATE TABLE", "CREATE TABLE bench_%d (user_id bigint PRIMARY KEY, code text UNIQUE, n int)"},
	{"CREATE INDEX", "CREATE INDEX ON bench_%d (n)"},
	{"ALTER TABLE … ADD COLUMN", "ALTER TABLE bench_%d ADD COLUMN more text"},
	{"DROP TABLE", "DROP TABLE bench_%d"},
}

// measure gives the tables of the figures, for schemas with so many further tables.
func measure(ctx context.Context, cluster harness.Dev, conns []*pgconn.PgConn, counts []int, rounds int) (string, error) {
	var elapsed, cpu strings.Builder
	elapsed.WriteString("| further tables | statement | plain, median ms | shardproxy, median ms | least ms |\n|---|---|---|---|---|\n")
	cpu.WriteString("| further tables | proxy | first shard | each other shard |\n|---|---|---|---|\n")
	made := 0
	for _, count := range counts {
		for made < count {
			var tables []string
			for ; made < count && len(tables) < 20; made++ {
				tables = append(tables, fmt.Sprintf("CREATE TABLE further_%d (user_id bigint, id bigint)", made))
			}
			for _, conn := range conns {
				if err := exec(ctx, conn, strings.Join(tables, ";")); err != nil {
					return "", err
				}
			}
		}
		before, err := usage.SpentBy(cluster)
		if err != nil {
			return "", err
		}
		times := make([][2][]time.Duration, len(kinds))
		for round := range rounds {
			for kind := range kinds {
				for i, conn := range conns {
					began := time.Now()
					if err := exec(ctx, conn, fmt.Sprintf(kinds[kind].sql, round)); err != nil {
						return "", err
					}
					times[kind][i] = append(times[kind][i], time.Since(began))
				}
			}
		}
		after, err := usage.SpentBy(cluster)
		if err != nil {
			return "", err
		}
		for kind, t := range times {
			fmt.Fprintf(&elapsed, "| %d | `%s` | %.1f | %.1f | %.1f |\n", count, kinds[kind].name, ms(median(t[0])), ms(median(t[1])), ms(slices.Min(t[1])))
		}
		each := func(d time.Duration) float64 { return ms(d) / float64(rounds*len(kinds)) }
		used := after.Since(before)
		fmt.Fprintf(&cpu, "| %d | %.1f ms | %.1f ms | %.1f ms |\n", count, each(used.Proxy), each(used.Shards[0]), each(used.EachOther()))
	}
	return elapsed.String() + "\nCPU time of each statement:\n\n" + cpu.String(), nil
}

func exec(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	if _, err := conn.Exec(ctx, sql).ReadAll(); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}
	return nil
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func median(list []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(list))[len(list)/2]
}
