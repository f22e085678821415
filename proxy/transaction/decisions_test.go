package transaction

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"shardproxy/internal/postgres"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// TestInstallAgainstOthers makes the table of decisions while somebody else makes the schema that it is in, as `fence install` and
// other proxies do. Whatever PostgreSQL then refuses, the table must be there afterwards.
func TestInstallAgainstOthers(t *testing.T) {
	for _, test := range []struct{ name, before, during string }{
		{"schema", "", "CREATE SCHEMA shardproxy"},
		{"rights on the schema", "CREATE SCHEMA shardproxy", "GRANT USAGE ON SCHEMA shardproxy TO PUBLIC"},
		{"all of it", "", fence.CommitsSQL},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCluster(t, 1, postgres.Superuser)
			db := c.Databases[0]
			c.PG.Exec(t, db, test.before)
			other := c.PG.Connect(t, db)
			exec := func(sql string) {
				t.Helper()
				if _, err := other.PgConn().Exec(t.Context(), sql).ReadAll(); err != nil {
					t.Fatal(err)
				}
			}
			exec("BEGIN")
			exec(test.during)
			made := make(chan error, 1)
			go func() { made <- c.decisions.Install(t.Context(), &c.Map.Shards[0]) }()
			c.Await("Install waits for the other", 5*time.Second, func() bool {
				return len(c.Query(0, "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = '"+db+"'")) == 1
			})
			exec("COMMIT")
			if err := <-made; err != nil {
				t.Error(err)
			}
			if len(c.Query(0, "SELECT 1 FROM pg_tables WHERE schemaname = 'shardproxy' AND tablename = 'commits'")) != 1 {
				t.Error("there is no table of decisions")
			}
		})
	}
}

// TestInstallWithoutCreate names the grant that is missing.
func TestInstallWithoutCreate(t *testing.T) {
	c := newCluster(t, 1, "plain")
	c.PG.Exec(t, "postgres", "DROP ROLE IF EXISTS plain; CREATE ROLE plain LOGIN")
	err := c.decisions.Install(t.Context(), &c.Map.Shards[0])
	if refused, _ := errors.AsType[*wire.Error](err); refused == nil || !strings.Contains(refused.Hint, "GRANT CREATE ON DATABASE") {
		t.Errorf("Install() = %v, want a hint with the grant", err)
	}
}

// TestOutcome asks for transactions that were committed, and for one that was not: that one never will be.
func TestOutcome(t *testing.T) {
	c := newCluster(t, 1, postgres.Superuser)
	first := &c.Map.Shards[0]
	if err := c.decisions.Install(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	committed, open := NewGID("kit", "s1"), NewGID("kit", "s1")
	c.Query(0, "INSERT INTO shardproxy.commits (gid) VALUES ('"+committed+"')")
	for range 2 {
		for gid, want := range map[string]bool{committed: true, open: false} {
			if got, err := c.decisions.Outcome(t.Context(), first, gid); got != want || err != nil {
				t.Errorf("Outcome(%s) = %v, %v, want %v", gid, got, err, want)
			}
		}
	}
	if _, err := c.PG.Connect(t, c.Databases[0]).Exec(t.Context(), "INSERT INTO shardproxy.commits (gid) VALUES ('"+open+"')"); err == nil {
		t.Error("a transaction commits after Outcome has said that it did not")
	}
}

// TestForget deletes decisions that nobody needs.
func TestForget(t *testing.T) {
	c := newCluster(t, 2, postgres.Superuser)
	if err := c.decisions.Install(t.Context(), &c.Map.Shards[0]); err != nil {
		t.Fatal(err)
	}
	c.prepare(1, "waits:s2")
	c.Query(0, `INSERT INTO shardproxy.commits (gid, at, aborted, participants) VALUES
		('new', now(), false, '{s2}'), ('over', now() - interval '1 hour', false, '{s2}'), ('waits', now() - interval '1 hour', false, '{s2}'),
		('tombstone', now() - interval '1 hour', true, '{}'), ('unknown', now() - interval '1 hour', false, '{s2,s9}')`)
	c.Query(0, "INSERT INTO shardproxy.commits (gid, at, participants) SELECT i, now() - interval '1 hour', '{s2}' FROM generate_series(1, 2500) i")
	place := int64(0)
	for c.Map.Owner(topology.HashInt(place)) != 1 {
		place++
	}
	c.Query(1, "BEGIN; INSERT INTO t VALUES (2, 'prepared'); PREPARE TRANSACTION 'waits by place:s2'")
	for gid, epoch := range map[string]topology.Epoch{"over by place": c.Map.Epoch, "waits by place": c.Map.Epoch, "of a later map": c.Map.Epoch + 1} {
		c.Query(0, fmt.Sprintf("INSERT INTO shardproxy.commits (gid, at, participants) VALUES ('%s', now() - interval '1 hour', '{%s%d}')",
			gid, fmt.Sprintf("#%d:", epoch), place))
	}
	if err := c.decisions.forget(t.Context(), c.Map, &c.Map.Shards[0]); err != nil {
		t.Fatal(err)
	}
	var left []string
	for _, row := range c.Query(0, "SELECT gid FROM shardproxy.commits ORDER BY gid") {
		left = append(left, row[0])
	}
	if got, want := strings.Join(left, " "), "new of a later map tombstone unknown waits waits by place"; got != want {
		t.Errorf("left: %s, want %s", got, want)
	}
}
