package router

import (
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestIntrospection tells how names of system catalogs change in a text.
func TestIntrospection(t *testing.T) {
	snap := &topology.Snapshot{Schema: &topology.Schema{Version: 1, Shown: map[string]bool{
		"pg_class": true, "pg_class/system": true, "pg_class()": true, "pg_type": true, "pg_type/system": true, "pg_constraint": true,
		"pg_constraint/system":   true,
		"pg_get_constraintdef()": true, "tables": true, "current_database()": true, "current_catalog()": true,
	}}}
	const ours, restricted = "shardproxy_catalog.", " -- by a session that may not read views"
	for _, test := range []struct{ sql, want string }{
		{"SELECT relname FROM pg_class", `SELECT relname FROM ` + ours + `"pg_class" AS "pg_class"`},
		{"SELECT relname FROM PG_Class WHERE relname = 'pg_class'", `SELECT relname FROM ` + ours + `"pg_class" AS "pg_class" WHERE relname = 'pg_class'`},
		{`SELECT c.relname FROM pg_catalog."pg_class" c`, `SELECT c.relname FROM ` + ours + `"pg_class" c`},
		{"SELECT 1 FROM pg_catalog . pg_class * , pg_am", `SELECT 1 FROM ` + ours + `"pg_class" AS "pg_class" , pg_am`},
		{"SELECT current_database(), CURRENT_CATALOG, current_user", `SELECT ` + ours + `"current_database"(), ` + ours + `"current_catalog"(), current_user`},
		{"TABLE pg_class", `TABLE ` + ours + `"pg_class"`},
		{"SELECT pg_catalog.pg_class.relname FROM pg_catalog.pg_class", `SELECT pg_class.relname FROM ` + ours + `"pg_class" AS "pg_class"`},
		{"SELECT table_name FROM information_schema.tables t", `SELECT table_name FROM ` + ours + `"tables" t`},
		{
			"SELECT pg_catalog.pg_get_constraintdef(oid, true) FROM pg_constraint r",
			`SELECT ` + ours + `"pg_get_constraintdef"(oid, true) FROM ` + ours + `"pg_constraint" r`,
		},
		{"SELECT 'a', (SELECT max(oid) FROM pg_class c) FROM t", `SELECT 'a', (SELECT max(oid) FROM ` + ours + `"pg_class" c) FROM t`},
		{
			"SELECT c.oid FROM pg_class c JOIN pg_type t ON t.oid = reltype WHERE c.tableoid = 5",
			`SELECT c.oid FROM ` + ours + `"pg_class/system" c JOIN ` + ours + `"pg_type" t ON t.oid = reltype WHERE c.tableoid = 5`,
		},
		{
			"SELECT c.relname, c.relkind, count(*) FROM pg_class c GROUP BY c.relname, c.oid",
			`SELECT c.relname, c.relkind, count(*) FROM ` + ours + `"pg_class" c GROUP BY c.relname, "c"."relkind", c.oid`,
		},
		{
			"SELECT 1 UNION SELECT c.relnatts FROM pg_class c GROUP BY c.oid",
			`SELECT 1 UNION SELECT c.relnatts FROM ` + ours + `"pg_class" c GROUP BY "c"."relnatts", c.oid`,
		},
		{"EXPLAIN SELECT FROM pg_class c", `EXPLAIN SELECT FROM ` + ours + `"pg_class" c`},
		{"PREPARE p AS SELECT FROM pg_class c", `PREPARE p AS SELECT FROM ` + ours + `"pg_class" c`},
		{"COPY (SELECT FROM pg_class c) TO STDOUT", `COPY (SELECT FROM ` + ours + `"pg_class" c) TO STDOUT`},
		{"CREATE TABLE t AS SELECT relname FROM pg_class c", `CREATE TABLE t AS SELECT relname FROM ` + ours + `"pg_class" c`},
		{"/* shardproxy: shard=s1 */ SELECT FROM pg_class c", `/* shardproxy: shard=s1 */ SELECT FROM ` + ours + `"pg_class" c`},
		{"SELECT FROM pg_class c FOR UPDATE OF c", `SELECT FROM ` + ours + `"pg_class" c FOR UPDATE OF c`},

		{"SELECT 1 FROM tables", ""}, // that is a table in the search path
		{"SELECT 1 FROM public.pg_class", ""},
		{"WITH pg_class AS (SELECT 1) SELECT * FROM pg_class", ""},
		{"SELECT public.pg_get_constraintdef(1)", ""},
		{"SELECT * FROM pg_class WHERE xmin = '5'", ""},                                      // * has no system columns
		{"SELECT information_schema._pg_truetypid(a, t) FROM pg_attribute a, pg_type t", ""}, // takes no other row
		{"CREATE VIEW v AS SELECT relname FROM pg_class", ""},
		{"UPDATE pg_class SET relname = 'x'", ""},
		{"LOCK TABLE pg_class", ""},
		{"SELECT 'pg_class'::regclass", ""},

		{
			"SELECT c.relname, pg_get_constraintdef(1) FROM pg_class c, information_schema.tables" + restricted,
			`SELECT c.relname, ` + ours + `"pg_get_constraintdef"(1) FROM ` + ours + `"pg_class"() c, information_schema.tables`,
		},
	} {
		sql, noViews := strings.CutSuffix(test.sql, restricted)
		var sc Scratch
		r, err := New(DefaultConfig())
		if err != nil {
			t.Fatal(err)
		}
		template, err := r.Template(snap, &Env{StdStrings: true, SearchPath: []string{"public"}, NoViews: noViews}, sql, &sc)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		if template.Refusal.Looks != nil {
			got, _ = template.Refusal.Looks.Fill(sql)
		}
		if got != test.want {
			t.Errorf("%s\nis   %s\nwant %s", test.sql, got, test.want)
		}
	}
}
