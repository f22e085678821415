package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"shardproxy/e2e/harness"
	"shardproxy/internal/postgres"
)

// TestLint plans what an application runs on a server of its own, as a user does who wants to move to shards: by its
// pg_stat_statements, and by its logs. All three must say the same.
func TestLint(t *testing.T) {
	c := needCluster(t)
	const tables = "CREATE TABLE lint_orders (id bigserial, user_id bigint NOT NULL, note text, at timestamptz, PRIMARY KEY (user_id, id)); " +
		"CREATE TABLE lint_plans (code text PRIMARY KEY)"
	connect(t, c.DSN()).must(t, tables)
	ctl := buildShardctl(t)

	binaries, err := postgres.Find()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := harness.TempDir()
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	server, err := postgres.New(postgres.Config{
		Binaries: binaries, Name: "old", Dir: filepath.Join(dir, "data"), Log: filepath.Join(dir, "start.log"), Ephemeral: true,
		Settings: map[string]string{
			"shared_preload_libraries": "pg_stat_statements", "logging_collector": "on", "log_destination": "stderr,csvlog", "log_directory": "written",
			"log_filename": "pg.log", "log_min_duration_statement": "0",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer server.StopImmediately()
	if err := server.Init(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	dsn := postgres.DSN(postgres.Superuser, "", server.Host(), server.Port(), "postgres")
	old, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close(t.Context())
	run := func(sql string, args ...any) {
		t.Helper()
		if _, err := old.Exec(t.Context(), sql, args...); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
	run(tables + "; CREATE EXTENSION pg_stat_statements")

	name := func(sql string) string { // up to the first literal
		sql, _, _ = strings.Cut(sql, "(")
		words := strings.Fields(sql)
		return strings.Join(words[:min(4, len(words))], " ")
	}
	ours, want := map[string]bool{}, map[string]bool{}
	for _, s := range []struct{ plan, sql string }{
		{"one shard", "SELECT note FROM lint_orders WHERE user_id = 7 AND at > now() - interval '1 day' ORDER BY 1 LIMIT 3"},
		{"one shard", "INSERT INTO lint_orders (user_id, note) VALUES (7, E'it''s; \\n two lines')"},
		{"any shard", "SELECT nextval('lint_orders_id_seq')"},
		{"any shard", "CREATE TEMP TABLE IF NOT EXISTS lint_temporary (id int)"},
		{"any shard", "SELECT code\n\tFROM lint_plans"},
		{"every shard", "INSERT INTO lint_plans VALUES ('a') ON CONFLICT DO NOTHING"},
		{"scattered", "SELECT id FROM lint_orders WHERE user_id IN (1, 2, 3)"},
		{"scattered", "UPDATE lint_orders SET note = 'x' WHERE id = 3"},
		{"finished", "SELECT count(*) FROM lint_orders WHERE note = 'x'"},
		{"gathered", "SELECT a.id FROM lint_orders a JOIN lint_orders b ON a.note = b.note"},
		{"refused", "SELECT id FROM lint_orders ORDER BY id LIMIT 1 FOR UPDATE NOWAIT"},
	} {
		run(s.sql, pgx.QueryExecModeSimpleProtocol)
		run(s.sql, pgx.QueryExecModeExec)
		ours[name(s.sql)], want[name(s.sql)+": "+s.plan] = true, true
	}
	run("SELECT id FROM lint_orders WHERE user_id = $1", 3)
	want["SELECT id FROM lint_orders: one shard"] = true

	logs := filepath.Join(dir, "data", "written", "pg.")
	for _, source := range [][]string{{"--from", dsn}, {"--file", logs + "log"}, {"--file", logs + "csv"}} {
		out, status := ctl.run(t, c.Proxies[0].Admin, append([]string{"lint", "--json"}, source...)...)
		list, _, _ := strings.Cut(out, "\nshardctl: ")
		var found []struct {
			Plan, Statement, Why, Hint string
			Calls                      int
		}
		if err := json.Unmarshal([]byte(list), &found); err != nil || status != 1 {
			t.Errorf("%v: status %d, %v\n%s", source, status, err, out)
			continue
		}
		got := map[string]bool{}
		for _, f := range found {
			if ours[name(f.Statement)] {
				got[name(f.Statement)+": "+f.Plan] = true
				if several := f.Plan != "one shard" && f.Plan != "any shard" && f.Plan != "every shard"; several && (f.Why == "" || f.Hint == "") {
					t.Errorf("%s: no reason, or nothing that helps: %+v", f.Plan, f)
				}
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%v\n%s\n%s", source, diff, out)
		}
	}

	file := filepath.Join(dir, "some.sql")
	if err := os.WriteFile(file, []byte("SELECT * FROM lint_plans\nSELECT * FROM lint_orders WHERE user_id = 3\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, status := ctl.run(t, c.Proxies[0].Admin, "lint", "--file", file)
	if status != 0 || !strings.Contains(out, "one shard  1      50.0     -       SELECT * FROM lint_orders WHERE user_id = $1\n") {
		t.Errorf("status %d\n%s", status, out)
	}
	if out, status := ctl.run(t, c.Proxies[0].Admin, "lint"); status != 1 || !strings.Contains(out, "CREATE EXTENSION pg_stat_statements") {
		t.Errorf("shards without pg_stat_statements: status %d\n%s", status, out)
	}

	for _, shard := range c.Shards { // a table does as well
		onShardAsSuper(t, shard, `CREATE TABLE pg_stat_statements AS SELECT oid AS dbid, query, 2 AS calls, 1.5 AS total_exec_time FROM pg_database,
			(VALUES ('SELECT * FROM lint_orders WHERE user_id = $1'), ('SELECT count(id) AS shardproxy_c1_ FROM lint_orders')) v(query) `+
			`WHERE datname = current_database();
			GRANT SELECT ON pg_stat_statements TO PUBLIC`)
	}
	out, status = ctl.run(t, c.Proxies[0].Admin, "lint")
	for _, shard := range c.Shards {
		onShardAsSuper(t, shard, "DROP TABLE pg_stat_statements")
	}
	if want := fmt.Sprintf("one shard  %d      100.0    100.0   SELECT * FROM lint_orders WHERE user_id = $1\n\n", 2*len(c.Shards)); status != 0 ||
		!strings.Contains(out, want) {
		t.Errorf("the shards: status %d\n%s", status, out)
	}
}
