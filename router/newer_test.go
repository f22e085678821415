package router

import (
	"strings"
	"testing"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

func TestNewerSyntaxIsReadAsOlder(t *testing.T) {
	for _, c := range []struct{ newer, older string }{
		{
			"CREATE TABLE t (a int, b int GENERATED ALWAYS AS (f(a, (1))) VIRTUAL, c int)",
			"CREATE TABLE t (a int, b int GENERATED ALWAYS AS (f(a, (1))) STORED, c int)",
		},
		{"CREATE TABLE t (a int, b int generated always as (a) NOT NULL)", "CREATE TABLE t (a int, b int generated always as (a) STORED NOT NULL)"},
		{
			"CREATE TABLE t (a int GENERATED ALWAYS AS (1) STORED, b int GENERATED ALWAYS AS (2))",
			"CREATE TABLE t (a int GENERATED ALWAYS AS (1) STORED, b int GENERATED ALWAYS AS (2) STORED)",
		},
		{"CREATE TABLE t (period int4range, UNIQUE (a, period WITHOUT OVERLAPS))", "CREATE TABLE t (period int4range, UNIQUE (a, period))"},
		{
			"CREATE TABLE t (a int, FOREIGN KEY (a, PERIOD b) REFERENCES s.u (a, PERIOD \"b\"), period daterange)",
			"CREATE TABLE t (a int, FOREIGN KEY (a, b) REFERENCES s.u (a, \"b\"), period daterange)",
		},
		{
			"CREATE TABLE t (enforced int CHECK (enforced > 0) NOT ENFORCED, b int CHECK (b > 0) ENFORCED)",
			"CREATE TABLE t (enforced int CHECK (enforced > 0), b int CHECK (b > 0))",
		},
		{
			"CREATE TABLE t (a int REFERENCES u (b) ON DELETE CASCADE NOT ENFORCED, b int REFERENCES u)",
			"CREATE TABLE t (a int CHECK (true), b int REFERENCES u)",
		},
		{"CREATE TABLE t (a int REFERENCES u, b int CHECK (b > 0) NOT ENFORCED)", "CREATE TABLE t (a int REFERENCES u, b int CHECK (b > 0))"},
		{
			"ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (a, PERIOD b) REFERENCES u (a, PERIOD b) NOT ENFORCED, ADD c int",
			"ALTER TABLE t ADD CONSTRAINT f CHECK (true), ADD c int",
		},
		{"ALTER TABLE t ADD CONSTRAINT n NOT NULL a NOT VALID", "ALTER TABLE t ADD CONSTRAINT n CHECK (true) NOT VALID"},
		{"VACUUM (ANALYZE) ONLY t", "VACUUM (ANALYZE) t"},
		{"UPDATE t SET a = 1 RETURNING WITH (OLD AS o, NEW AS n) o.a, n.a", "UPDATE t SET a = 1 RETURNING o.a, n.a"},
	} {
		older := sqltext.OlderText(c.newer)
		tight := strings.NewReplacer(" ,", ",", " )", ")").Replace(strings.Join(strings.Fields(older), " "))
		if got := strings.Join(strings.Fields(tight), " "); got != c.older {
			t.Errorf("olderText(%q) = %q, want %q", c.newer, got, c.older)
		}
		if _, err := pg.Parse(older); err != nil {
			t.Errorf("%s: %v", older, err)
		}
	}
	// Each shard would look for the row among its own.
	if _, _, err := parse("ALTER TABLE t ALTER CONSTRAINT f ENFORCED"); err == nil {
		t.Error("a foreign key may be enforced later")
	}
}

func TestUnknownSyntaxIsForOneShard(t *testing.T) {
	const sql = "UPDATE users SET name = 'x' SOMEHOW"
	snap := testSnapshot(t)
	one := *snap
	one.Shards = one.Shards[:1]
	for _, c := range []struct {
		what string
		snap *topology.Snapshot
		env  Env
		runs bool
	}{
		{"several shards", snap, Env{StdStrings: true}, false},
		{"one shard", &one, Env{StdStrings: true}, true},
		{"a bound session", snap, Env{StdStrings: true, Bound: true}, true},
	} {
		tpl, _, err := analyse(c.snap, &c.env, sql, nil)
		if err != nil {
			t.Fatal(err)
		}
		if tpl.Kind != Syntax || tpl.Refusal.Reason.Position == 0 || (tpl.Refusal.Unread != nil) != c.runs {
			t.Errorf("%s: kind %v, reason %v, runs %v, want %v", c.what, tpl.Kind, tpl.Refusal.Reason, tpl.Refusal.Unread != nil, c.runs)
		}
	}
}
