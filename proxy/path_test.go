package proxy

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

const pathSchema = `CREATE TABLE boards (id int PRIMARY KEY, user_id bigint NOT NULL, name text UNIQUE, pins int DEFAULT 0);
CREATE TABLE pins (id serial PRIMARY KEY, user_id bigint NOT NULL, board int REFERENCES boards, at timestamptz DEFAULT now(), weight float8);
CREATE TABLE tags (board int NOT NULL REFERENCES boards ON DELETE CASCADE, name text);
CREATE TABLE stars (user_id bigint NOT NULL, board int);
INSERT INTO boards SELECT i, i, 'b' || i FROM generate_series(1, 40) i;
INSERT INTO pins (user_id, board) SELECT i, i FROM generate_series(1, 40) i;
CREATE FUNCTION starred() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE boards SET pins = pins + 1 WHERE id = NEW.board; RETURN NULL; END';
CREATE TRIGGER starred AFTER INSERT ON stars FOR EACH ROW EXECUTE FUNCTION starred();
CREATE TABLE jobs (user_id bigint NOT NULL, sql text);
CREATE FUNCTION run_job() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.sql; RETURN NULL; END';
CREATE TRIGGER run_job AFTER INSERT ON jobs FOR EACH ROW EXECUTE FUNCTION run_job();
SET app.me = 3`

// pathFeatures need one step of the path each. They have an integer parameter, and one column.
var pathFeatures = []struct {
	name, sql string
	oneShard  bool // only one shard uses the table pins
}{
	{"key", "SELECT board FROM pins WHERE user_id = $1", true},
	{"look-up", "SELECT user_id FROM pins WHERE id = $1", false},
	{"try", "SELECT b.name FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = $1", true},
	{"key from a setting", "SELECT board + $1 FROM pins WHERE user_id = current_setting('app.me')::bigint", true},
	{"merge", "SELECT id FROM boards WHERE id > $1 ORDER BY id LIMIT 3", false},
	{"final step", "SELECT sum(id) + $1 FROM boards", false},
	{"set_config", "SELECT set_config('app.last', $1::int::text, false)", false},
	{"sequence, time and foreign key", "INSERT INTO pins (user_id, board) VALUES (100 + $1, 7) RETURNING (id, at = now())::text", false},
	{"missing parent", "INSERT INTO pins (user_id, board) VALUES ($1, 99) RETURNING id", false},
	{"taken value", "UPDATE boards SET name = 'b40' WHERE id = $1 RETURNING id", false},
	{"upsert", "INSERT INTO boards VALUES (100 + $1, 1, 'b39') ON CONFLICT (name) DO UPDATE SET pins = boards.pins + 1 RETURNING pins", false},
	{"child row", "INSERT INTO tags VALUES ($1, 'x') RETURNING board", false},
	{"trigger", "INSERT INTO stars VALUES ($1, 38) RETURNING board", false},
	{"write on all shards", "UPDATE boards SET pins = pins + $1 WHERE name LIKE 'b3_' RETURNING 1", false},
	{"reference table", "INSERT INTO r VALUES ($1, now()) RETURNING v = now()::text", false},
	{"new shard key", "UPDATE boards SET user_id = user_id + 1 WHERE id = $1 RETURNING user_id", false},
}

// pathEntries are the ways in which a statement reaches the proxy. Each returns the answer.
var pathEntries = []struct {
	name   string
	narrow bool // the proxy knows the parameter before it asks a shard, and asks no other shard
	run    func(c *client, sql, value string) string
}{
	{"Query", true, func(c *client, sql, value string) string { return c.query(inlined(sql, value)) }},
	{"Bind", true, func(c *client, sql, value string) string { return c.roundTrip(join(run(sql, value))...) }},
	{"Bind, in pieces", false, func(c *client, sql, value string) string {
		return c.roundTrip(join(append(run(sql, value)[:2], executeM("", 1), executeM("", 0)))...)
	}},
	{"EXECUTE", true, func(c *client, _, value string) string { return c.query("EXECUTE p(" + value + ")") }},
	{"EXECUTE of an expression", false, func(c *client, _, value string) string { return c.query("EXECUTE p(abs(" + value + "))") }},
	{"COPY", true, func(c *client, sql, value string) string {
		return c.query("COPY (" + inlined(sql, value) + ") TO STDOUT")
	}},
	{"routine", false, func(c *client, sql, value string) string {
		return c.query("SELECT * FROM rows_of($q$" + inlined(sql, value) + "$q$)")
	}},
	{"trigger", false, func(c *client, sql, value string) string {
		return c.query("INSERT INTO jobs VALUES (1, $q$" + inlined(sql, value) + "$q$)")
	}},
	{"EXPLAIN ANALYZE", false, func(c *client, sql, value string) string {
		answer := c.query("EXPLAIN ANALYZE " + inlined(sql, value))
		return answer[max(strings.LastIndex(answer, "C:"), 0):] // the plans differ
	}},
}

func inlined(sql, value string) string { return strings.ReplaceAll(sql, "$1", value) }

// newPathKit returns a client of the proxy, and one of a database with the same rows.
func newPathKit(t *testing.T) (k *kit, c, plain *client) {
	t.Helper()
	k = newKit(t)
	c, plain = k.connect(), k.directTo(k.pg.CreateDatabase(t))
	plain.does(kitSchema)
	for _, each := range []*client{c, plain} {
		for sql := range strings.SplitSeq(pathSchema, ";\n") {
			each.does(sql)
		}
		each.does(`CREATE FUNCTION rows_of(query text) RETURNS SETOF text LANGUAGE plpgsql AS
			'DECLARE v text; BEGIN FOR v IN EXECUTE query LOOP RETURN NEXT v; END LOOP; END'`)
	}
	return k, c, plain
}

// TestEachEntryWithEachFeature compares answers and effects with PostgreSQL's, within a transaction block and without one.
func TestEachEntryWithEachFeature(t *testing.T) {
	k, c, plain := newPathKit(t)
	same := func(sql string) { t.Helper(); c.want(sql, plain.query(sql)) }
	outcome := func(answer string) string { return answer[max(strings.Index(answer, "E:"), 0):] } // rows before an error do not count
	for _, feature := range pathFeatures {
		same("DEALLOCATE ALL; PREPARE p(int) AS " + feature.sql)
		for i, entry := range pathEntries {
			if feature.name == "set_config" && entry.name == "COPY" {
				c.want("COPY ("+inlined(feature.sql, "1")+") TO STDOUT", "E:0A000 Z:I")
				continue
			}
			for j, begin := range []string{"", "BEGIN"} {
				what, value := fmt.Sprintf("%s by %s after %q", feature.name, entry.name, begin), strconv.Itoa(1+2*i+j)
				same(begin)
				if got, want := entry.run(c, feature.sql, value), entry.run(plain, feature.sql, value); outcome(got) != outcome(want) {
					t.Errorf("%s gives %s, want %s", what, got, want)
				}
				if begin != "" && feature.oneShard && entry.narrow && k.shardsLocking("pins") != 1 {
					t.Errorf("%s uses %d shards, want 1", what, k.shardsLocking("pins"))
				}
				same("COMMIT")
				same("SELECT nullif(current_setting('app.last', true), '')")
			}
		}
		same(`SELECT (SELECT array_agg(b ORDER BY id) FROM boards b), (SELECT sum(id * user_id) FROM pins), (SELECT sum(board) FROM tags),
			(SELECT sum(user_id) FROM stars), (SELECT sum(id) FROM r)`)
	}
	k.atRest()
}

// TestExecuteIsTried: a join by id stays on one shard if that shard has all rows.
func TestExecuteIsTried(t *testing.T) {
	k, c, plain := newPathKit(t)
	same := func(sql string) { t.Helper(); c.want(sql, plain.query(sql)) }
	same("PREPARE p AS SELECT b.name FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = $1 ORDER BY 1")
	same("INSERT INTO pins (user_id, board) SELECT 2, generate_series(1, 9)")
	same("BEGIN")
	for shard := range kitShards {
		if k.count(shard, "SELECT 1 FROM boards WHERE id = 1") == 0 {
			other := k.directTo(shardDatabases()[shard])
			other.does("BEGIN; LOCK boards")
			same("EXECUTE p(1)")
			other.does("ROLLBACK")
		}
	}
	same("EXECUTE p(2)")
	same("EXECUTE p(1, 2)")
	same("ROLLBACK")
}

// TestArgumentsOfExecuteAreAssigned: arguments for several shards get PostgreSQL's conversions and errors, and lose no digit.
func TestArgumentsOfExecuteAreAssigned(t *testing.T) {
	_, c, plain := newPathKit(t)
	for _, sql := range []string{
		"PREPARE total(int) AS SELECT sum(id) + $1 FROM boards",
		"EXECUTE total(1.6)", "EXECUTE total(true)", "EXECUTE total('1'::text)", "EXECUTE total('x')", "EXECUTE total((SELECT 1))", "EXECUTE total",
		"PREPARE board AS INSERT INTO boards VALUES ($1, $1) RETURNING id", "EXECUTE board(1 + 1)", "EXECUTE board(50 + 1)",
		"PREPARE plain AS SELECT sum(id) FROM boards", "EXECUTE plain(1)",
		"SET extra_float_digits = -5; SET datestyle = SQL; SET timezone = 'Asia/Kolkata'",
		"PREPARE weigh(float8, timestamptz) AS UPDATE pins SET weight = $1, at = $2",
		"EXECUTE weigh(pi(), '2026-01-02 03:04Z')",
		"SELECT count(*) FROM pins WHERE weight = pi() AND at = '2026-01-02 03:04Z'",
		"RESET ALL", "EXECUTE weigh(random(), 'now')", "SELECT count(DISTINCT (weight, at)) FROM pins",
		"PREPARE stamp(timestamptz) AS UPDATE pins SET at = $1 RETURNING at = now()", "EXECUTE stamp('now')",
		"UPDATE pins SET at = ('now')::pg_catalog.timestamptz RETURNING at = now()",
		"PREPARE many(int" + strings.Repeat(", int", 1999) + ") AS UPDATE boards SET pins = $1 WHERE pins < $2000",
		"EXECUTE many(" + strings.Repeat("0, ", 1999) + "1)",
		"CREATE FUNCTION loud() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'once'; RETURN 5; END $$",
		"PREPARE by_id(int) AS SELECT name FROM boards WHERE id = $1", "EXECUTE by_id(loud())",
		"CREATE DOMAIN grams AS float8; PREPARE exact AS UPDATE pins SET weight = $1::grams", "EXECUTE exact(pi())", "SET extra_float_digits = -5",
		"EXECUTE exact(pi() * 2)", "SELECT count(*) FROM pins WHERE weight = pi() * 2",
		"CREATE TYPE mood AS ENUM ('glad'); CREATE TYPE pair AS (a float8, b mood)",
		"PREPARE lists AS UPDATE pins SET weight = cardinality($1::mood[]) + ($2::int[])[1] + (($3::point[])[1])[0]",
		"EXECUTE lists('{glad}', '{1}', ARRAY[point(pi(), 0)])", "SELECT count(*) FROM pins WHERE weight = 2 + pi()",
		"PREPARE paired AS UPDATE pins SET weight = ($1::pair).a",
	} {
		if c.want(sql, plain.query(sql)); c.position != plain.position {
			t.Errorf("%s has an error at %d, want %d", sql, c.position, plain.position)
		}
	}
	c.want("EXECUTE paired(ROW(pi(), 'glad'))", "E:0A000 Z:I")
}

// TestResetAllEndsLocalValues: RESET ALL takes no snapshot, and also ends a value that a function has set.
func TestResetAllEndsLocalValues(t *testing.T) {
	k := newKit(t)
	c := k.connect("application_name", "shop", "search_path", "public, pg_temp")
	c.does("CREATE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM set_config('app.tenant', '7', false); END $$")
	for _, sql := range []string{
		"BEGIN", "SET LOCAL application_name = 'other'", "RESET ALL", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
		"SELECT enter()", "SET LOCAL search_path = nowhere", "RESET ALL", "SELECT count(*) FROM t", "COMMIT",
	} {
		c.does(sql)
	}
	c.want("SELECT concat(current_setting('app.tenant', true), current_setting('application_name'))", "T D:shop C:SELECT 1 Z:I")
}

func TestResetAllNeedsNoPrivilege(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	for _, sql := range []string{"BEGIN", "SET LOCAL track_functions = pl", "SET LOCAL ROLE plain", "RESET ALL"} {
		c.does(sql)
	}
	const state = "concat(current_setting('role'), '/', current_setting('track_functions'))"
	c.wantOnAll("RESET ALL", state, "plain/none")
	c.does("COMMIT")
	c.wantOnAll("COMMIT", state, "none/none")
	for _, sql := range []string{"BEGIN", "SET LOCAL ROLE pg_monitor", "SET LOCAL work_mem = '8MB'", "SET SESSION AUTHORIZATION plain", "RESET ALL"} {
		c.does(sql)
	}
}

func TestLocalDefaultOfReadMode(t *testing.T) {
	c := newKit(t).connect("shardproxy.read", "primary")
	c.does("SET shardproxy.read = replica")
	c.does("BEGIN")
	c.want("SET LOCAL shardproxy.read TO DEFAULT", "C:SET Z:T")
	c.want("SHOW shardproxy.read", "T D:primary C:SHOW Z:T")
	c.does("COMMIT")
	c.want("SHOW shardproxy.read", "T D:replica C:SHOW Z:I")
}
