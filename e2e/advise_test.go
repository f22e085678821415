package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestAdvise follows docs/operate/advise.md. One proxy serves the application, and shardctl asks the other one.
func TestAdvise(t *testing.T) {
	needCluster(t)
	ctl := buildShardctl(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 2, Args: []string{"--proxies", "2", "--servers", "1"}})
	app := connect(t, c.Proxies[0].DSN)
	app.must(t, "CREATE TABLE remarks (id serial PRIMARY KEY, user_id int, topic int); "+
		"INSERT INTO remarks (user_id, topic) SELECT n % 7, n FROM generate_series(1, 100) n")
	run := func(status int, want string, args ...string) string {
		t.Helper()
		out, got := ctl.run(t, c.Proxies[1].DSN, append([]string{"advise"}, args...)...)
		if got != status || !regexp.MustCompile(want).MatchString(out) {
			t.Fatalf("shardctl advise %v: exit status %d, want %d and %s:\n%s", args, got, status, want, out)
		}
		return out
	}
	waitFor(t, "the other proxy", func() bool {
		peers, err := rowsAt(t.Context(), c.Proxies[1].Admin, "SHOW PEERS")
		tables, _ := rowsAt(t.Context(), c.Proxies[1].Admin, "SHOW TABLES")
		return err == nil && len(peers) == 1 && strings.Contains(fmt.Sprint(tables), "remarks")
	})
	run(0, "count calls from now on", "--reset")
	for n := range 20 {
		app.must(t, fmt.Sprintf("INSERT INTO remarks (user_id, topic) VALUES (1, %d)", n))
		app.must(t, fmt.Sprintf("SELECT count(*) FROM remarks WHERE topic = %d", n))
	}
	file := filepath.Join(t.TempDir(), "placement.toml")
	run(0, `(?s)40 calls.*ON 16 SHARDS.*remarks .*key topic.*id_entries = off.*Nothing was changed`, "--shards", "16", "--save", file)
	if text := harness.ReadFile(t, file); !strings.Contains(text, "public.remarks.topic") {
		t.Errorf("the file lacks the key of remarks:\n%s", text)
	}
	run(2, "--shards takes", "--shards", "0")
	run(0, `(?s)key topic.*placement.back.toml`, "--apply", "--save", file)
	run(0, `(?s)remarks .*id_entries = off.*Nothing was changed`) // that step needs its own flag
	run(0, "id_entries = off", "--apply", "--id-entries-off", "--save", filepath.Join(t.TempDir(), "weaker.toml"))
	run(0, "No change of a placement pays")
	if rows, err := queryLines(t.Context(), c.Proxies[0].DSN, "SELECT count(*) FROM remarks"); err != nil || fmt.Sprint(rows) != "[120]" {
		t.Errorf("remarks has %v rows, %v, want 120", rows, err)
	}
}
