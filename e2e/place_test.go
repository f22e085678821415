package e2e

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"shardproxy/e2e/harness"
)

// TestPlaces gives the rows of a table other places while clients of two proxies read and write it. No client may notice.
func TestPlaces(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: shardCount, Args: []string{"--proxies", "2"}})
	owner := connect(t, c.Proxies[0].DSN)
	for _, sql := range []string{
		"CREATE TABLE users (id int PRIMARY KEY)", "INSERT INTO users SELECT generate_series(1, 5)",
		"CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL REFERENCES users ON DELETE CASCADE)",
		"INSERT INTO projects SELECT i, 1 + i % 5 FROM generate_series(1, 10) i",
		"CREATE TABLE plans (id int PRIMARY KEY, owner int, code text UNIQUE, n int)",
		"INSERT INTO plans SELECT i, i % 7, 'c' || i, 0 FROM generate_series(1, 100) i",
		"CREATE TABLE tracks (id int PRIMARY KEY, project int NOT NULL REFERENCES projects ON DELETE CASCADE, owner int, n int)",
		"INSERT INTO tracks SELECT i, 1 + i % 10, i % 7, 0 FROM generate_series(1, 100) i",
	} {
		owner.must(t, sql)
	}
	for _, test := range []struct {
		table  string
		places []string
	}{
		{"plans", []string{"key = owner", "key = id", "reference"}},
		{"tracks", []string{"reference", "key = owner", "parent = project"}},
	} {
		t.Run(test.table, func(t *testing.T) {
			var writes atomic.Int64
			var over atomic.Bool
			clients := make(chan error)
			for i, p := range c.Proxies {
				reader, writer := connect(t, p.DSN), connect(t, p.DSN)
				go func() { clients <- readPlaced(reader, test.table, &over) }()
				go func() { clients <- writePlaced(writer, test.table, i*50, &writes, &over) }()
			}
			for _, place := range test.places {
				owner.mustf(t, "ALTER TABLE %s SET (shardproxy.%s)", test.table, place)
			}
			over.Store(true)
			for range 2 * len(c.Proxies) {
				if err := <-clients; err != nil {
					t.Error(err)
				}
			}
			if got, want := firstColumn(owner.mustf(t, "SELECT sum(n) FROM %s", test.table)), fmt.Sprint(writes.Load()); got != want {
				t.Errorf("%s updates are left of %s", got, want)
			}
		})
	}

	owner.must(t, "BEGIN")
	owner.must(t, "ALTER TABLE plans SET (shardproxy.key = id)")
	owner.must(t, "ROLLBACK")
	if got := firstColumn(connect(t, c.Proxies[1].DSN).must(t, "SELECT count(*) FROM plans")); got != "100" {
		t.Errorf("%s rows after a change that was taken back, want 100", got)
	}
	line, failed := connect(t, c.Proxies[0].Admin).simple(&entry{sql: "ADD TABLE plans.owner"}).failed()
	if !failed || !strings.HasPrefix(line, "error ERROR 55000 ") {
		t.Errorf("a rule for a table with rows elsewhere: %s, want 55000", line)
	}
}

// readPlaced counts the rows of a table again and again.
func readPlaced(s *session, table string, over *atomic.Bool) error {
	for !over.Load() {
		for _, q := range []struct{ condition, want string }{{"true", "100"}, {"id = 3", "1"}, {"owner = 3", "14"}} {
			tr := s.simple(&entry{sql: "SELECT count(*) FROM " + table + " WHERE " + q.condition})
			if got := firstColumn(tr); got != q.want {
				line, _ := tr.failed()
				return fmt.Errorf("%s has %q rows with %s, want %s: %s", table, got, q.condition, q.want, line)
			}
		}
	}
	return nil
}

// writePlaced updates one row after the other, and counts that.
func writePlaced(s *session, table string, first int, writes *atomic.Int64, over *atomic.Bool) error {
	for i := first; !over.Load(); i++ {
		tr := s.simple(&entry{sql: fmt.Sprintf("UPDATE %s SET n = n + 1 WHERE id = %d", table, 1+i%100)})
		if line, failed := tr.failed(); failed {
			return fmt.Errorf("update of %s: %s", table, line)
		}
		writes.Add(1)
	}
	return nil
}
