package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
)

// newWavesKit is a kit whose schema changes go in waves. Table t has a row on each shard.
func newWavesKit(t *testing.T, backends int) (*kit, *client) {
	t.Helper()
	k := newUpgradedKit(t)
	c := k.connect()
	for shard := range kitShards {
		c.does(fmt.Sprintf("INSERT INTO t VALUES (%d, 'v%d')", k.keyOn(shard, 0), shard))
	}
	k.relimit(func(l *cluster.Live) { l.Waves.Above, l.Pools.Total = 1, backends })
	return k, c
}

// wantOnShards checks how many rows a query has on each shard.
func (k *kit) wantOnShards(sql string, want ...int) {
	k.t.Helper()
	for shard := range kitShards {
		if got := k.count(shard, sql); got != want[shard] {
			k.t.Errorf("shard %d has %d rows of %s, want %d", shard, got, sql, want[shard])
		}
	}
}

// wantEnd checks the end of an answer, before which notices may tell of progress.
func wantEnd(t *testing.T, got, want string) {
	t.Helper()
	if !strings.HasSuffix(strings.ReplaceAll(got, "N:00000 ", ""), want) {
		t.Errorf("the answer is %s, want it to end with %s", got, want)
	}
}

func (k *kit) awaitTrouble(entry int64, text string) {
	k.t.Helper()
	waitFor(k.t, "the journal tells of "+text, func() bool {
		_, why := k.srv.Journal.State().Lacking(entry)
		return strings.Contains(why, text)
	})
}

const addedColumn = "SELECT 1 FROM pg_attribute WHERE attrelid = 't'::regclass AND attname = 'added'"

func TestWavesWithOneConnection(t *testing.T) {
	k, c := newWavesKit(t, 1)
	for _, step := range []struct {
		sql, end string
		journal  bool
	}{
		{"CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint NOT NULL, slug text); CREATE UNIQUE INDEX ON posts (slug)", "C:CREATE INDEX Z:I", true},
		{"BEGIN; ALTER TABLE t ADD added int; INSERT INTO r VALUES (1, 'a'); UPDATE r SET v = now(); COMMIT", "C:COMMIT Z:I", true},
		{"BEGIN; CREATE INDEX ON t (added); SAVEPOINT a; DROP TABLE r; ROLLBACK TO a; COMMIT", "C:COMMIT Z:I", true},
		{"CREATE SCHEMA other; SET search_path = other; CREATE TABLE there (n int); RESET search_path", "C:RESET Z:I", true},
		{"CREATE INDEX ON t (v)", "C:CREATE INDEX Z:I", false},
		{"CREATE DOMAIN small int CHECK (VALUE < 9); ALTER TABLE t ADD d small", "C:ALTER TABLE Z:I", false},
		{"UPDATE t SET v = (SELECT min(v) FROM r)", "E:53300 Z:I", false},
		{"BEGIN; DROP TABLE r; ROLLBACK", "C:ROLLBACK Z:I", false},
		{"INSERT INTO r VALUES (2, 'b'), (3, random())", "C:INSERT 0 2 Z:I", false},
		{"ALTER TABLE t ADD CHECK (v <> 'v2')", "E:23514 Z:I", false},
		{"UPDATE t SET added = 1", "C:UPDATE 3 Z:I", false},
		{"BEGIN; UPDATE t SET added = added + 1; COMMIT", "C:UPDATE 3 C:COMMIT Z:I", false},
		{"ALTER TABLE t ADD b int; UPDATE t SET b = added; ALTER TABLE t ALTER b SET NOT NULL", "C:UPDATE 3 C:ALTER TABLE Z:I", false},
		{"UPDATE t SET added = 9 RETURNING v", "E:53300 Z:I", false},
		{"CREATE UNIQUE INDEX ON t (v)", "E:53300 Z:I", false},
		{"ALTER TABLE posts ADD code text UNIQUE", "C:ALTER TABLE Z:I", false},
	} {
		before := k.srv.Journal.State().Head
		wantEnd(t, c.query(step.sql), step.end)
		if got := k.srv.Journal.State().Head > before; got != step.journal {
			t.Errorf("%s is in the journal: %v, want %v", step.sql, got, step.journal)
		}
	}
	k.relimit(func(l *cluster.Live) { l.Pools.Total = 2 }) // any shard may parse a statement
	wantEnd(t, c.roundTrip(join(run("UPDATE t SET b = b + $1", "5"))...), "C:UPDATE 3 Z:I")
	wantEnd(t, c.roundTrip(join(run("DELETE FROM r WHERE id = $1", "2"))...), "C:DELETE 1 Z:I")
	k.wantOnShards("SELECT 1 FROM t WHERE added = 2 AND b = 7", 1, 1, 1)
	k.wantOnShards("SELECT 1 FROM r HAVING string_agg(v, '' ORDER BY id) = '"+k.ask(0, "SELECT string_agg(v, '' ORDER BY id) FROM r")[0]+"'", 1, 1, 1)
	k.wantOnShards("SELECT 1 FROM pg_constraint WHERE conname = 't_v_check' UNION SELECT n FROM other.there UNION SELECT 1 FROM pg_prepared_xacts", 0, 0, 0)

	c.does("PREPARE u AS UPDATE t SET b = $1")
	wantEnd(t, c.query("EXECUTE u(4)"), "C:UPDATE 3 Z:I")
	k.wantOnShards("SELECT 1 FROM t WHERE b = 4", 1, 1, 1)
	wantEnd(t, c.query("BEGIN; INSERT INTO r VALUES (4); SELECT count(*) FROM t; COMMIT"), "D:3 C:SELECT 1 C:COMMIT Z:I")
}

// TestWavesNoticeLateRows adds rows to an absent shard between a statement and its COMMIT.
func TestWavesNoticeLateRows(t *testing.T) {
	k, c := newWavesKit(t, 1)
	c.does("CREATE TABLE posts (user_id bigint NOT NULL, v text)")
	for i, test := range []struct{ sql, table string }{
		{"CREATE UNIQUE INDEX ON posts (v)", "posts"},
		{"ALTER TABLE posts ADD id serial", "posts"},
		{"ALTER TABLE posts SET (shardproxy.reference)", "posts"},
		{"UPDATE t SET v = 'x'", "t"},
		{"CREATE TABLE unrelated (); DELETE FROM t", "t"},
	} {
		c.does("TRUNCATE posts")
		c.does("BEGIN; " + test.sql)
		k.ask(2, fmt.Sprintf("SET session_replication_role = replica; INSERT INTO %s VALUES (%d, 'late'); SELECT 1", test.table, k.keyOn(2, 1+i)))
		wantEnd(t, c.query("COMMIT"), "E:40001 Z:I")
	}
}

// TestWavesOverwriteNoLaterChange: in PostgreSQL the second writer would wait, and its value would stay.
func TestWavesOverwriteNoLaterChange(t *testing.T) {
	k, c := newWavesKit(t, 2)
	for _, sql := range []string{"UPDATE t SET v = $1", "DELETE FROM t AS x WHERE x.v <> $1 -- all", "WITH n AS (SELECT $1::text AS v) UPDATE t SET v = n.v FROM n;"} {
		for _, end := range []string{"E:40001 Z:I", "C:COMMIT Z:I"} {
			for shard := range kitShards {
				c.does(fmt.Sprintf("DELETE FROM t WHERE user_id = %d; INSERT INTO t VALUES (%[1]d, 'old')", k.keyOn(shard, 0)))
			}
			c.does(fmt.Sprintf("BEGIN; SELECT FROM t WHERE user_id = %d", k.keyOn(0, 0)))
			wantEnd(t, c.roundTrip(join(run(sql, "first"))...), " 3 Z:T")
			if end[0] == 'E' {
				k.ask(2, "SET session_replication_role = replica; UPDATE t SET v = 'second'; SELECT 1")
			}
			wantEnd(t, c.query("COMMIT"), end)
		}
		k.wantOnShards("SELECT 1 FROM t WHERE v <> 'first'", 0, 0, 0)
	}
	k.relimit(func(l *cluster.Live) { l.Pools.Total = 1 })
	wantEnd(t, c.query("BEGIN; UPDATE t SET v = random(); UPDATE t SET v = 'last'; COMMIT"), "C:UPDATE 3 C:UPDATE 3 C:COMMIT Z:I")
	wantEnd(t, c.query("BEGIN; DELETE FROM t WHERE random() < 2"), "E:53300 Z:E")
	wantEnd(t, c.query("ROLLBACK; BEGIN; UPDATE t SET v = (SELECT max(v) FROM t AS o WHERE o.user_id = t.user_id)"), "E:53300 Z:E")
}

// TestWavesFireTriggers: shards replay an UPDATE unless its trigger concerns other shards.
func TestWavesFireTriggers(t *testing.T) {
	k, c := newWavesKit(t, 100)
	c.does(`ALTER TABLE t ADD n int, ADD twice int, ADD UNIQUE (v);
		CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.twice := 2 * NEW.n; IF NEW.n = 3 THEN NEW.v := NEW.v || '!'; END IF; RETURN NEW; END $$;
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO r VALUES (NEW.user_id); RETURN NULL; END $$;
		CREATE TRIGGER touch BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION touch()`)
	k.relimit(func(l *cluster.Live) { l.Pools.Total = 1 })
	wantEnd(t, c.query("UPDATE t SET n = 1"), "C:UPDATE 3 Z:I")
	wantEnd(t, c.query("BEGIN; UPDATE t SET n = n + 1; COMMIT"), "C:UPDATE 3 C:COMMIT Z:I")
	wantEnd(t, c.query("UPDATE t SET n = 3"), "E:53300 Z:I")
	c.does("CREATE TRIGGER note AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note()")
	wantEnd(t, c.query("UPDATE t SET n = 4 WHERE v <> 'v0' || ''"), "E:53300 Z:I")
	k.wantOnShards("SELECT 1 FROM t WHERE twice = 4", 1, 1, 1)
}

// TestWavesNoticeALostEntry: the first shard goes back by one entry, as in a failover, and gives its number again.
func TestWavesNoticeALostEntry(t *testing.T) {
	k, c := newWavesKit(t, 100)
	const undo = "ALTER TABLE t DROP lost; UPDATE shardproxy.journal_position SET applied = 0, stamp = 0; DELETE FROM shardproxy.journal; SELECT 1"
	blocker := k.connect()
	blocker.does(fmt.Sprintf("BEGIN; SELECT FROM t WHERE user_id = %d", k.keyOn(2, 0)))
	answer := c.ask("ALTER TABLE t ADD lost int")
	k.awaitTrouble(1, "oldest transaction")
	waitFor(t, "one shard lacks the entry", func() bool { return k.srv.Journal.State().Behind[1] == 1 })
	k.ask(0, undo)
	wantEnd(t, <-answer, "E:08007 Z:I")
	answer = c.ask("ALTER TABLE t ADD added int")
	waitFor(t, "the number is given again", func() bool { return k.srv.Journal.State().Head == 1 })
	waitFor(t, "no attempt with the lost entry is left", func() bool {
		return k.count(2, "SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'ALTER TABLE t ADD added%'") > 0
	})
	blocker.does("COMMIT")
	k.awaitTrouble(1, "has lost")
	k.ask(1, undo)
	if err := k.srv.Journal.Retry(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantEnd(t, <-answer, "C:ALTER TABLE Z:I")
	k.wantOnShards(addedColumn, 1, 1, 1)
}

func TestNowAsAParameter(t *testing.T) {
	c := newKit(t).connect()
	c.does("ALTER TABLE r ADD at timestamptz")
	const insert = "INSERT INTO r VALUES (1, $1, $2)"
	wantEnd(t, c.roundTrip(join(run(insert, "x", "NOW()"))...), "E:0A000 Z:I")
	wantEnd(t, c.roundTrip(join(run(insert, "now", "2020-01-01"))...), "C:INSERT 0 1 Z:I")
}

func TestWavesCopyAReferenceTable(t *testing.T) {
	k, c := newWavesKit(t, 2)
	c.does("CREATE TABLE tags (id serial PRIMARY KEY, name text, code text DEFAULT 'c' || nextval('tags_id_seq'))")
	load := func(sql, data, end string) {
		t.Helper()
		wantEnd(t, c.roundTrip(&pgproto3.Query{String: sql}, &pgproto3.CopyData{Data: []byte(data)}, &pgproto3.CopyDone{}), end)
	}
	load("COPY r FROM STDIN", "", "C:COPY 0 Z:I")
	load("COPY r FROM STDIN", "1\ta\n1\tb\n", "E:23505 Z:I")
	load("COPY tags (name) FROM STDIN CSV HEADER", "name\na\nb", "C:COPY 2 Z:I")
	c.does("BEGIN")
	load("COPY r FROM STDIN", "1\ta\n2\tb\n", "C:COPY 2 Z:T")
	c.want(fmt.Sprintf("SELECT count(*) FROM t, r WHERE user_id = %d", k.keyOn(2, 0)), "T D:2 C:SELECT 1 Z:T")
	c.does("COMMIT")
	k.wantOnShards("SELECT 1 FROM r", 2, 2, 2)
	const all = "string_agg(tags::text, '' ORDER BY id)"
	k.wantOnShards("SELECT 1 FROM tags HAVING "+all+" = '"+k.ask(0, "SELECT "+all+" FROM tags")[0]+"'", 1, 1, 1)
}

// TestWavesKeepOneOrder: the absent shards would drop the table that the first one has not found.
func TestWavesKeepOneOrder(t *testing.T) {
	k, c := newWavesKit(t, 100)
	c.does("BEGIN; ALTER TABLE t ADD added int; DROP TABLE IF EXISTS later")
	k.connect().does("CREATE TABLE later (name text)")
	wantEnd(t, c.query("COMMIT"), "E:40001 Z:I")
	k.wantOnShards("SELECT count(*) FROM later", 1, 1, 1)

	c.does("BEGIN; CREATE TABLE unrelated (); DROP MATERIALIZED VIEW IF EXISTS total")
	k.connect().does("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM t") // all shards run it at once
	wantEnd(t, c.query("COMMIT"), "E:40001 Z:I")
}

func TestWavesLetAShardCatchUp(t *testing.T) {
	k, c := newWavesKit(t, 100)
	k.away(2)
	wantEnd(t, c.query("ALTER TABLE t ADD added int DEFAULT 7; INSERT INTO r VALUES (1)"), "Z:I")
	wantEnd(t, c.query("ALTER TABLE t DROP v"), "N:01000 C:ALTER TABLE Z:I")
	wantEnd(t, c.query("ALTER TABLE t RENAME added TO other"), "E:57P03 Z:I")
	k.wantOnShards(addedColumn, 1, 1, 0)
	if err := k.srv.Journal.Pause(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	k.mid[2].refuseAll(false)
	other := k.beside(func(*cluster.Config) {}) // it knows of the changes only by the first shard
	other.connect().want(fmt.Sprintf("SELECT added FROM t, r WHERE user_id = %d", k.keyOn(2, 0)), "T D:7 C:SELECT 1 Z:I")
	if err := other.srv.Journal.Pause(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "all shards have both changes", func() bool { return other.srv.Journal.State().Done == 2 })
}

// TestWavesQueueNoClient: a client gets its answer although the change waits for a lock that nobody frees before.
func TestWavesQueueNoClient(t *testing.T) {
	k, c := newWavesKit(t, 100)
	for shard := range 2 {
		blocker, write := k.connect(), fmt.Sprintf("UPDATE t SET v = 'x' WHERE user_id = %d", k.keyOn(shard, 0))
		blocker.does(fmt.Sprintf("BEGIN; SELECT FROM t WHERE user_id = %d", k.keyOn(shard, 0)))
		answer := c.ask(fmt.Sprintf("ALTER TABLE t ADD c%d int", shard))
		waitFor(t, "the change waits", func() bool {
			return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted AND mode = 'AccessExclusiveLock'") > 0
		})
		if k.connect().want(write, "C:UPDATE 1 Z:I"); shard > 0 {
			k.awaitTrouble(2, "oldest transaction")
		}
		blocker.does(write + "; COMMIT")
		wantEnd(t, <-answer, "C:ALTER TABLE Z:I")
	}
	k.wantOnShards("SELECT 1 FROM t WHERE c0 IS NULL AND c1 IS NULL", 1, 1, 1)
}

func TestWavesRetryAFailedShard(t *testing.T) {
	k, c := newWavesKit(t, 100)
	k.ask(1, "CREATE SEQUENCE in_the_way; SELECT 1")
	answer := c.ask("CREATE INDEX in_the_way ON t (user_id)")
	k.awaitTrouble(1, "already exists")
	k.cancel(c)
	wantEnd(t, <-answer, "N:01000 C:CREATE INDEX Z:I")
	c.want("SELECT count(*) FROM t", "T D:3 C:SELECT 1 Z:I")
	k.ask(1, "DROP SEQUENCE in_the_way; SELECT 1")
	if err := k.srv.Journal.Retry(t.Context()); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "all shards have the change", func() bool { return k.srv.Journal.State().Done == 1 })
	k.wantOnShards("SELECT 1 FROM pg_indexes WHERE indexname = 'in_the_way'", 1, 1, 1)
}

func TestWavesKeepTheRole(t *testing.T) {
	k, _ := newWavesKit(t, 100)
	c := k.connectAs("plain")
	c.does("SET ROLE lent; CREATE TABLE mine (user_id bigint)")
	c.does("ALTER TABLE mine RENAME TO ours")
	k.wantOnShards("SELECT 1 FROM pg_tables WHERE tablename = 'ours' AND tableowner = 'lent'", 1, 1, 1)
	c.fails("ALTER TABLE t ADD added int", "42501")
	for _, sql := range []string{"SELECT shardproxy.journal_advance(2, 1, '7b7d', '')", "TABLE shardproxy.journal", "UPDATE shardproxy.journal_position SET applied = 9"} {
		if _, err := k.as("plain", 0)(t.Context(), sql); err == nil || !strings.Contains(err.Error(), "42501") {
			t.Errorf("%s = %v, want 42501", sql, err)
		}
	}
}

// TestWavesEndADeadlock: a client keeps the last shard from preparing, and then waits for a part that is prepared.
func TestWavesEndADeadlock(t *testing.T) {
	k, c := newWavesKit(t, 100)
	other := k.connect()
	other.does(fmt.Sprintf("BEGIN; SELECT FROM t WHERE user_id = %d", k.keyOn(2, 0)))
	answer := c.ask("ALTER TABLE t RENAME v TO added")
	waitFor(t, "a part is prepared", func() bool { return k.prepared() == 1 })
	other.fails(fmt.Sprintf("SELECT FROM t WHERE user_id = %d", k.keyOn(1, 0)), "40P01")
	wantEnd(t, <-answer, "C:ALTER TABLE Z:I")
	k.wantOnShards(addedColumn, 1, 1, 1)
}

// TestServerBarrier: a decision waits for the barrier that another database of its server has raised, and a restore point leaves none behind.
func TestServerBarrier(t *testing.T) {
	k, c := newWavesKit(t, 100)
	const gid = "'shardproxy:other:s3:barrier!0:s3'"
	waited := false
	for try := 0; try < 5 && !waited; try++ { // the barrier expires on a machine that stalls
		k.ask(2, "BEGIN; PREPARE TRANSACTION "+gid+"; SELECT 1")
		answer := c.ask("UPDATE t SET v = 'x'")
		waitFor(t, "the decision waits, or is made", func() bool {
			waited = k.count(0, "SELECT 1 FROM pg_locks WHERE classid = 1935827314") > 0
			return waited || len(answer) > 0
		})
		k.pg.Exec(t, shardDatabases()[2], "ROLLBACK PREPARED "+gid)
		wantEnd(t, <-answer, "C:UPDATE 3 Z:I")
	}
	if !waited {
		t.Error("no decision has waited for the barrier")
	}
	waitFor(t, "a restore point is made", func() bool {
		marks, err := k.srv.RestorePoint(t.Context(), k.srv.Snapshot(), transaction.PointRequest{Name: "p"})
		return err == nil && len(marks) == kitShards && marks[2].LSN != "" && k.prepared() == 0
	})
}
