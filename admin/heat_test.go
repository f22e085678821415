package admin

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"shardproxy/proxy/cluster/heat"
	"shardproxy/router"
	"shardproxy/topology"
)

// heatOf returns the heat of statements on a map. Each has run once for 50 ms, and its key has about 1000 samples.
func heatOf(t *testing.T, snap *topology.Snapshot, statements ...string) *heat.Heat {
	t.Helper()
	planner, err := router.New(router.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	var h heat.Heat
	for _, sql := range statements {
		var scratch router.Scratch
		tpl, err := planner.Template(snap, &router.Env{SearchPath: []string{"public"}, StdStrings: true}, sql, &scratch)
		if err != nil {
			t.Fatal(err)
		}
		args, shards := &router.Args{SQL: sql, Literals: scratch.Literals}, len(snap.Shards)
		if tpl.Kind == router.Keyed {
			on, _ := tpl.Route(snap, args, nil)
			shards = len(on)
		}
		for range 1000 * heat.Every {
			h.Keys.Note(tpl, args, args.Keys.List)
		}
		var round heat.Round
		round.Add(tpl, shards)
		h.Statements.End(&round, time.Now(), 50*time.Millisecond)
	}
	return &h
}

func TestShowHeat(t *testing.T) {
	src := newFixed(t)
	var keys []int64 // two in the first range, in the order of their hashes
	for key := int64(1); len(keys) < 2; key++ {
		if h := topology.HashInt(key); h < src.snapshot.Ranges()[0].End && (keys == nil || h > topology.HashInt(keys[0])) {
			keys = append(keys, key)
		}
	}
	const keyed = "SELECT * FROM users WHERE id = %d"
	cfg := testConfig()
	cfg.Heat = heatOf(t, src.snapshot, fmt.Sprintf(keyed, keys[0]), fmt.Sprintf(keyed, keys[1]), "SELECT 'secret' FROM users")
	conn := connect(t, startConsoleOf(t, cfg, src), "watcher")
	for command, want := range map[string][]string{
		"SHOW HOT SHARDS": {"s1|", "|100.0"},
		"SHOW HOT KEYS": {
			"|s1 from 100.0% to ", ", s2 from 0.0% to ", fmt.Sprintf("|shardctl isolate --table public.users --key %d --to s2 --plan", keys[0]),
		},
		"SHOW HOT RANGES": {fmt.Sprintf("|shardctl split 0x0000000000000000 --at 0x%s --to s2 --plan", hashText(topology.HashInt(keys[1])))},
		"SHOW SCATTERS":   {"1|2|50.00|50|SELECT $1 FROM users|", "users"},
		"SHOW SLOW":       {"2|50.00|50.00|100|keyed|SELECT * FROM users WHERE id = $1", "|scatter|SELECT $1 FROM users"},
	} {
		got := ""
		for _, row := range query(t, conn, command).Rows {
			got += string(bytes.Join(row, []byte("|"))) + "\n"
		}
		for _, part := range want {
			if !strings.Contains(got, part) {
				t.Errorf("%s =\n%swant %q in it", command, got, part)
			}
		}
	}
}
