package proxy

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
)

// newWavesKit is a kit that counts as a large cluster. Table t has a row on each shard.
func newWavesKit(t *testing.T, backends int) (*kit, *client) {
	t.Helper()
	k := newKit(t)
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

// without runs f while a shard is away.
func (k *kit) without(shard int, f func()) {
	k.t.Helper()
	k.away(shard)
	k.srv.Pools.CloseIdle(fmt.Sprint("s", shard+1))
	f()
	k.mid[shard].refuseAll(false)
}

func (k *kit) pauseJournal(paused bool) {
	k.t.Helper()
	if err := k.srv.Journal.Pause(k.t.Context(), paused); err != nil {
		k.t.Fatal(err)
	}
}

// retryJournal waits until all shards have all entries.
func (k *kit) retryJournal() {
	k.t.Helper()
	if err := k.srv.Journal.Retry(k.t.Context()); err != nil {
		k.t.Fatal(err)
	}
	waitFor(k.t, "all shards have all entries", func() bool {
		state := k.srv.Journal.State()
		return state.Done == state.Head
	})
}

// wantOneSchema checks that all shards have the same columns, indexes and triggers.
func (k *kit) wantOneSchema() {
	k.t.Helper()
	const schema = `SELECT concat_ws(' ', table_schema, table_name, column_name, data_type, is_nullable, column_default) FROM information_schema.columns
		WHERE table_schema IN ('public', 'other') UNION SELECT indexdef FROM pg_indexes WHERE schemaname = 'public'
		UNION SELECT concat(tgrelid::regclass, ' ', tgname) FROM pg_trigger WHERE NOT tgisinternal AND tgrelid::regclass::text !~ '^shardproxy' ORDER BY 1`
	want := strings.Join(k.ask(0, schema), "\n")
	for shard := 1; shard < kitShards; shard++ {
		if got := strings.Join(k.ask(shard, schema), "\n"); got != want {
			k.t.Errorf("shard %d has\n%s\nand the first one\n%s", shard, got, want)
		}
	}
}

func TestJournalTakesWhatCommutes(t *testing.T) {
	k, c := newWavesKit(t, 100)
	c.does("CREATE TABLE versions (n int); ALTER TABLE versions SET (shardproxy.single); INSERT INTO r VALUES (1)")
	c.does("CREATE DOMAIN small int CHECK (VALUE < 9)")
	if head := k.srv.Journal.State().Head; head != 0 {
		t.Errorf("the journal has %d entries while all shards answer, want none", head)
	}
	k.relimit(func(l *cluster.Live) { l.Pools.Failover = 0 })
	k.without(2, func() {
		for _, sql := range []string{
			"CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint NOT NULL REFERENCES t, slug text); CREATE UNIQUE INDEX ON posts (slug)",
			"BEGIN; LOCK versions; ALTER TABLE t ADD added int NOT NULL DEFAULT 7; INSERT INTO versions VALUES (1); COMMIT",
			"BEGIN; CREATE INDEX kept ON t (added); SAVEPOINT a; ALTER TABLE t ADD undone int; ROLLBACK TO a; COMMIT",
			"CREATE SCHEMA other; SET search_path = other; CREATE TABLE there (n int); RESET search_path",
			"DO $$ BEGIN ALTER TABLE t ADD in_block int; END $$",
			"ALTER TABLE r ADD n int DEFAULT 1; ALTER TABLE t ALTER added DROP NOT NULL",
		} {
			if got := c.query(sql); strings.Contains(got, "E:") || !strings.Contains(got, "N:01000") {
				t.Fatalf("%s = %s, want a warning of the shard that lacks it", sql, got)
			}
		}
		for _, sql := range []string{
			"TRUNCATE posts", "DROP TABLE posts", "ALTER TABLE t DROP added", "ALTER TABLE t ALTER added TYPE bigint",
			"ALTER TABLE t ALTER added SET DEFAULT 8",
			"ALTER TABLE t ADD x text NOT NULL DEFAULT current_schema", "ALTER TABLE t ADD x timestamptz DEFAULT now()",
			"ALTER TABLE t ADD x date DEFAULT 'today'",
			"ALTER TABLE t ADD x small", "ALTER TABLE t ADD x serial", "ALTER TABLE t ADD CHECK (added < 9) NOT VALID",
			"ALTER TABLE r ADD user_id bigint DEFAULT 1",
			"CREATE INDEX ON t (v)", "DROP INDEX kept", "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
			"DO $$ BEGIN IF EXISTS (SELECT FROM t) THEN ALTER TABLE t ADD x int; END IF; END $$",
			"ALTER TABLE t ADD x int; INSERT INTO r VALUES (2)", "ALTER TABLE t ADD x int; UPDATE t SET x = 1",
		} {
			if got := c.query(sql); !strings.HasSuffix(got, "E:57P03 Z:I") {
				t.Errorf("%s = %s, want 57P03", sql, got)
			}
		}
		k.wantOnShards(addedColumn, 1, 1, 0)
		k.pauseJournal(true)
	})
	other := k.beside(func(*cluster.Config) {}) // it knows of the changes only by the first shard
	other.connect().want(fmt.Sprintf("SELECT added, n FROM t, r WHERE user_id = %d", k.keyOn(2, 0)), "T D:7,1 C:SELECT 1 Z:I")
	k.wantOneSchema()
}

// TestJournalGivesOneShape: a proxy that has not heard of an entry reads from a shard that lacks it.
func TestJournalGivesOneShape(t *testing.T) {
	k, c := newWavesKit(t, 100)
	reader := k.beside(func(cfg *cluster.Config) { cfg.Waves.Above = 1 }).connect()
	for i := range 2 {
		k.without(2, func() {
			c.does(fmt.Sprintf("ALTER TABLE t ADD c%d int", i))
			k.pauseJournal(true)
		})
		waitFor(t, "the reader has a new connection", func() bool {
			return !strings.Contains(reader.query(fmt.Sprintf("SELECT FROM t WHERE user_id = %d", k.keyOn(2, 0))), "E:")
		})
		reader.want(fmt.Sprintf("SELECT to_jsonb(t) ? 'c%d' FROM t", i)+[]string{"", " ORDER BY v"}[i], "T D:t D:t D:t C:SELECT 3 Z:I")
		k.pauseJournal(false)
	}
}

// TestJournalNoticesALostEntry: the first shard goes back by one entry, as in a failover, and gives its number again.
func TestJournalNoticesALostEntry(t *testing.T) {
	k, c := newWavesKit(t, 100)
	const undo = "DROP SEQUENCE lost; UPDATE shardproxy.journal_position SET applied = 0, stamp = 0; DELETE FROM shardproxy.journal; SELECT 1"
	k.without(2, func() {
		k.pauseJournal(true)
		answer := c.ask("CREATE SEQUENCE lost")
		waitFor(t, "the entry is committed", func() bool { return k.srv.Journal.State().Head == 1 && k.prepared() == 0 })
		k.ask(0, undo)
		wantEnd(t, <-answer, "E:08007 Z:I")
		k.pauseJournal(false)
		k.without(1, func() { c.does("ALTER TABLE t ADD added int") })
	})
	k.awaitTrouble(1, "has lost")
	k.ask(1, undo)
	k.retryJournal()
	k.wantOnShards(addedColumn, 1, 1, 1)
}

// TestJournalKeepsOneOrder: the absent shard would create the index that the others have skipped.
func TestJournalKeepsOneOrder(t *testing.T) {
	k, c := newWavesKit(t, 100)
	c.does("CREATE INDEX taken ON r (id)")
	k.without(2, func() { c.does("BEGIN; CREATE INDEX IF NOT EXISTS taken ON t (user_id)") })
	k.connect().does("DROP INDEX taken")
	wantEnd(t, c.query("COMMIT"), "E:40001 Z:I")
	k.wantOneSchema()
}

func TestJournalRetriesAFailedShard(t *testing.T) {
	k, c := newWavesKit(t, 100)
	k.ask(1, "CREATE SEQUENCE in_the_way; SELECT 1")
	k.without(1, func() { c.does("CREATE INDEX in_the_way ON t (user_id)") })
	k.awaitTrouble(1, "already exists")
	c.fails("SELECT count(*) FROM t", "57P03")
	k.ask(1, "DROP SEQUENCE in_the_way; SELECT 1")
	k.retryJournal()
	k.wantOnShards("SELECT 1 FROM pg_indexes WHERE indexname = 'in_the_way'", 1, 1, 1)
}

// TestJournalOfThePreviousRelease: its entries may drop objects and write rows, and only the first shard has run them.
func TestJournalOfThePreviousRelease(t *testing.T) {
	k, _ := newWavesKit(t, 100)
	const drop, insert = "ALTER TABLE t DROP v", "INSERT INTO r VALUES (1)"
	at := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	body := fmt.Sprintf(`{"number":1,"at":%q,"role":%q,"statement":%q,"tables":[],"steps":[{"sql":%q},{"sql":%q,"rows":1}]}`,
		at.Format(time.RFC3339), k.super, drop, base64.StdEncoding.EncodeToString([]byte(drop)), base64.StdEncoding.EncodeToString([]byte(insert)))
	k.ask(0, fmt.Sprintf(`SET LOCAL session_replication_role = replica; %s; %s; UPDATE shardproxy.journal_position SET applied = 1, stamp = %d;
		INSERT INTO shardproxy.journal VALUES (1, %[3]d, '\x%s'); SELECT 1`, drop, insert, at.UnixNano(), hex.EncodeToString([]byte(body))))
	k.retryJournal()
	k.wantOnShards("SELECT 1 FROM r", 1, 1, 1)
	k.wantOneSchema()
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
		k.connect().want(write, "C:UPDATE 1 Z:I")
		k.connect().want("SELECT count(*) FROM t", "T D:3 C:SELECT 1 Z:I")
		blocker.does(write + "; COMMIT")
		wantEnd(t, <-answer, "C:ALTER TABLE Z:I")
	}
	k.wantOnShards("SELECT 1 FROM t WHERE c0 IS NULL AND c1 IS NULL", 1, 1, 1)
}

func TestWavesKeepTheRole(t *testing.T) {
	k, _ := newWavesKit(t, 100)
	c := k.connectAs("plain")
	c.does("SET ROLE lent")
	k.without(2, func() { c.does("CREATE TABLE mine (user_id bigint)") })
	c.does("ALTER TABLE mine RENAME TO ours")
	k.wantOnShards("SELECT 1 FROM pg_tables WHERE tablename = 'ours' AND tableowner = 'lent'", 1, 1, 1)
	c.fails("ALTER TABLE t ADD added int", "42501")
	for _, sql := range []string{
		"SELECT shardproxy.journal_advance(2, 1, '7b7d', '')", "TABLE shardproxy.journal", "UPDATE shardproxy.journal_position SET applied = 9",
	} {
		if _, err := k.as("plain", 0)(t.Context(), sql); err == nil || !strings.Contains(err.Error(), "42501") {
			t.Errorf("%s = %v, want 42501", sql, err)
		}
	}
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
