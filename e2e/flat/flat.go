// Package flat counts the shards that everyday statements reach, and the statements that these shards execute for them. Neither count may grow with
// the cluster. TestFlatCost checks the bounds, and `go run ./bench/gain -flat` prints the counts for any number of shards.
//
//	one proxy writes rows ─► the other, which has never seen them, runs a Case ─► the servers' logs ─► Cost
package flat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"shardproxy/e2e/harness"
)

// samples is how often a case runs, each time with other rows. The median counts: the first run also prepares backends,
// and a row and its entry may share a shard.
const samples = 5

// Cost is what the shards do for one run of a case.
type Cost struct {
	Case
	Reached  int                 // shards
	Executed []harness.Statement // with BEGIN and COMMIT, without SET
}

// Measure starts a cluster, and returns the cost of each of Cases there. binary is that of harness.Options.
func Measure(ctx context.Context, binary string, shards int) (costs []Cost, err error) {
	cluster, err := harness.StartCluster(ctx, harness.Options{Binary: binary, Shards: shards, Args: []string{"--proxies", "2"}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()
	var conns [2]*pgx.Conn
	for i := range conns {
		if conns[i], err = pgx.Connect(ctx, cluster.Proxies[i].DSN); err != nil {
			return nil, err
		}
		defer conns[i].Close(ctx)
	}
	writer, client := conns[0], conns[1]
	if _, err := writer.Exec(ctx, schema); err != nil {
		return nil, fmt.Errorf("create the tables: %w", err)
	}
	if _, err := client.Exec(ctx, "SELECT FROM users"); err != nil { // opens a backend on each shard
		return nil, err
	}
	log, err := cluster.LogStatements(ctx)
	if err != nil {
		return nil, err
	}
	m := measurement{writer: writer, client: client, log: log}
	for _, c := range Cases() {
		runs := make([]Cost, samples)
		for i := range runs {
			if runs[i], err = m.run(ctx, c); err != nil {
				return nil, fmt.Errorf("%s: %w", c.Name, err)
			}
		}
		slices.SortFunc(runs, func(a, b Cost) int { return len(a.Executed) - len(b.Executed) })
		median := runs[samples/2]
		slices.SortFunc(runs, func(a, b Cost) int { return a.Reached - b.Reached })
		median.Reached = runs[samples/2].Reached
		costs = append(costs, median)
	}
	return costs, nil
}

type measurement struct {
	writer, client *pgx.Conn
	log            *harness.StatementLog
	runs           int
}

// run writes new rows for a case, and runs it once.
func (m *measurement) run(ctx context.Context, c Case) (Cost, error) {
	m.runs++
	args := pgx.NamedArgs{"email": fmt.Sprintf("user%d@example.com", m.runs), "uuid": fmt.Sprintf("00000000-0000-4000-8000-%012d", m.runs)}
	for _, name := range strings.Fields(c.needs) {
		var value any
		if err := m.writer.QueryRow(ctx, rows[name], args).Scan(&value); err != nil {
			return Cost{}, fmt.Errorf("%s: %w", rows[name], err)
		}
		args[name] = value
	}
	if err := m.log.Read(func(harness.Statement) {}); err != nil {
		return Cost{}, err
	}
	for sql := range strings.SplitSeq(c.sql, "; ") {
		tag, err := m.client.Exec(ctx, sql, args)
		if err != nil {
			return Cost{}, fmt.Errorf("%s: %w", sql, err)
		}
		if strings.Contains(sql, "@") && tag.RowsAffected() == 0 {
			return Cost{}, fmt.Errorf("%s found no row", sql)
		}
	}
	cost := Cost{Case: c}
	reached := map[int]bool{}
	err := m.log.Read(func(s harness.Statement) {
		background := s.Service && !strings.Contains(s.Text, "nextval") ||
			strings.Contains(s.Text, "shardproxy.fence") // any session may renew the proxy's lease on a shard, once in some seconds
		if !background && s.Command() != "SET" {
			reached[s.Shard] = true
			cost.Executed = append(cost.Executed, s)
		}
	})
	cost.Reached = len(reached)
	return cost, err
}
