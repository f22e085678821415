package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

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
		before, err := spent(cluster)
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
		after, err := spent(cluster)
		if err != nil {
			return "", err
		}
		for kind, t := range times {
			fmt.Fprintf(&elapsed, "| %d | `%s` | %.1f | %.1f | %.1f |\n", count, kinds[kind].name, ms(median(t[0])), ms(median(t[1])), ms(slices.Min(t[1])))
		}
		each := func(d time.Duration) float64 { return ms(d) / float64(rounds*len(kinds)) }
		var others time.Duration
		for i := 2; i < len(after); i++ {
			others += after[i] - before[i]
		}
		fmt.Fprintf(&cpu, "| %d | %.1f ms | %.1f ms | %.1f ms |\n", count, each(after[0]-before[0]), each(after[1]-before[1]), each(others)/float64(max(len(after)-2, 1)))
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

// spent gives the CPU time that the proxy has used, and then the server of each shard with its backends.
func spent(cluster harness.Dev) ([]time.Duration, error) {
	of := map[int]int{cluster.Proxies[0].PID: 0}
	for i, shard := range cluster.Shards {
		of[shard.Primary().PID] = i + 1
	}
	sum := make([]time.Duration, len(cluster.Shards)+1)
	processes, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return nil, err
	}
	for _, file := range processes {
		text, err := os.ReadFile(file)
		if errors.Is(err, os.ErrNotExist) || len(text) == 0 { // it has ended
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // from the third one of proc(5)
		parent, _ := strconv.Atoi(fields[1])
		i, ok := of[pid]
		if !ok && parent != cluster.Proxies[0].PID {
			i, ok = of[parent]
		}
		if !ok {
			continue
		}
		times := fields[11:15] // also those of backends that have ended
		if i == 0 {
			times = times[:2]
		}
		for _, ticks := range times {
			n, err := strconv.ParseInt(ticks, 10, 64)
			if err != nil {
				return nil, err
			}
			sum[i] += time.Duration(n) * time.Second / 100
		}
	}
	return sum, nil
}
