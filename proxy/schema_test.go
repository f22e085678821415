package proxy

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// schemaDiffers compares what the proxy knows of the tables with what the first shard has.
func (k *kit) schemaDiffers() string {
	k.t.Helper()
	whole, err := inspect.LoadSchemaAlone(k.t.Context(), inspect.Over(k.pg.Connect(k.t, shardDatabases()[0]).PgConn()), topology.DefaultKeyRules())
	if err != nil {
		k.t.Fatal(err)
	}
	known := k.srv.Snapshot().Schema
	diff := cmp.Diff(whole.Tables, known.Tables)
	if diff == "" && !whole.Same(known) {
		return "something besides the tables"
	}
	return diff
}

// TestSchemaFollowsChanges holds that the proxy knows each change of the schema once the client has its answer, though it reads only what has changed.
func TestSchemaFollowsChanges(t *testing.T) {
	k := newKit(t)
	c := k.connectAs("plain")
	c.query("CREATE TABLE first (user_id bigint)")
	wholes := k.srv.Schema.Wholes.Load()
	for _, sql := range []string{
		"CREATE TABLE u (user_id bigint PRIMARY KEY, code text UNIQUE)", "CREATE UNIQUE INDEX ON first (user_id)",
		"ALTER TABLE u ADD COLUMN more int UNIQUE", "DROP TABLE u",
		"BEGIN; CREATE TABLE u (user_id bigint PRIMARY KEY, code text UNIQUE); " +
			"CREATE TABLE o (user_id bigint, id int UNIQUE); SELECT FROM u; DROP TABLE u; COMMIT",
	} {
		if answer := c.query(sql); strings.Contains(answer, "E:") {
			t.Errorf("%s: %s, want an answer that has no error", sql, answer)
		}
		if n := k.srv.Schema.Wholes.Load(); n != wholes {
			t.Errorf("%s: the whole schema was read, and only relations have changed", sql)
			wholes = n
		}
		if diff := k.schemaDiffers(); diff != "" {
			t.Errorf("%s (-shard +proxy):\n%s", sql, diff)
		}
	}
	for _, sql := range []string{
		"BEGIN; CREATE FUNCTION f() RETURNS int LANGUAGE sql STABLE AS 'SELECT 1'; COMMIT; BEGIN; " +
			"CREATE TABLE z (id int); COMMIT; CREATE TABLE y (id int)",
		"CREATE TABLE a (user_id bigint, name text)", "CREATE INDEX ON a (name)", "ALTER TABLE a ADD COLUMN note varchar(5) DEFAULT 'x'",
		"CREATE VIEW v AS SELECT name FROM a", "ALTER TABLE a RENAME COLUMN name TO title", "CREATE TABLE b AS SELECT 1 AS user_id", "DROP TABLE b",
		"BEGIN; CREATE TABLE c (id int); SAVEPOINT s; CREATE TABLE d (id int); DROP TABLE a CASCADE; " +
			"ROLLBACK TO s; ALTER TABLE c ADD note text; COMMIT",
		"BEGIN ISOLATION LEVEL REPEATABLE READ; ALTER TABLE c DROP COLUMN note; COMMIT",
		"BEGIN; DROP TABLE c; ROLLBACK", "ALTER TABLE c RENAME TO e", "DROP TABLE a CASCADE",
	} {
		if answer := c.query(sql); strings.Contains(answer, "E:") {
			t.Errorf("%s: %s, want an answer that has no error", sql, answer)
		}
		if diff := k.schemaDiffers(); diff != "" {
			t.Errorf("%s (-shard +proxy):\n%s", sql, diff)
		}
	}
	for i := range kitShards {
		k.ask(i, "ALTER TABLE e ADD COLUMN more int")
	}
	k.srv.SchemaChanged() // as another proxy would tell
	waitFor(t, "a change by somebody else is read", func() bool { return k.schemaDiffers() == "" })

	var sessions sync.WaitGroup
	for i := range 4 {
		c := k.connectAs("plain")
		sessions.Go(func() {
			for n := range 5 {
				c.query(fmt.Sprintf("CREATE TABLE t%d_%d (id int)", i, n))
				c.query(fmt.Sprintf("ALTER TABLE t%d_%d ADD note text", i, n))
			}
		})
	}
	sessions.Wait()
	if diff := k.schemaDiffers(); diff != "" {
		t.Errorf("several at a time (-shard +proxy):\n%s", diff)
	}
}

// TestSchemaIsReadBehindLockedCatalog: a read of the changed schema that times out at Parse or Bind begins again.
func TestSchemaIsReadBehindLockedCatalog(t *testing.T) {
	k := newKit(t)
	c, locker := k.connect(), k.directTo(shardDatabases()[0])
	c.does("BEGIN")
	locker.does("BEGIN; LOCK pg_policy")
	c.send(join(run("CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'"))...)
	waits := map[string]bool{}
	waitFor(t, "a second read of the schema", func() bool {
		for _, since := range k.ask(0, "SELECT waitstart FROM pg_locks WHERE waitstart IS NOT NULL AND relation = 'pg_policy'::regclass") {
			waits[since] = true
		}
		return len(waits) > 1 || k.count(0, "SELECT 1 FROM pg_locks WHERE waitstart < now() - interval '1s'") > 0
	})
	locker.does("COMMIT")
	if got := c.roundTrip(); !strings.HasSuffix(got, "C:CREATE FUNCTION Z:T") {
		t.Errorf("CREATE FUNCTION gives %s, want its tag", got)
	}
}
