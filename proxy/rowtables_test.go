package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
)

const eventsSchema = `CREATE TABLE hits (user_id bigint NOT NULL, page int, ms int, note text COLLATE "und-x-icu", raw bytea);
CREATE TABLE pages (id int NOT NULL, user_id bigint NOT NULL, topic int);
INSERT INTO hits SELECT i % 103, nullif(i % 50, 7), i % 97, (ARRAY['a"b', 'B,c', E'\\.', E'x\ny', '', NULL])[i % 6 + 1], ` +
	`CASE WHEN i % 3 > 0 THEN int4send(i % 300) END
	FROM generate_series(1, 1500) i;
INSERT INTO pages SELECT i, i % 30, i % 10 FROM generate_series(0, 59) i;
INSERT INTO r SELECT i, 'r' FROM generate_series(1, 9) i;
ANALYZE hits, pages`

// newEvents returns a kit that keeps few rows in memory, and a client of one database with the same rows.
func newEvents(t *testing.T) (k *kit, plain *client) {
	t.Helper()
	k = newKit(t)
	k.relimit(func(l *cluster.Live) { l.FinishMemory, l.FinishRows, l.FinishBytes = 2000, 0, 0 })
	plain = k.directTo(k.pg.CreateDatabase(t))
	plain.does(kitSchema)
	c := k.connect()
	for sql := range strings.SplitSeq(eventsSchema, ";\n") {
		c.does(sql)
		plain.does(sql)
	}
	return k, plain
}

// largeQueries collect more rows than newEvents keeps in memory, unless they broadcast.
var largeQueries = []string{
	"SELECT md5(string_agg(concat(note, raw, note IS NULL, raw IS NULL), '|' ORDER BY note, raw)) FROM hits",
	"SELECT note, ms FROM hits ORDER BY note DESC, ms OFFSET 1490",
	"SELECT count(*), sum(h.ms) FROM hits h JOIN hits o ON o.ms = h.page AND o.note < h.note",
	"SELECT sum(ms * user_id), avg(ms) FROM hits WHERE ms > (SELECT avg(ms) FROM hits)",
	"SELECT p.topic, count(*) FROM hits h JOIN pages p ON p.id = h.page WHERE p.topic < 3 GROUP BY 1 ORDER BY 1",
	"SELECT h.user_id, h.ms FROM hits h LEFT JOIN hits o ON o.page = h.user_id AND o.ms = h.ms WHERE o.note IS NULL ORDER BY 2, 1 LIMIT 3",
	"SELECT (h.ms, p.topic), h.note FROM hits h JOIN pages p ON p.id = h.page ORDER BY h.note, 1 LIMIT 2",
	"SELECT h.ms, h.user_id FROM hits h JOIN pages p ON p.id = h.page ORDER BY (p.topic, h.ms, h.user_id) LIMIT 3",
	"SELECT r.id, (SELECT string_agg(ms::text, '' ORDER BY ms) FROM hits WHERE page = r.id AND note = 'B,c') FROM r ORDER BY 1",
}

// TestLargeSources runs each query in each kind of transaction. Those that write on several shards must still commit.
func TestLargeSources(t *testing.T) {
	k, plain := newEvents(t)
	c, made := k.connect(), 0
	write := func() string {
		made++
		return fmt.Sprintf("INSERT INTO t VALUES (%d), (%d), (%d)", k.keyOn(2, made), k.keyOn(1, made), k.keyOn(0, made))
	}
	for _, query := range largeQueries {
		for _, script := range [][]string{
			{query, query},
			{"COPY (" + query + ") TO STDOUT"},
			{"SET shardproxy.snapshot = shard", query, "COPY (" + query + ") TO STDOUT", "RESET shardproxy.snapshot"},
			{"BEGIN", write(), query, query, "NOTIFY done", "COMMIT"},
			{"BEGIN ISOLATION LEVEL REPEATABLE READ", query, write(), query, "COMMIT"},
			{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", query, "COMMIT"},
			{"BEGIN", write(), query, "CREATE TEMP TABLE mine (a int) ON COMMIT DROP", "INSERT INTO mine VALUES (1)", query, "COMMIT"},
			{"CREATE TEMP TABLE mine (a int)", "BEGIN", write(), "INSERT INTO mine VALUES (1)", query, "COMMIT", "DROP TABLE mine"},
			{"BEGIN", "SAVEPOINT s", query, "ROLLBACK TO s", "DECLARE c CURSOR FOR " + query, "FETCH 1 FROM c", write(), query, "FETCH ALL FROM c", "COMMIT"},
			{"DECLARE c CURSOR WITH HOLD FOR " + query, "FETCH ALL FROM c", "CLOSE c"},
		} {
			for _, sql := range script {
				c.want(sql, plain.query(sql))
			}
			plain.does("DELETE FROM t")
			c.does("DELETE FROM t")
			for _, sql := range script {
				c.wantPipe(plain.roundTrip(join(run(sql))...), join(run(sql))...)
			}
		}
		pipeline := join(run(query), run(write()), run(query), run(write()))
		c.wantPipe(plain.roundTrip(pipeline...), pipeline...)
		pieces := join(run("BEGIN"), append(run(query)[:2], executeM("", 1), executeM("", 0)), run(write()), run("COMMIT"))
		c.wantPipe(plain.roundTrip(pieces...), pieces...)
	}
	if n := k.leftOver(); n > 0 {
		t.Errorf("%d temporary tables are left", n)
	}
	k.atRest()
}

// TestLargeSidesStayOnTheirShards: these queries read more rows than may be collected.
func TestLargeSidesStayOnTheirShards(t *testing.T) {
	k, plain := newEvents(t)
	k.relimit(func(l *cluster.Live) { l.FinishMemory, l.FinishRows, l.FinishBytes = 2000, 400, 0 })
	c := k.connect()
	const aboveAverage = "SELECT sum(ms * user_id) FROM hits WHERE ms > (SELECT avg(ms) FROM hits)"
	for _, sql := range []string{
		aboveAverage,
		"SELECT p.code, sum(h.ms * h.user_id * p.id) FROM hits h JOIN (SELECT id, topic::char(2) AS code FROM pages) p ON p.id = h.page GROUP BY 1 ORDER BY 1",
		"SELECT sum(h.ms * p.topic) FROM hits h JOIN pages p ON p.id = h.page",
		"SELECT user_id, ms FROM hits ORDER BY point(ms, user_id) <-> (SELECT point(id, topic) FROM pages WHERE user_id = 7 AND id = 7), 1, 2 LIMIT 3",
		"SELECT sum(a.ms * b.ms * p.id) FROM hits a JOIN hits b USING (user_id) JOIN pages p ON p.topic = a.user_id",
	} {
		c.want(sql, plain.query(sql))
		c.wantPipe(plain.roundTrip(join(run(sql))...), join(run(sql))...)
	}
	c.does("BEGIN") // two steps would have two snapshots
	c.fails(aboveAverage, "53200")
	c.does("ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ")
	c.does(aboveAverage)
	c.does("COMMIT")
	k.atRest()
}

// TestRepartition reads from EXPLAIN ANALYZE which sides of a join have changed their shards.
func TestRepartition(t *testing.T) {
	k, plain := newEvents(t)
	c := k.connect()
	for sql, sides := range map[string]int{
		"SELECT count(*), max(h.note || o.note) FROM hits h JOIN hits o ON o.page = h.user_id AND o.ms % 9 = h.ms":                   1,
		"SELECT count(*), max(h.note || o.note) FROM hits h LEFT JOIN hits o ON o.ms = h.page AND o.note < h.note AND o.raw > h.raw": 2,
	} {
		c.want(sql, plain.query(sql))
		if plan := c.analyze(sql).String(); strings.Count(plan, "Repartition Part") != sides {
			t.Errorf("%s repartitions other than %d sides: %s", sql, sides, plan)
		}
	}
	k.atRest()
}

// TestLargeSourcesWithoutTables: a role that may not create temporary tables gets its answer from arrays.
func TestLargeSourcesWithoutTables(t *testing.T) {
	k, plain := newEvents(t)
	k.connect().does("GRANT SELECT ON hits, pages TO plain")
	for _, db := range shardDatabases() {
		k.pg.Exec(t, db, "REVOKE TEMPORARY ON DATABASE "+db+" FROM PUBLIC")
		defer k.pg.Exec(t, db, "GRANT TEMPORARY ON DATABASE "+db+" TO PUBLIC")
	}
	c := k.connectAs("plain")
	for _, sql := range largeQueries {
		c.want(sql, plain.query(sql))
	}
	c.fails("SELECT repeat('x', 50000) FROM hits ORDER BY note", "53200")
	if !strings.Contains(c.detail, "no temporary table") {
		t.Errorf("detail %q does not name the cause", c.detail)
	}
	k.atRest()
}

// TestTablesLeaveNoTrace: a role needs no right on a type to read it, and a later session can still set temp_buffers.
func TestTablesLeaveNoTrace(t *testing.T) {
	k, _ := newEvents(t)
	c := k.connect()
	for _, sql := range []string{
		"CREATE TYPE mood AS ENUM ('sad', 'glad')", "ALTER TABLE hits ADD mood mood DEFAULT 'sad'", "UPDATE hits SET mood = 'glad' WHERE ms = 3",
		"REVOKE USAGE ON TYPE mood FROM PUBLIC", "GRANT SELECT ON hits TO plain",
	} {
		c.does(sql)
	}
	k.connectAs("plain").want("SELECT (array_agg(mood ORDER BY mood DESC))[1] FROM hits", "T D:glad C:SELECT 1 Z:I")
	c.does(largeQueries[0])
	c.does("SET temp_buffers = '32MB'")
	c.want("SELECT count(*) FROM hits", "T D:1500 C:SELECT 1 Z:I")
	k.atRest()
}

// TestInsertOfManyRows writes the rows of a query page by page, and atomically.
func TestInsertOfManyRows(t *testing.T) {
	k, plain := newEvents(t)
	c := k.connect()
	for _, sql := range []string{
		"CREATE TABLE visits (id serial PRIMARY KEY, user_id bigint NOT NULL, ms int CHECK (ms < 96), note text)",
		"INSERT INTO visits (user_id, ms, note) SELECT ms, ms, note FROM hits WHERE ms < 96",
		"INSERT INTO visits (user_id, ms, note) SELECT ms, ms, note FROM hits ORDER BY ms",
		"CREATE TABLE turned AS SELECT ms::bigint AS user_id, note, raw FROM hits",
		"CREATE MATERIALIZED VIEW ranked AS SELECT ms, rank() OVER (ORDER BY note, ms) FROM hits",
		"REFRESH MATERIALIZED VIEW ranked",
		"CREATE TABLE tree (id int PRIMARY KEY, user_id bigint NOT NULL, next int REFERENCES tree)",
		"INSERT INTO tree SELECT i, 1, i % 900 + 1 FROM (SELECT row_number() OVER () AS i FROM hits LIMIT 900) x",
		"INSERT INTO t SELECT ms, 'v' FROM hits ORDER BY ms LIMIT 900 ON CONFLICT (user_id) DO UPDATE SET v = 'w'",
		"INSERT INTO t SELECT ms, 'v' FROM hits ON CONFLICT DO NOTHING",
		"CREATE TABLE firsts (user_id bigint NOT NULL, had int)",
		"CREATE FUNCTION had() RETURNS trigger LANGUAGE plpgsql STABLE AS 'BEGIN new.had := (SELECT count(*) FROM firsts WHERE user_id = new.user_id); " +
			"RETURN new; END'",
		"CREATE TRIGGER had BEFORE INSERT ON firsts FOR EACH ROW EXECUTE FUNCTION had()",
		"INSERT INTO firsts SELECT ms FROM hits WHERE ms IS NOT NULL",
		"SELECT max(had) FROM firsts",
		"SELECT count(DISTINCT id), sum(user_id), count(note) FROM visits",
		"SELECT count(*), sum(user_id), count(DISTINCT raw) FROM turned WHERE user_id = 5",
		"SELECT count(*), sum(rank) FROM ranked",
	} {
		withoutNotices := func(answer string) []string {
			return slices.DeleteFunc(strings.Fields(answer), func(m string) bool { return strings.HasPrefix(m, "N") })
		}
		if got, want := withoutNotices(c.query(sql)), withoutNotices(plain.query(sql)); !slices.Equal(got, want) {
			t.Errorf("%s = %s, want %s", sql, got, want)
		}
	}
	k.wantEntriesRight()
	k.atRest()
}

// TestCancelWhileRowsAreCopied: no shard runs anything when the cancel arrives.
func TestCancelWhileRowsAreCopied(t *testing.T) {
	k, _ := newEvents(t)
	c := k.connect()
	c.does("BEGIN")
	rule := k.mid[0].on("CREATE TEMPORARY", holdBack)
	answer := c.ask(largeQueries[0])
	<-rule.done
	k.cancel(c)
	close(rule.pass)
	if got := <-answer; got != "T E:57014 Z:E" {
		t.Errorf("answer %s, want 57014", got)
	}
	c.does("ROLLBACK")
	if n := k.leftOver(); n > 0 {
		t.Errorf("%d temporary tables are left", n)
	}
	k.atRest()
}

// TestTimeoutWhileRowsAreCopied: no statement on a shard takes as long as the time-out.
func TestTimeoutWhileRowsAreCopied(t *testing.T) {
	k, _ := newEvents(t)
	c := k.connect()
	c.does("SET statement_timeout = '500ms'")
	k.mid[0].slow(100 * time.Millisecond) // for each of some dozen pages
	c.does("BEGIN")
	c.fails(largeQueries[0], "57014")
	k.mid[0].slow(0)
	c.does("ROLLBACK")
	k.atRest()
}

// TestSpoolWithoutFolder names the cause.
func TestSpoolWithoutFolder(t *testing.T) {
	k, _ := newEvents(t)
	t.Setenv("TMPDIR", t.TempDir()+"/missing")
	c := k.connect()
	c.fails(largeQueries[0], "53100")
	c.want("SELECT count(*) FROM hits", "T D:1500 C:SELECT 1 Z:I")
	k.atRest()
}
