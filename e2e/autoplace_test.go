package e2e

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestAutoPlacement: with the setting, the coordinator shards a reference table that the clients of both proxies keep writing. A table that a user has
// placed stays as it is.
func TestAutoPlacement(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 4, Args: []string{"--proxies", "2", "--servers", "1", "--reference", "ruled"}})
	sessions := []*session{connect(t, c.Proxies[0].DSN), connect(t, c.Proxies[1].DSN)}
	sessions[0].must(t, "CREATE TABLE visits (id int PRIMARY KEY, n int); CREATE TABLE ruled (id int PRIMARY KEY, n int)")
	console := func(command string) string {
		rows, err := rowsAt(t.Context(), c.Proxies[1].Admin, command)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(rows)
	}
	rows := 0
	work := func() {
		rows++
		s := sessions[rows%2]
		s.mustf(t, "INSERT INTO visits VALUES (%d, 0)", rows)
		s.mustf(t, "UPDATE visits SET n = n + 1 WHERE id = %d", rows)
		s.mustf(t, "SELECT n FROM visits WHERE id = %d", rows)
		if rows%8 == 0 {
			s.mustf(t, "INSERT INTO ruled VALUES (%d, 0)", rows)
		}
	}
	for range 100 {
		work()
	}
	if journal := console("SHOW AUTO PLACEMENT"); journal != "[]" {
		t.Errorf("without the setting, the journal is %s", journal)
	}

	for _, p := range c.Proxies {
		connect(t, p.Admin).must(t, "SET placement.auto_every = '1s'")
		connect(t, p.Admin).must(t, "SET placement.auto_statements = 100")
		connect(t, p.Admin).must(t, "SET placement.auto = true")
	}
	var journal string
	waitFor(t, "a step", func() bool {
		work()
		if now := console("SHOW AUTO PLACEMENT"); now != journal {
			journal = now
			t.Log(journal)
		}
		return strings.Contains(journal, " applied public.visits") || strings.Contains(journal, " failed ")
	})
	if !strings.Contains(journal, "applied public.visits: key id") || !strings.Contains(journal, `shardctl table place '"public"."visits"' --reference`) {
		t.Errorf("the journal is %s, want the step with its way back", journal)
	}
	waitFor(t, "visits to be sharded", func() bool { return strings.Contains(console("SHOW TABLES"), "public visits sharded id") })
	if tables := console("SHOW TABLES"); !strings.Contains(tables, "public ruled reference") {
		t.Errorf("the tables are %s, want ruled as its rule says", tables)
	}
	if got, want := firstColumn(sessions[1].must(t, "SELECT count(*) || ' ' || sum(n) FROM visits")), fmt.Sprint(rows, rows); got != want {
		t.Errorf("visits has rows and updates %s, want %s", got, want)
	}
}
