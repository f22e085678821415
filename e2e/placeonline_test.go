package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"shardproxy/e2e/harness"
)

// placedSchema has one of each thing that a new table must take over from the old one.
var placedSchema = []string{
	"CREATE TABLE users (id int PRIMARY KEY)", "INSERT INTO users SELECT generate_series(0, 9)",
	"CREATE TABLE projects (id serial PRIMARY KEY, user_id int NOT NULL REFERENCES users ON DELETE CASCADE, team int NOT NULL, n int NOT NULL DEFAULT 0)",
	"INSERT INTO projects (user_id, team) SELECT i % 10, i % 7 FROM generate_series(1, 20) i",
	`CREATE TABLE tracks (id bigint GENERATED ALWAYS AS IDENTITY (START 5) PRIMARY KEY, project int NOT NULL REFERENCES projects ON DELETE CASCADE,
		owner int REFERENCES users DEFERRABLE INITIALLY DEFERRED, n int NOT NULL DEFAULT 0 CHECK (n >= 0), twice int GENERATED ALWAYS AS (n * 2) STORED,
		code text UNIQUE, note text) WITH (fillfactor = 90)`,
	"CREATE INDEX tracks_project ON tracks (project) WHERE n >= 0",
	`INSERT INTO tracks (project, owner, code, note) SELECT 19 + i % 2, nullif(i % 10, 0), 'c' || i, E'a\tb\\c\n' FROM generate_series(1, 2500) i`,
	"CREATE TABLE plays (track bigint NOT NULL REFERENCES tracks, day date, PRIMARY KEY (track, day))",
	"CREATE TABLE likes (user_id int REFERENCES users, track bigint REFERENCES tracks ON DELETE CASCADE, PRIMARY KEY (user_id, track))",
	"INSERT INTO likes SELECT i % 10, 5 + i FROM generate_series(1, 50) i",
	"CREATE VIEW quiet WITH (security_barrier) AS SELECT id, note FROM tracks WHERE project >= 19",
	"COMMENT ON TABLE tracks IS 'it''s'", "COMMENT ON COLUMN tracks.n IS 'n'", "COMMENT ON CONSTRAINT likes_track_fkey ON likes IS 'fk'",
	"GRANT SELECT, UPDATE (n) ON tracks TO pg_monitor", "GRANT USAGE ON SEQUENCE tracks_id_seq TO pg_monitor", "ALTER TABLE tracks ALTER note SET STATISTICS 5",
	"CREATE POLICY loud ON tracks TO pg_monitor USING (n > 5)",
}

// TestPlacesOnline runs shardctl table place while clients of two proxies write. No client may get an error, no write
// may be lost, and the schema must look as before.
func TestPlacesOnline(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: shardCount, Args: []string{"--proxies", "2"}})
	ctl, dsn, admin := buildShardctl(t), c.Proxies[0].DSN, c.Proxies[0].Admin
	owner := connect(t, dsn)
	for _, sql := range placedSchema {
		owner.must(t, sql)
	}
	dump := func() []string { return output(t, dsn, []string{"pg_dump", "--schema-only"}) }
	before := dump()

	var over atomic.Bool
	var clients errgroup.Group
	for i, p := range c.Proxies {
		clients.Go(func() error { return writeTracks(t.Context(), p.DSN, i, &over) })
	}
	for _, place := range []string{"projects --key team", "tracks --key owner", "tracks --reference", "tracks --parent project"} {
		out, status := ctl.run(t, admin, append([]string{"table", "place"}, strings.Fields(place)...)...)
		if t.Log(out); status != 0 || !strings.Contains(out, "clients have waited") {
			t.Errorf("table place %s ends with status %d", place, status)
		}
	}
	over.Store(true)
	if err := clients.Wait(); err != nil {
		server := new(pgconn.PgError)
		errors.As(err, &server)
		t.Error(err, server.Detail, server.Where)
	}
	if diff := cmp.Diff(before, dump()); diff != "" {
		t.Errorf("the schema (-before +after)\n%s", diff)
	}
	if out, status := ctl.run(t, admin, "verify"); status != 0 {
		t.Errorf("verify: %s", out)
	}

	t.Run("killed", func(t *testing.T) {
		lock := connect(t, dsn) // the exchange cannot begin
		lock.must(t, "BEGIN")
		lock.must(t, "LOCK likes IN ACCESS SHARE MODE")
		cmd := exec.CommandContext(t.Context(), ctl.path, "table", "place", "tracks", "--key", "owner")
		cmd.Env = append(os.Environ(), "SHARDCTL_DSN="+admin)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "the copy", func() bool {
			return firstColumn(owner.simple(&entry{sql: "SELECT 1 FROM shardproxy_place.tracks WHERE owner = 1 LIMIT 1"})) == "1"
		})
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		lock.must(t, "ROLLBACK")
		owner.must(t, "UPDATE tracks SET n = 1 WHERE id = 5")
		if out, status := ctl.run(t, admin, "table", "place", "--abort"); status != 0 {
			t.Errorf("--abort: %s", out)
		}
		if diff := cmp.Diff(before, dump()); diff != "" {
			t.Errorf("the schema (-before +after)\n%s", diff)
		}
	})

	// The command deletes a row from the new table when a client has deleted it from the old one. If the row is
	// changing its shard just then, that finds nothing.
	t.Run("a copy that follows its parent counts as changed", func(t *testing.T) {
		owner.must(t, "CREATE TABLE stems (id int PRIMARY KEY, user_id int NOT NULL, project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
		owner.must(t, "INSERT INTO stems VALUES (1, 1, 15)")
		lock := connect(t, dsn)
		lock.must(t, "BEGIN")
		lock.must(t, "LOCK stems IN ACCESS SHARE MODE")
		cmd := exec.CommandContext(t.Context(), ctl.path, "table", "place", "stems", "--parent", "project")
		cmd.Env = append(os.Environ(), "SHARDCTL_DSN="+admin)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "the copy", func() bool {
			return firstColumn(owner.simple(&entry{sql: "SELECT id FROM shardproxy_place.stems"})) == "1"
		})
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		lock.must(t, "ROLLBACK")
		for team := range 7 { // some of them are on another shard
			owner.must(t, fmt.Sprintf("UPDATE projects SET team = %d WHERE id = 15", team))
		}
		logged := false
		for _, shard := range c.Shards {
			sql := "/* shardproxy: shard=" + shard.Name + ` */ SELECT 1 FROM shardproxy_place."log 1" LIMIT 1`
			logged = logged || firstColumn(owner.simple(&entry{sql: sql})) == "1"
		}
		if !logged {
			t.Error("no shard has logged the key of the row")
		}
		if out, status := ctl.run(t, admin, "table", "place", "--abort"); status != 0 {
			t.Errorf("--abort: %s", out)
		}
	})

	t.Run("no other table can take its place", func(t *testing.T) {
		owner.must(t, "CREATE TABLE notes (author int)")
		owner.must(t, "INSERT INTO notes SELECT generate_series(1, 10)")
		out, status := ctl.run(t, admin, "table", "place", "notes", "--key", "author")
		if status != 0 || !strings.Contains(out, "clients have to wait until the rows are copied: public.notes: it has no primary key") {
			t.Errorf("status %d: %s", status, out)
		}
		if out, _ := ctl.run(t, admin, "table", "place", "notes", "--key", "author"); !strings.Contains(out, "that place already") {
			t.Errorf("the same again: %s", out)
		}
		if out, status := ctl.run(t, admin, "table", "place", "tracks", "--key", "nothing"); status == 0 || !strings.Contains(out, "42703") {
			t.Errorf("a column that is not there: status %d: %s", status, out)
		}
	})
}

// writeTracks changes rows of its own until over is set, and then compares them with what it has written.
func writeTracks(ctx context.Context, dsn string, writer int, over *atomic.Bool) error {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	type track struct {
		N, Plays int
		Code     string
	}
	random, want := rand.New(rand.NewPCG(1, uint64(writer))), make(map[int64]track)
	project := func() int { return 1 + writer*5 + random.IntN(5) }
	for step := 0; !over.Load(); step++ {
		ids := slices.Sorted(maps.Keys(want))
		var sql string
		switch kind := random.IntN(7); {
		case kind == 0 || len(ids) < 10:
			var id int64
			code := fmt.Sprintf("w%d.%d", writer, step)
			if err := conn.QueryRow(ctx, "INSERT INTO tracks (project, owner, code) VALUES ($1, $2, $3) RETURNING id",
				project(), random.IntN(10), code).Scan(&id); err != nil {
				return fmt.Errorf("insert: %w", err)
			}
			want[id], sql = track{Code: code}, fmt.Sprintf("INSERT INTO likes VALUES (%d, %d)", random.IntN(10), id)
		case kind == 1:
			id := ids[random.IntN(len(ids))]
			delete(want, id)
			sql = fmt.Sprintf("DELETE FROM plays WHERE track = %d; DELETE FROM tracks WHERE id = %[1]d", id)
		case kind == 2: // two rows exchange their unique values
			a, b := ids[0], ids[1+random.IntN(len(ids)-1)]
			x, y := want[a], want[b]
			x.Code, y.Code = y.Code, x.Code
			want[a], want[b] = x, y
			sql = fmt.Sprintf("BEGIN; UPDATE tracks SET code = NULL WHERE id = %[1]d; "+
				"UPDATE tracks SET code = '%[4]s' WHERE id = %[3]d; UPDATE tracks SET code = '%[2]s' WHERE id = %[1]d; COMMIT",
				a, x.Code, b, y.Code)
		case kind == 3: // the rows change their shard at the old place and at the new one
			sql = fmt.Sprintf("UPDATE projects SET user_id = %d, team = %d WHERE id = %d", random.IntN(10), random.IntN(7), project())
		case kind == 4:
			var rows int
			if err := conn.QueryRow(ctx, `SELECT count(*) FROM quiet WHERE note = E'a\tb\\c\n'`).Scan(&rows); err != nil || rows != 2500 {
				return fmt.Errorf("%d rows that nobody changes, want 2500: %w", rows, err)
			}
			continue
		default: // it has a lock on the parent when it comes to the table
			id := ids[random.IntN(len(ids))]
			x := want[id]
			x.N, x.Plays = x.N+1, x.Plays+1
			want[id] = x
			sql = fmt.Sprintf("BEGIN; UPDATE projects SET n = n + 1 WHERE id = %d; "+
				"UPDATE tracks SET n = n + 1, owner = %d WHERE id = %d; INSERT INTO plays VALUES (%[3]d, date '2020-01-01' + %d); COMMIT",
				project(), random.IntN(10), id, step)
		}
		for statement := range strings.SplitSeq(sql, ";") {
			if _, err := conn.Exec(ctx, statement); err != nil {
				return fmt.Errorf("%s: %w", statement, err)
			}
		}
	}
	rows, _ := conn.Query(ctx, "SELECT id, n, code, (SELECT count(*) FROM plays WHERE track = tracks.id) FROM tracks WHERE code LIKE $1",
		fmt.Sprintf("w%d.%%", writer))
	got, id, x := make(map[int64]track), int64(0), track{}
	if _, err := pgx.ForEachRow(rows, []any{&id, &x.N, &x.Code, &x.Plays}, func() error { got[id] = x; return nil }); err != nil {
		return err
	}
	if diff := cmp.Diff(want, got); diff != "" {
		return fmt.Errorf("the rows of writer %d (-written +found)\n%s", writer, diff)
	}
	return nil
}
