package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"

	"shardproxy/internal/postgres"
)

const replicasBegin = "<!-- written by bench/harness -replicas: begin -->"

const pointWrite = `\set aid random(1, :accounts)
UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid;
`

// replicaLoads are what clients do while replicas may answer. reads is the part of their statements that read.
var replicaLoads = []struct {
	what, script string
	reads        float64
	slow         bool
}{
	{"point reads", pointRead, 1, false},
	{"one write, then four reads", pointWrite + strings.Repeat(pointRead, 4), 0.8, false},
	{"one write, then a sum over 50,000 rows", pointWrite + `\set from random(1, :accounts - 50000)
SELECT sum(abalance) FROM pgbench_accounts WHERE aid BETWEEN :from AND :from + 49999;
`, 0.5, true},
}

// readModes are the values of shardproxy.read that are compared.
var readModes = []string{"exact", "primary", "session", "replica"}

// replicaReads gives the statements that a proxy has run, and those that replicas have answered.
func replicaReads(ctx context.Context, metrics string) (all, replicas float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, metrics, nil)
	if err != nil {
		return 0, 0, err
	}
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, 0, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, 0, err
	}
	for name, value := range map[string]*float64{"shardproxy_transactions_total ": &all, `shardproxy_replica_reads_total{by="replica"} `: &replicas} {
		_, rest, _ := strings.Cut(string(text), "\n"+name)
		number, _, _ := strings.Cut(rest, "\n")
		if *value, err = strconv.ParseFloat(number, 64); err != nil {
			return 0, 0, fmt.Errorf("metric %s: %w", name, err)
		}
	}
	return all, replicas, nil
}

// replicatedCommand runs shardproxy before a shard with replicas.
func replicatedCommand(mode string, admin int, replicas []*postgres.Server) func(*environment, string, int) ([]string, error) {
	return func(e *environment, dir string, port int) ([]string, error) {
		config := strings.Replace(shardproxyConfig(e, 1, port), `http = ""`, fmt.Sprintf(`http = "127.0.0.1:%d"`, admin), 1)
		for _, r := range replicas {
			config += fmt.Sprintf("[[shards.nodes]]\nhost = %q\nport = %d\ndatabase = %q\nrole = \"replica\"\n", r.Host(), r.Port(), wholeDatabase)
		}
		path, err := writeConfig(dir, "shardproxy.toml", config+fmt.Sprintf("[reads]\nmode = %q\n", mode))
		return []string{e.shardproxy, "serve", "--config", path}, err
	}
}

// startReplicas makes replicas of the server. Those that were started are returned with an error too.
func startReplicas(ctx context.Context, e *environment, n int) (list []*postgres.Server, err error) {
	binaries, err := postgres.Find()
	if err != nil {
		return nil, err
	}
	settings := maps.Clone(serverSettings)
	maps.Copy(settings, replicatedSettings)
	for i := range n {
		name := fmt.Sprintf("replica%d", i+1)
		r, err := postgres.New(postgres.Config{
			Binaries: binaries, Name: name, Slot: name, Dir: filepath.Join(e.dir, name), Log: filepath.Join(e.dir, name+".log"),
			Settings: settings, Primary: e.server, Ephemeral: true,
		})
		if err != nil {
			return list, err
		}
		progress("making a replica")
		if err := r.Clone(ctx); err != nil {
			return list, err
		}
		list = append(list, r)
		if err := r.Start(ctx); err != nil {
			return list, err
		}
	}
	return list, nil
}

// measureReplicas gives a table of what clients get by each mode, in pgbench's prepared mode.
func measureReplicas(ctx context.Context, e *environment, opts *options) (table string, err error) {
	replicas, err := startReplicas(ctx, e, opts.replicas)
	defer func() {
		for _, r := range replicas {
			err = errors.Join(err, r.StopImmediately())
		}
	}()
	if err != nil {
		return "", err
	}
	var modes []kind
	metrics := make(map[string]string) // where each proxy tells them
	for _, mode := range readModes {
		port, err := freePort(ctx)
		if err != nil {
			return "", err
		}
		metrics[mode] = fmt.Sprintf("http://127.0.0.1:%d/metrics", port)
		modes = append(modes, kind{name: mode, shards: 1, command: replicatedCommand(mode, port, replicas)})
	}
	targets, err := startAll(ctx, e, modes)
	defer stopAll(targets)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	m := thisMachine()
	fmt.Fprintf(&b, "One primary and %d replicas on one machine (%d × %s), so the replicas add no power to it.\n"+
		"\n| clients do | clients | `shardproxy.read` | reads by replicas | TPS | p50 ms | p99 ms | CPU µs of the proxy |\n|---|---|---|---|---|---|---|---|\n",
		len(replicas), m.CPUs, m.Model)
	for _, one := range replicaLoads {
		before := make(map[string][2]float64)
		for mode, url := range metrics {
			all, by, err := replicaReads(ctx, url)
			if err != nil {
				return "", err
			}
			before[mode] = [2]float64{all, by}
		}
		cells, err := takeTurns(ctx, e, opts, targets, one.what, load{Mode: "prepared", Script: one.script, Slow: one.slow})
		if err != nil {
			return "", err
		}
		for _, c := range cells {
			all, by, err := replicaReads(ctx, metrics[c.Target])
			if err != nil {
				return "", err
			}
			share := 100 * (by - before[c.Target][1]) / (one.reads * (all - before[c.Target][0]))
			fmt.Fprintf(&b, "| %s | %d | %s | %.0f %% | %.0f | %.2f | %.2f | %.0f |\n", one.what, c.Clients, c.Target, share, c.TPS, c.P50, c.P99, c.CPU)
		}
	}
	return b.String(), nil
}
