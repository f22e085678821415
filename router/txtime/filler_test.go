package txtime

import (
	"slices"
	"strings"
	"testing"

	"shardproxy/topology"
)

var fillings = []struct{ sql, want string }{
	{"UPDATE t SET at = now() WHERE at < pg_catalog.NOW ( )", "UPDATE t SET at = @ WHERE at < @"},
	{
		"SELECT now(), 1 AS localtime, t.current_date, mine.now(), 'now()' FROM t",
		`SELECT (SELECT @ AS "now"), 1 AS localtime, t.current_date, mine.now(), 'now()' FROM t`,
	},
	{"SELECT extract(day FROM now()) FROM now(), now() n", `SELECT extract(day FROM (SELECT @ AS "now")) FROM @ AS "now", @ n`},
	{"SELECT FROM a JOIN t ON at IS DISTINCT FROM now()", "SELECT FROM a JOIN t ON at IS DISTINCT FROM @"},
	{"CALL p(LOCALTIME(2), 'now'::date)", "CALL p(CAST(@ AS pg_catalog.time(2)), @::date)"},
	{"INSERT INTO t VALUES (1), (ARRAY[2, 3]) RETURNING a", `INSERT INTO t ("a", "at") VALUES (1, @), (ARRAY[2, 3], @) RETURNING a`},
	{"INSERT INTO s.t AS x (at, a) VALUES (DEFAULT, DEFAULT)", "INSERT INTO s.t AS x (at, a) VALUES (@, DEFAULT)"},
	{"INSERT INTO t DEFAULT VALUES", `INSERT INTO t ("at") VALUES (@)`},
	{
		"INSERT INTO t (a) SELECT 1 AS limit ON CONFLICT (a) DO UPDATE SET at = DEFAULT",
		`INSERT INTO t (a, "at") SELECT 1 AS limit, @ ON CONFLICT (a) DO UPDATE SET at = @`,
	},
	{"INSERT INTO t (a) TABLE u", `INSERT INTO t (a, "at") SELECT *, @ FROM (TABLE u) AS shardproxy_rows`},
	{"ALTER TABLE t ADD b date DEFAULT now() NOT NULL", "ALTER TABLE t ADD b date DEFAULT @ NOT NULL, ALTER COLUMN b SET DEFAULT now()"},
	{"UPDATE t SET a = 'now', at = 'now' WHERE t.at < 'NOW()' OR 'now' > at", "UPDATE t SET a = 'now', at = @ WHERE t.at < @ OR @ > at"},
	{"INSERT INTO t VALUES ('now', 'now'), (1, timestamptz 'now')", "INSERT INTO t VALUES ('now', @), (1, @)"},
	{"DELETE FROM t WHERE a || at = 'now' OR 'now' = at::text", ""},
	{"CREATE TEMP TABLE u AS VALUES (now())", "CREATE TEMP TABLE u AS VALUES (@)"},
	{"ALTER TABLE t ALTER at SET DEFAULT now(), ADD IF NOT EXISTS at date DEFAULT now(), ADD CHECK (at < now())", ""},
	{"CREATE TABLE u (at date DEFAULT now())", ""},
	{"CREATE VIEW v AS SELECT now()", ""},
	{"CREATE FUNCTION f() RETURNS date BEGIN ATOMIC SELECT 1; SELECT now(); END", ""},
}

// filled returns a text with its edits, and with @ for the time.
func filled(sql string) string {
	table := &topology.Table{Columns: []topology.Column{{Name: "a"}, {Name: "at", Type: 1184, TimeDefault: "now()"}}}
	edits, _ := (&Filler{Times: Times{Transaction: "t"}, StdStrings: true, Table: func(_, _ string) *topology.Table { return table }}).Edits(sql)
	var text strings.Builder
	from := 0
	for _, e := range edits {
		text.WriteString(sql[from:e.Start] + e.Text)
		from = e.End
	}
	return strings.ReplaceAll(text.String()+sql[from:], "CAST('t' AS pg_catalog.timestamptz)", "@")
}

func TestEdits(t *testing.T) {
	for _, c := range fillings {
		if c.want == "" {
			c.want = c.sql
		}
		if got := filled(c.sql); strings.ReplaceAll(got, " ", "") != strings.ReplaceAll(c.want, " ", "") {
			t.Errorf("filled(%q) = %q, want %q", c.sql, got, c.want)
		}
	}
}

func TestRead(t *testing.T) {
	got := Read("BEGIN NEW.a = now(); DELETE FROM t WHERE t.b < now() OR now() <> t.c OR d < now() - '1 day'; END")
	if want := []string{"b", "c"}; !got.Calls || !slices.Equal(got.Compared, want) {
		t.Errorf("Read = %+v, want calls, and comparisons of %v", got, want)
	}
}
