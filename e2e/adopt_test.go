package e2e

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"shardproxy/e2e/harness"
	"shardproxy/internal/postgres"
)

const adoptedSchema = `
	CREATE TABLE plans (code text PRIMARY KEY);
	CREATE TABLE users (id int PRIMARY KEY, email text NOT NULL UNIQUE, plan text REFERENCES plans);
	CREATE TABLE projects (id serial PRIMARY KEY, owner_id int NOT NULL REFERENCES users ON DELETE CASCADE, title text);
	CREATE TABLE tracks (id serial PRIMARY KEY, project_id int NOT NULL REFERENCES projects ON DELETE CASCADE, isrc text UNIQUE);
	CREATE TABLE plays (track_id int NOT NULL REFERENCES tracks ON DELETE CASCADE, day int, PRIMARY KEY (track_id, day));
	CREATE TABLE likes (user_id int NOT NULL REFERENCES users ON DELETE CASCADE, track_id int NOT NULL REFERENCES tracks ` +
	`ON DELETE CASCADE, PRIMARY KEY (user_id, track_id));
	COMMENT ON CONSTRAINT tracks_project_id_fkey ON tracks IS 'its album';
	COMMENT ON CONSTRAINT likes_track_id_fkey ON likes IS 'what is liked';
	INSERT INTO plans VALUES ('free');
	INSERT INTO users SELECT n, n || '@x', 'free' FROM generate_series(1, 300) n;
	INSERT INTO projects (owner_id) SELECT id FROM users ORDER BY 1;
	INSERT INTO tracks (project_id, isrc) SELECT id, 'i' || id FROM projects ORDER BY 1;
	INSERT INTO plays SELECT id, 1 FROM tracks;
	INSERT INTO likes SELECT id, 301 - id FROM users`

// adoptedRows returns a line for each user, with what belongs to that user.
const adoptedRows = `SELECT concat_ws(' ', u.email, t.isrc, y.day, l.track_id) FROM users u JOIN projects p ` +
	`ON p.owner_id = u.id JOIN tracks t ON t.project_id = p.id
	JOIN plays y ON y.track_id = t.id JOIN likes l ON l.user_id = u.id ORDER BY u.id`

// TestAdopt follows docs/start/adopt.md from one server with rows and clients to three shards, and back. It does what the command prints, and nothing else.
func TestAdopt(t *testing.T) {
	needCluster(t)
	ctx, ctl := t.Context(), buildShardctl(t)
	old := startServer(t, map[string]string{"wal_level": "replica", "max_prepared_transactions": "0", "shared_preload_libraries": "pg_stat_statements"})
	spare := startServer(t, nil)
	psql(t, old, "CREATE ROLE app LOGIN PASSWORD 'app';\nCREATE DATABASE app OWNER app;\n\\connect app\n"+
		"CREATE EXTENSION pg_stat_statements;\nSET ROLE app;\n"+adoptedSchema)
	direct, dump := old.DSNAs("app", "app", "app"), dumpSchema(t, old)
	at, err := harness.FreeAddresses()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "shardproxy.toml")
	proxied := "postgres://app:app@" + at.Listen + "/app"
	server := fmt.Sprint(spare.Host(), ":", spare.Port())
	args := []string{"adopt", direct, "--listen", at.Listen, "--config", file, "--to", server + "/two", "--to", server + "/three"}
	run := func(status int, args []string, wanted ...string) string {
		t.Helper()
		out, got := ctl.run(t, proxied, args...)
		t.Logf("shardctl %s\n%s", strings.Join(args, " "), out)
		for _, want := range wanted {
			if !regexp.MustCompile(want).MatchString(out) {
				t.Errorf("the output lacks %s", want)
			}
		}
		if got != status {
			t.Fatalf("exit status %d, want %d", got, status)
		}
		return out
	}
	with := func(flag string) []string { return append(args[:len(args):len(args)], flag) }

	early := connect(t, direct)
	for range 30 {
		early.must(t, "SELECT id FROM users WHERE email = '7@x'; SELECT * FROM tracks WHERE project_id = 7; SELECT * FROM likes WHERE track_id = 7")
	}
	early.must(t, "SELECT id FROM projects ORDER BY id LIMIT 1 FOR UPDATE NOWAIT")
	run(0, args, `projects .* sharded by owner_id`, `plays .* with tracks, by track_id`, `plans .* on every shard`, `One shard answers 6\d\.\d% of`,
		`by the schema\) +\d\.\d +\d\.\d`, `(?s)Refused:.*FOR UPDATE NOWAIT.*bound the gain.*FROM likes WHERE track_id`, `Nothing was changed`,
		`ALTER ROLE "app" REPLICATION`, `for max_prepared_transactions and wal_level`)
	run(1, []string{"lint", "--from", direct, "--shards", "3"}, `\nscattered +30 .*FROM likes`, `\none shard +30 .*FROM users WHERE email`)
	if diff := cmp.Diff(dump, dumpSchema(t, old)); diff != "" {
		t.Fatalf("the advice has changed the schema:\n%s", diff)
	}

	for _, script := range regexp.MustCompile(`superuser of .*:(\d+):\n((?:    .*\n)+)`).FindAllStringSubmatch(run(1, with("--yes")), -1) {
		on := map[string]*postgres.Server{fmt.Sprint(old.Port()): old, fmt.Sprint(spare.Port()): spare}[script[1]]
		psql(t, on, regexp.MustCompile(`\\password.*`).ReplaceAllString(script[2], "")) // the servers trust this machine
	}
	run(1, with("--yes"), "No proxy answers yet", "Restart PostgreSQL")
	written, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	proxy, err := harness.Serve(ctx, proxyBin, at, string(written[strings.Index(string(written), "[[users]]"):])) // Serve has the same before it
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if proxy.Alive() {
			t.Log(proxy.Log())
			_ = proxy.Stop()
		}
	}()
	awaitLogin(t, proxy)
	wantDirectWrites(t, proxied, direct)
	stopClients := adoptedClients(t, proxied)
	run(1, with("--yes"), "These sessions do not come from this proxy")
	run(0, []string{"pause"})
	if err := old.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := old.Start(ctx); err != nil {
		t.Fatal(err)
	}
	run(0, []string{"resume"})

	interrupt(t, exec.CommandContext(ctx, ctl.path, with("--yes")...), "The rows of plays live with")
	run(0, with("--yes"), "The rows of plays live with", "Foreign key likes_track_id_fkey", "shard add s3", "Done")
	run(0, []string{"verify"}, `(?s)s1 .*plays +[1-9].*s2 .*plays +[1-9].*s3 .*plays +[1-9]`)
	client := connect(t, proxied)
	for sql, code := range map[string]string{"INSERT INTO users VALUES (-1, '7@x')": "23505", "INSERT INTO likes VALUES (7, -1)": "23503"} {
		if out, err := queryLines(ctx, proxied, sql); err == nil || !strings.Contains(err.Error(), code) {
			t.Errorf("%s = %v, %v, want %s", sql, out, err, code)
		}
	}
	client.must(t, "DELETE FROM users WHERE id = 1") // user 300 loses its like by that
	want := stopClients()
	sameRows := func(dsn string) {
		t.Helper()
		got, err := queryLines(ctx, dsn, adoptedRows)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("rows (-want +got): %v\n%s", err, diff)
		}
	}
	sameRows(proxied)

	stopClients = adoptedClients(t, proxied)
	run(1, with("--undo"), "shard remove s2", "plain ones again")
	want = stopClients()
	wantDirectWrites(t, proxied, direct)
	if err := proxy.Stop(); err != nil {
		t.Error(err)
	}
	run(0, with("--undo"), "The catalog is dropped")
	run(0, with("--undo"), "Nothing of shardproxy")
	sameRows(direct)
	if diff := cmp.Diff(dump, dumpSchema(t, old)); diff != "" {
		t.Errorf("schema (-before +after):\n%s", diff)
	}
}

// wantDirectWrites changes the schema through the proxy. Clients must still be able to write, with and without the proxy.
func wantDirectWrites(t *testing.T, proxied, direct string) {
	t.Helper()
	const writes = `INSERT INTO drafts (user_id, track_id) VALUES (7, 8); INSERT INTO remarks VALUES (8); DELETE FROM drafts;
		UPDATE users SET email = email WHERE id = 7; SELECT touch(7)`
	for _, step := range [][2]string{
		{proxied, "CREATE TABLE drafts (id serial PRIMARY KEY, user_id int NOT NULL, track_id int REFERENCES tracks, code text UNIQUE)"},
		{proxied, "CREATE UNIQUE INDEX CONCURRENTLY ON drafts (track_id)"},
		{proxied, "CREATE TABLE remarks (track_id int NOT NULL); ALTER TABLE remarks ADD FOREIGN KEY (track_id) REFERENCES tracks ON DELETE CASCADE"},
		{proxied, "CREATE TABLE saved AS SELECT * FROM likes; CREATE MATERIALIZED VIEW mails AS SELECT email FROM users"},
		{proxied, "CREATE FUNCTION touch(u int) RETURNS void LANGUAGE sql AS 'UPDATE users SET plan = plan WHERE id = u'"},
		{direct, writes},
		{proxied, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM saved; " + writes + "; COMMIT"},
		{proxied, "DROP FUNCTION touch; DROP MATERIALIZED VIEW mails; DROP TABLE drafts, remarks, saved"},
	} {
		if _, err := rowsAt(t.Context(), step[0], step[1]); err != nil {
			t.Errorf("%s on %s: %v, want no error", step[1], step[0], err)
		}
	}
}

// adoptedClients starts a client that adds users with their rows and deletes some, and one that reads. stop fails the test if either had an error. It returns
// what adoptedRows must give, once user 1 is deleted.
func adoptedClients(t *testing.T, dsn string) (stop func() []string) {
	t.Helper()
	ctx := t.Context()
	var stopped atomic.Bool
	var clients errgroup.Group
	var last int
	loop := func(round func(*pgx.Conn) error) {
		conn, err := pgx.Connect(ctx, dsn)
		if err == nil {
			err = conn.QueryRow(ctx, "SELECT max(id) FROM users").Scan(&last)
		}
		if err != nil {
			t.Fatal(err)
		}
		clients.Go(func() error {
			defer conn.Close(ctx)
			pace := time.NewTicker(25 * time.Millisecond)
			defer pace.Stop()
			for ; ; <-pace.C {
				ends := stopped.Load() // one more round shows that the last step has done no harm
				if err := round(conn); err != nil || ends {
					return err
				}
			}
		})
	}
	loop(func(conn *pgx.Conn) error {
		var isrc string
		return conn.QueryRow(ctx, "SELECT t.isrc FROM users u JOIN projects p ON p.owner_id = u.id JOIN tracks t ON t.project_id = p.id WHERE u.email = $1",
			"7@x").Scan(&isrc)
	})
	loop(func(conn *pgx.Conn) error {
		last++
		var err error
		if last%2 == 0 {
			err = addUser(ctx, conn, last)
		}
		for again := last%2 == 1; again; { // a cutover ends a transaction that it would have to wait for: docs/internals/moves.md
			err = pgx.BeginFunc(ctx, conn, func(pgx.Tx) error { return addUser(ctx, conn, last) })
			again = err != nil && strings.Contains(err.Error(), "about to move to another shard (SQLSTATE 40001)")
		}
		if err == nil && last%3 == 0 && last > 303 {
			_, err = conn.Exec(ctx, "DELETE FROM users WHERE id = $1", last-1)
		}
		return err
	})
	return func() (want []string) {
		t.Helper()
		stopped.Store(true)
		if err := clients.Wait(); err != nil {
			t.Fatalf("a client: %v", err)
		}
		for id := 2; id <= last; id++ {
			switch {
			case id < 300:
				want = append(want, fmt.Sprintf("%d@x i%[1]d 1 %d", id, 301-id))
			case id > 300 && (id%3 != 2 || id < 303 || id == last):
				want = append(want, fmt.Sprintf("%d@x i%[1]d 1 %d", id, id%298+2))
			}
		}
		return want
	}
}

// addUser adds a user with a row in each table.
func addUser(ctx context.Context, conn *pgx.Conn, user int) error {
	id := 0 // what the statement before has returned
	for _, sql := range []string{
		"INSERT INTO users VALUES (%[1]d, '%[1]d@x', 'free') RETURNING %[2]d",
		"INSERT INTO projects (owner_id) VALUES (%[1]d) RETURNING id + %[2]d",
		"INSERT INTO tracks (project_id, isrc) VALUES (%[2]d, 'i%[1]d') RETURNING id",
		"INSERT INTO plays VALUES (%[2]d, 1) RETURNING %[1]d %% 298 + 2",
		"INSERT INTO likes VALUES (%[1]d, %[2]d) RETURNING 0",
	} {
		sql = fmt.Sprintf(sql, user, id)
		if err := conn.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&id); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

func queryLines(ctx context.Context, dsn, sql string) ([]string, error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	rows, _ := conn.Query(ctx, sql) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// interrupt kills a command when it prints a text.
func interrupt(t *testing.T, cmd *exec.Cmd, text string) {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if cmd.Stderr = cmd.Stdout; err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if t.Log(lines.Text()); strings.Contains(lines.Text(), text) {
			return
		}
	}
	t.Fatalf("the command has ended without printing %q", text)
}

// startServer starts a PostgreSQL server that has nothing to do with shardproxy.
func startServer(t *testing.T, settings map[string]string) *postgres.Server {
	t.Helper()
	binaries, err := postgres.Find()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := harness.TempDir()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	server, err := postgres.New(postgres.Config{
		Binaries: binaries, Name: "old", Dir: filepath.Join(dir, "data"), Log: filepath.Join(dir, "start.log"), Ephemeral: true, Settings: settings,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.StopImmediately() })
	if err := server.Init(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return server
}

// psql runs a script as the superuser. It goes on after an error, as it does for a user who pastes the lines.
func psql(t *testing.T, server *postgres.Server, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), clientProgram(t, "psql"), "-Xq", server.DSN("postgres"))
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	if t.Logf("psql: %s", out); err != nil {
		t.Fatal(err)
	}
}

func dumpSchema(t *testing.T, server *postgres.Server) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), clientProgram(t, "pg_dump"), "--schema-only", server.DSN("app")).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return regexp.MustCompile(`\\(un)?restrict .*`).ReplaceAllString(string(out), "") // it has a random key
}

// clientProgram returns the path of a program from the release of the servers.
func clientProgram(t *testing.T, name string) string {
	t.Helper()
	binaries, err := postgres.Find()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(binaries.Dir, name)
}
