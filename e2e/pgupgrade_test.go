package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
)

// upgradePrograms is a whole installation of PostgreSQL 18, with pg_upgrade. scripts/postgres.sh makes it.
const upgradePrograms = "../bin/tools/postgresql/clients/embedded_postgres/pginstall/bin"

// TestPgUpgrade follows docs/operate/upgrade.md for one shard after the other. The application works before, in between, and afterwards.
func TestPgUpgrade(t *testing.T) {
	needCluster(t)
	programs, err := filepath.Abs(upgradePrograms)
	if err == nil {
		programs, err = filepath.EvalSymlinks(programs)
	}
	if os.IsNotExist(err) || pgtest.Major(t) >= 18 {
		t.Skip("it needs a server before PostgreSQL 18, and scripts/postgres.sh 18")
	}
	config := "[[users]]\nname = \"app\"\nsecret = \"app\"\n"
	servers := []*pgtest.Server{pgtest.Start(t), pgtest.Start(t)}
	for i, server := range servers {
		server.Exec(t, "postgres", "CREATE ROLE app LOGIN")
		server.Exec(t, "postgres", "CREATE DATABASE app OWNER app")
		config += fmt.Sprintf("[[shards]]\nname = \"s%d\"\n[[shards.nodes]]\nhost = %q\nport = %d\ndatabase = \"app\"\n", i+1, server.Host, server.Port)
	}
	at, err := harness.FreeAddresses()
	if err != nil {
		t.Fatal(err)
	}
	p, err := harness.Serve(t.Context(), proxyBin, at, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(p.Log())
		}
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	admin := strings.Replace(p.DSN, "/app?", "/shardproxy?", 1)
	ask := func(dsn, sql string) string {
		t.Helper()
		rows, err := rowsAt(t.Context(), dsn, sql)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(rows)
	}
	awaitLogin(t, p)
	s, console := connect(t, p.DSN), connect(t, admin)
	s.must(t, `CREATE TABLE users (id bigint PRIMARY KEY, email text NOT NULL UNIQUE);
		CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint NOT NULL REFERENCES users);
		CREATE TABLE likes (user_id bigint, post_id int REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id))`)

	round := 0
	work := func() {
		t.Helper()
		round++
		s.mustf(t, "INSERT INTO users SELECT g, 'u' || g FROM generate_series(%d, %d) g", 10*round, 10*round+9)
		s.mustf(t, "INSERT INTO posts (user_id) SELECT id FROM users WHERE id >= %d", 10*round)
		s.mustf(t, "INSERT INTO likes SELECT g, %d FROM generate_series(1, 10) g", round)
		s.mustf(t, "ALTER TABLE users ADD extra%d int NOT NULL DEFAULT 0; CREATE TABLE tags%[1]d (user_id int PRIMARY KEY, tag text UNIQUE)", round)
		s.mustf(t, "DELETE FROM posts WHERE id = %d", round-1)
		for sql, want := range map[string]string{
			"SELECT count(*) FROM users":               fmt.Sprintf("[[%d]]", 10*round),
			"SELECT count(*) FROM likes":               "[[10]]",
			"SELECT id FROM users WHERE email = 'u13'": "[[13]]",
			"INSERT INTO users VALUES (1, 'u13')":      "SQLSTATE 23505",
			"INSERT INTO likes VALUES (1, 1000)":       "SQLSTATE 23503",
			"SELECT count(*) FROM (SELECT * FROM pg_database) d WHERE datname = 'app' AND d::text <> ''": "[[1]]",
			"SELECT confrelid::regclass FROM pg_constraint WHERE conname = 'likes_post_id_fkey'":         "[[posts]]",
			"SELECT count(*) FROM information_schema.tables WHERE table_schema ~ '^shardproxy|^public'":  fmt.Sprintf("[[%d]]", 3+round),
		} {
			if got := ask(p.DSN, sql); !strings.Contains(got, want) {
				t.Errorf("in round %d, %s gives %s, want %s", round, sql, got, want)
			}
		}
		if got := ask(admin, "DOCTOR DEEP"); strings.Contains(got, " error ") || strings.Contains(got, "upgrade is due") {
			t.Errorf("in round %d the doctor says %s", round, got)
		}
	}
	work()
	for _, i := range []int{1, 0} {
		console.mustf(t, "PAUSE SHARD s%d", i+1)
		servers[i].Upgrade(t, programs)
		console.mustf(t, "RECONNECT SHARD s%d", i+1)
		if got := ask(admin, "DOCTOR"); !strings.Contains(got, "an upgrade is due: the views") {
			t.Errorf("after pg_upgrade the doctor says %s, want that an upgrade is due", got)
		}
		console.must(t, "UPGRADE")
		console.mustf(t, "RESUME SHARD s%d", i+1)
		work()
	}
	if got := ask(p.DSN, "SELECT current_setting('server_version_num')::int / 10000"); got != "[[18]]" {
		t.Errorf("the version is %s, want 18", got)
	}
}
