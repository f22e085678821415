package e2e

import (
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// The three dimensions of TestWriteMatrix. Forms write table target (KEY, n, v, tag, token), and may read
// other (user_id, n, w), which is sharded, and codes (n, w), which is a reference table.

// tableKind is one way to place table target.
type tableKind struct {
	name    string
	key     string // the column that stands for KEY
	arbiter string // the columns that stand for ARBITER
	ddl     string // COLUMNS stands for all columns but the key
	proxy   string // DDL that only the proxy gets
	copied  bool   // every shard has a copy
	before  string // rows that the rows of target need
	after   string // rows that need the rows of target; they are made again with these
	read    string // a further query whose rows are compared
}

const targetColumns = "n serial, v int NOT NULL DEFAULT 0 CHECK (v >= 0), tag text, token uuid"

var tableKinds = []tableKind{
	{name: "sharded", key: "user_id", arbiter: "user_id, n", ddl: "CREATE TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (user_id, n))"},
	{name: "serial key", key: "user_id", arbiter: "n", ddl: "CREATE TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (n))"},
	{name: "reference", key: "k", arbiter: "n", copied: true, ddl: "CREATE TABLE target (k int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (n))"},
	{
		name: "child", key: "project", arbiter: "project, n",
		ddl: `CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL);
			CREATE TABLE target (project int NOT NULL DEFAULT 7 REFERENCES projects ON DELETE CASCADE, COLUMNS, PRIMARY KEY (project, n))`,
		before: "INSERT INTO projects SELECT g, 500 + g FROM generate_series(1, 40) g",
	},
	{
		name: "single", key: "k", arbiter: "n", ddl: "CREATE TABLE target (k int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (n))",
		proxy: "ALTER TABLE target SET (shardproxy.single)",
	},
	{
		name: "partitioned", key: "user_id", arbiter: "user_id, n",
		ddl: `CREATE TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (user_id, n)) PARTITION BY RANGE (n);
			CREATE TABLE target_low PARTITION OF target FOR VALUES FROM (MINVALUE) TO (7);
			CREATE TABLE target_high PARTITION OF target FOR VALUES FROM (7) TO (MAXVALUE)`,
	},
	{
		name: "global index", key: "user_id", arbiter: "tag", ddl: "CREATE TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, UNIQUE (tag))",
		read: "SELECT user_id, tag FROM target WHERE tag = 't2'; SELECT user_id, tag FROM target WHERE tag = 't3'; " +
			"SELECT user_id, tag FROM target WHERE tag = 't21'",
	},
	{
		name: "foreign keys", key: "user_id", arbiter: "user_id, n",
		ddl: `CREATE TABLE topics (id int PRIMARY KEY, user_id int NOT NULL);
			CREATE TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (user_id, n), UNIQUE (tag), FOREIGN KEY (v) REFERENCES topics);
			CREATE TABLE likes (user_id int NOT NULL, tag text REFERENCES target (tag) ON DELETE CASCADE)`,
		before: "INSERT INTO topics SELECT g, 700 + g FROM generate_series(0, 40) g",
		after:  "INSERT INTO likes VALUES (801, 't2'), (802, 't3'), (803, 't4')",
		read:   "SELECT * FROM likes",
	},
	{
		name: "temporary", key: "user_id", arbiter: "user_id, n",
		ddl: "CREATE TEMPORARY TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (user_id, n))",
	},
	{
		name: "no id entries", key: "user_id", arbiter: "n", ddl: "CREATE TABLE target (user_id int NOT NULL DEFAULT 7, COLUMNS, PRIMARY KEY (n))",
		proxy: "ALTER TABLE target SET (shardproxy.id_entries = off)",
	},
	{name: "view", key: "k", arbiter: "tag", ddl: viewOver("user_id")},
	{name: "reference view", key: "k", arbiter: "n", copied: true, ddl: viewOver("kind")},
}

// viewOver makes target a view. Its table has the columns in another order, and the names v and n for other ones.
func viewOver(key string) string {
	return strings.ReplaceAll(`CREATE SEQUENCE target_n_seq;
		CREATE TABLE stored (label text UNIQUE, v int PRIMARY KEY DEFAULT nextval('target_n_seq'), token uuid, `+
		`n int NOT NULL DEFAULT 0, OWNER int NOT NULL DEFAULT 7);
		CREATE VIEW target (k, n, v, tag, token) AS SELECT OWNER, v, n, label, token FROM stored WHERE n >= 0 WITH CHECK OPTION`, "OWNER", key)
}

// writeForm is one form of write. $1 is writeArgument. Before it, target has the rows (i, i, 0, 't' || i) for i from 1 to 12.
type writeForm struct{ name, sql string }

const writeArgument = "3"

// merges reports whether the form is a MERGE, which needs PostgreSQL 15, and has no RETURNING there.
func (f writeForm) merges() bool { return strings.HasPrefix(f.sql, "MERGE") }

var writeForms = []writeForm{
	{"insert one", "INSERT INTO target VALUES ($1, 21, 1, 't21')"},
	{"insert many", "INSERT INTO target VALUES (1, 21, $1, 't21'), (2, 22, 1, 't22'), (6, 23, 1, 't23'), (9, 24, 1, 't24')"},
	{"insert serial", "INSERT INTO target (KEY, v, tag) VALUES (1, $1, 't21'), (2, 1, 't22'), (6, 1, 't23')"},
	{"insert volatile", "INSERT INTO target VALUES (1, 21, $1, 't21', gen_random_uuid()), (6, 22, 1, 't22', gen_random_uuid())"},
	{"insert duplicate", "INSERT INTO target VALUES (1, 21, $1, 't21'), (9, 2, 1, 't2')"},
	{"insert select own", "INSERT INTO target SELECT KEY, n + 20, $1, 't' || n + 20 FROM target"},
	{"insert select other", "INSERT INTO target SELECT n, n + 20, w, 't' || n + 20 FROM other WHERE n > $1"},
	{"insert select codes", "INSERT INTO target SELECT n, n + 20, w, 't' || n + 20 FROM codes WHERE n > $1"},
	{"insert select serial", "INSERT INTO target (KEY, v, tag) SELECT n, w, 't' || n + 20 FROM other ORDER BY n LIMIT $1"},
	{"insert aggregate", "INSERT INTO target VALUES ($1, 21, (SELECT count(*) FROM other), 't21')"},
	{"upsert one", "INSERT INTO target VALUES (9, 2, $1, 't2') ON CONFLICT (ARBITER) DO UPDATE SET v = excluded.v"},
	{"upsert many", "INSERT INTO target VALUES (1, 1, $1, 't1'), (9, 2, 4, 't2'), (6, 21, 5, 't21') ON CONFLICT (ARBITER) DO UPDATE SET v = excluded.v"},
	{"upsert nothing", "INSERT INTO target VALUES (1, 1, $1, 't1'), (9, 2, 4, 't2'), (6, 21, 5, 't21') ON CONFLICT DO NOTHING"},
	{"upsert select", "INSERT INTO target SELECT n, n, w + $1, 't' || n FROM other ON CONFLICT (ARBITER) DO UPDATE SET v = excluded.v"},
	{"update by key", "UPDATE target SET v = v + 1 WHERE KEY = $1"},
	{"update all", "UPDATE target SET v = v + 1 WHERE n > $1"},
	{"update volatile", "UPDATE target SET token = gen_random_uuid() WHERE n > $1"},
	{"update fails", "UPDATE target SET v = CASE n WHEN 9 THEN -1 ELSE $1 END"},
	{"update in other", "UPDATE target SET v = $1 WHERE n IN (SELECT n FROM other)"},
	{"update to aggregate", "UPDATE target SET v = (SELECT count(*) FROM other) WHERE KEY = $1"},
	{"update from other", "UPDATE target SET v = o.w FROM other o WHERE o.n = target.n AND o.n > $1"},
	{"update from codes", "UPDATE target SET v = c.w FROM codes c WHERE c.n = target.n AND c.n > $1"},
	{"update next job", "UPDATE target SET v = $1 WHERE n = (SELECT n FROM target WHERE v = 0 ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED)"},
	{"update key", "UPDATE target SET KEY = 6 WHERE KEY = $1"},
	{"update keys", "UPDATE target SET KEY = KEY + 20 WHERE n > $1"},
	{"update key default", "UPDATE target SET KEY = DEFAULT WHERE n <= $1"},
	{"delete by key", "DELETE FROM target WHERE KEY = $1"},
	{"delete all", "DELETE FROM target WHERE n > $1"},
	{"delete not in other", "DELETE FROM target WHERE n NOT IN (SELECT n FROM other WHERE n > $1)"},
	{"delete using other", "DELETE FROM target USING other o WHERE o.n = target.n AND o.n > $1"},
	{"delete batch", "DELETE FROM target WHERE n IN (SELECT n FROM target ORDER BY n LIMIT $1)"},
	{"delete in codes", "DELETE FROM target WHERE n IN (SELECT n FROM codes WHERE n > $1)"},
	{"merge values", `MERGE INTO target USING (VALUES (2, 2), (6, 6), (21, 21)) s (k, n) ON target.KEY = s.k
		WHEN MATCHED THEN UPDATE SET v = $1 WHEN NOT MATCHED THEN INSERT VALUES (s.k, s.n, 1, 't' || s.n)`},
	{"merge other", `MERGE INTO target USING other s ON target.KEY = s.n WHEN MATCHED AND s.n > $1 THEN DELETE
		WHEN MATCHED THEN UPDATE SET v = s.w WHEN NOT MATCHED THEN INSERT VALUES (s.n, s.n, s.w, 't' || s.n)`},
	{"merge codes", "MERGE INTO target USING codes s ON target.n = s.n WHEN MATCHED THEN UPDATE SET v = s.w + $1"},
}

// writeContext is one place in which a write can stand. In its texts WRITE stands for the write, RETURNED for the write with RETURNING, and
// FORM for the number of the form.
type writeContext struct {
	name     string
	define   string // runs once, before all cases
	argument string // stands for $1 in define
	prepare  string // runs before the case; it may be refused
	sql      string
	read     string // runs behind a case that has succeeded; its answer is compared
	cleanup  string
	run      func(*session, *entry) *transcript // nil: the simple protocol
	shape    bool
}

const (
	returning       = " RETURNING target.KEY AS place, least(target.n, 1000) AS n, target.v" // sequences may have gaps
	triggerFunction = "() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN WRITE; RETURN NULL; END $$; "
)

var writeContexts = []writeContext{
	{name: "alone", sql: "WRITE"},
	{name: "returning", sql: "RETURNED"},
	{name: "transaction", prepare: "BEGIN; SELECT FROM other WHERE user_id = 102", sql: "WRITE", cleanup: "COMMIT"},
	{name: "parameters", sql: "WRITE", run: (*session).extended},
	{name: "binary", sql: "RETURNED", run: (*session).prepared},
	{name: "row-limit", sql: "RETURNED", run: (*session).inPieces},
	{name: "with", sql: "WITH w AS (RETURNED) SELECT * FROM w"},
	{name: "with-insert", sql: "WITH w AS (RETURNED) INSERT INTO log SELECT place + 200, n, v FROM w", run: (*session).extended},
	{
		name: "trigger", argument: "NEW.cFORM", sql: "UPDATE fire SET cFORM = $1 WHERE user_id = 1",
		define: "CREATE FUNCTION each_FORM" + triggerFunction + "CREATE TRIGGER each_FORM AFTER UPDATE OF cFORM " +
			"ON fire FOR EACH ROW EXECUTE FUNCTION each_FORM()",
	},
	{
		name: "statement-trigger", argument: writeArgument, sql: "UPDATE fire SET dFORM = $1", run: (*session).extended,
		define: "CREATE FUNCTION once_FORM" + triggerFunction + "CREATE TRIGGER once_FORM AFTER UPDATE OF dFORM ON fire EXECUTE FUNCTION once_FORM()",
	},
	{
		name: "function", argument: "arg", sql: "SELECT write_FORM($1)",
		define: "CREATE FUNCTION write_FORM(arg int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE done int; " +
			"BEGIN WRITE; GET DIAGNOSTICS done = ROW_COUNT; RETURN done; END $$",
	},
	{name: "do", sql: "DO $$ BEGIN WRITE; END $$"},
	{name: "execute", prepare: "PREPARE w (int) AS WRITE", sql: "EXECUTE w ($1)", cleanup: "DEALLOCATE ALL"},
	{name: "explain", sql: "EXPLAIN ANALYZE WRITE", shape: true},
	{name: "copy", sql: "COPY (RETURNED) TO STDOUT"},
	{name: "create-as", sql: "CREATE TABLE made AS WITH w AS (RETURNED) SELECT * FROM w", read: "SELECT * FROM made; DROP TABLE made"},
}

// writeCase is one form of write in one context on one kind of table.
type writeCase struct {
	kind    *tableKind
	form    int
	context *writeContext
}

// row is the case without its context.
func (c writeCase) row() string { return c.kind.name + ", " + writeForms[c.form].name }

func (c writeCase) name() string { return c.row() + ": " + c.context.name }

// text fills a text of the case's context.
func (c writeCase) text(sql string) string {
	write := writeForms[c.form].sql
	sql = strings.NewReplacer("WRITE", write, "RETURNED", write+returning).Replace(sql)
	return strings.NewReplacer("KEY", c.kind.key, "ARBITER", c.kind.arbiter, "FORM", fmt.Sprint(c.form)).Replace(sql)
}

// inPieces runs e by the extended protocol, and takes two rows before it takes the rest. Which rows come first is chance, so the lines are sorted.
func (s *session) inPieces(e *entry) *transcript {
	tr := e.transcript()
	s.send(&pgproto3.Parse{Query: e.sql}, &pgproto3.Bind{Parameters: [][]byte{[]byte(*e.params[0])}}, &pgproto3.Execute{MaxRows: 2}, &pgproto3.Flush{})
	s.flush()
	for ended := false; !ended; {
		msg, ok := s.next(tr)
		switch msg.(type) {
		case *pgproto3.PortalSuspended:
			s.send(&pgproto3.Execute{})
			ended = true
		case *pgproto3.CommandComplete, *pgproto3.ErrorResponse:
			ended = true
		default:
			ended = !ok
		}
	}
	s.execute(tr, e)
	slices.Sort(tr.lines)
	return tr
}
