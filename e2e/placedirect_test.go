package e2e

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/e2e/harness"
)

// variedSchema has child tables, foreign keys of all sorts, triggers, a rule, forced row level security and partitions.
var variedSchema = []string{
	"CREATE TABLE plans (id int PRIMARY KEY)", "INSERT INTO plans SELECT generate_series(0, 2)",
	"CREATE TABLE users (id int PRIMARY KEY)", "INSERT INTO users SELECT generate_series(0, 19)",
	`CREATE TABLE projects (id bigint PRIMARY KEY, user_id int NOT NULL REFERENCES users ON DELETE CASCADE, team int, code text UNIQUE,
		plan int REFERENCES plans DEFERRABLE INITIALLY DEFERRED, fork bigint REFERENCES projects)`,
	"INSERT INTO projects SELECT i, i % 20, nullif(i % 13, 0), 'c' || i, i % 3, nullif(i / 2, 0) FROM generate_series(1, 100) i",
	"CREATE TABLE tracks (id serial PRIMARY KEY, project bigint NOT NULL REFERENCES projects ON DELETE CASCADE, owner int, note text)",
	`INSERT INTO tracks (project, owner, note) SELECT id, i, E'a,"b"\\\n' FROM projects, generate_series(1, 3) i ORDER BY id, i`,
	"CREATE TABLE plays (track int NOT NULL REFERENCES tracks ON DELETE CASCADE, n int, PRIMARY KEY (track, n))", "INSERT INTO plays SELECT id, 1 FROM tracks",
	"COMMENT ON CONSTRAINT plays_track_fkey ON plays IS 'it''s'",
	"CREATE TABLE stars (user_id int, project bigint, PRIMARY KEY (user_id, project))", "INSERT INTO stars SELECT i % 20, i - 3 FROM generate_series(1, 50) i",
	"ALTER TABLE stars ADD FOREIGN KEY (project) REFERENCES projects ON DELETE CASCADE NOT VALID",

	`CREATE TABLE events (id bigserial, day int, user_id int NOT NULL, team int NOT NULL, project bigint REFERENCES projects ` +
		`ON DELETE CASCADE, n int CHECK (n >= 0),
		PRIMARY KEY (id, day)) PARTITION BY RANGE (day)`,
	"CREATE TABLE events_early PARTITION OF events FOR VALUES FROM (0) TO (10) PARTITION BY LIST (day)",
	"CREATE TABLE events_first PARTITION OF events_early FOR VALUES IN (0, 1)", "CREATE TABLE events_rest PARTITION OF events_early DEFAULT",
	"CREATE TABLE events_late (n int CONSTRAINT events_n_check CHECK (n >= 0), project bigint, team int NOT NULL, " +
		"user_id int NOT NULL, day int NOT NULL, id bigint NOT NULL)",
	"ALTER TABLE events ATTACH PARTITION events_late FOR VALUES FROM (10) TO (MAXVALUE)",
	"CREATE INDEX events_team ON events (team)", "CREATE UNIQUE INDEX events_late_n ON events_late (n)", "GRANT SELECT ON events_late TO pg_monitor",
	"INSERT INTO events (day, user_id, team, project, n) SELECT i % 20, i % 17, i % 11, 1 + i % 90, i FROM generate_series(1, 200) i",
	"CREATE TABLE remarks (id int PRIMARY KEY, user_id int, event bigint, day int, FOREIGN KEY (event, day) REFERENCES events ON DELETE CASCADE)",
	"INSERT INTO remarks SELECT id, id % 7, id, day FROM events WHERE id <= 40",

	"CREATE TABLE secrets (id int PRIMARY KEY, gone int, user_id int NOT NULL, team int NOT NULL, code text UNIQUE, plan int REFERENCES plans, n int)",
	"ALTER TABLE secrets DROP gone",
	"INSERT INTO secrets SELECT i, i % 20, i % 9, 's' || i, i % 3, 0 FROM generate_series(1, 2100) i",
	"CREATE POLICY most ON secrets USING (id % 2 = 0 OR current_setting('my.everything', true) = 'on')",
	"CREATE POLICY few ON secrets AS RESTRICTIVE USING (id % 3 = 0 OR current_setting('my.everything', true) = 'on')",
	"ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",

	"CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN IF TG_OP = ''DELETE'' THEN RETURN NULL; END IF; NEW.n := NEW.n + 1000; RETURN NEW; END'",
	"CREATE TRIGGER bump BEFORE INSERT OR DELETE ON secrets FOR EACH ROW EXECUTE FUNCTION bump()",
	"CREATE TRIGGER bump BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION bump()", "ALTER TABLE events_rest DISABLE TRIGGER bump",
}

var variedTables = []string{"plans", "users", "projects", "tracks", "plays", "stars", "events", "events_first", "events_late", "remarks", "secrets"}

// varied is a cluster and a plain server that have variedSchema.
type varied struct {
	*harness.Cluster
	plain, proxy *session
}

func startVaried(t *testing.T) *varied {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: shardCount, Args: []string{"--servers", "1"}})
	v := &varied{Cluster: c, plain: connect(t, plainDSN), proxy: connect(t, c.Proxies[0].DSN)}
	v.plain.must(t, "CREATE SCHEMA "+t.Name())
	v.plain.must(t, "SET search_path = "+t.Name())
	v.both(t, variedSchema...)
	v.both(t, "SET my.everything = on")
	return v
}

func (v *varied) both(t *testing.T, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		v.plain.must(t, sql)
		v.proxy.must(t, sql)
	}
}

// compare compares the rows of all tables.
func (v *varied) compare(t *testing.T, after string) {
	t.Helper()
	for _, table := range variedTables {
		sql := `SELECT count(*) || ' rows, ' || md5(coalesce(string_agg(r, '' ORDER BY r COLLATE "C"), '')) ` +
			`FROM (SELECT ROW(t.*)::text AS r FROM ` + table + " t) q"
		if want, got := firstColumn(v.plain.must(t, sql)), firstColumn(v.proxy.must(t, sql)); got != want {
			t.Fatalf("after %s, %s has %s, want %s", after, table, got, want)
		}
	}
}

// use writes so that entries, foreign keys and triggers have to work. n tells the calls apart.
func (v *varied) use(t *testing.T, n int, after string) {
	t.Helper()
	v.both(t, fmt.Sprintf("DELETE FROM projects WHERE code = 'c%d'", 51+n), fmt.Sprintf("DELETE FROM events WHERE id = %d", 1+n),
		fmt.Sprintf("INSERT INTO events VALUES (%d, %d, 1, %[2]d, 3, %[1]d)", 1000+n, n),
		fmt.Sprintf("INSERT INTO secrets VALUES (%d, 1, %d, NULL, 1, 0)", 5000+n, n),
		fmt.Sprintf("INSERT INTO tracks VALUES (%d, %d, 1)", 1000+n, 1+n))
	for sql, code := range map[string]string{
		"INSERT INTO projects VALUES (999, 3, 4, 'c50')":       "23505",
		"INSERT INTO secrets VALUES (9999, 1, 2, 's7')":        "23505",
		"INSERT INTO stars VALUES (1, 999)":                    "23503",
		"INSERT INTO remarks VALUES (999, 1, 999, 1)":          "23503",
		"INSERT INTO events VALUES (999, 15, 1, 1, 999, 999)":  "23503",
		"INSERT INTO events VALUES (190, 10, 9, 9, NULL, 999)": "23505",
	} {
		if line, _ := v.proxy.simple(&entry{sql: sql}).failed(); !strings.HasPrefix(line, "error ERROR "+code) {
			t.Errorf("after %s, %s gives %q, want %s", after, sql, line, code)
		}
	}
	v.compare(t, after)
}

func (v *varied) dump(t *testing.T) []string {
	return output(t, v.Proxies[0].DSN, []string{"pg_dump", "--schema-only"})
}

// inserted returns how many rows all shards together have inserted into each of some tables. Only differences within one transaction have a meaning.
func (v *varied) inserted(t *testing.T, tables []string) (counts []int) {
	for _, table := range tables {
		sum := 0
		for _, shard := range v.Shards {
			n, _ := strconv.Atoi(firstColumn(v.proxy.mustf(t, "/* shardproxy: shard=%s */ SELECT sum(n_tup_ins) "+
				"FROM pg_catalog.pg_stat_xact_user_tables WHERE schemaname = 'public' AND relname LIKE '%s%%'", shard.Name, table)))
			sum += n
		}
		counts = append(counts, sum)
	}
	return counts
}

// TestPlacesOfVariedTables changes placements in all ways. The tables must keep working as those of a plain server.
func TestPlacesOfVariedTables(t *testing.T) {
	v, ctl := startVaried(t), buildShardctl(t)
	t.Run("online", func(t *testing.T) { v.testOnline(t, ctl) })
	t.Run("apply", func(t *testing.T) { v.testApply(t, ctl) })
	t.Run("directly", v.testDirectly)
	v.proxy.must(t, "ALTER TABLE secrets NO FORCE ROW LEVEL SECURITY") // verify has no way around it
	if out, status := ctl.run(t, v.Proxies[0].Admin, "verify"); status != 0 {
		t.Errorf("verify: %s", out)
	}
}

// testDirectly changes placements by ALTER TABLE. Each row may be inserted once at most.
func (v *varied) testDirectly(t *testing.T) {
	v.proxy.must(t, "ALTER TABLE projects SET (shardproxy.key = user_id)")
	v.both(t, "INSERT INTO projects SELECT 4294967297 * i, 1, i, 'h' || i FROM generate_series(1, 9) i", // these ids have one hash
		"INSERT INTO tracks (project, owner) SELECT id, team FROM projects WHERE id > 1000 ORDER BY id")
	before, counted := v.dump(t), []string{"projects", "tracks", "plays", "events", "secrets"}
	for n, step := range []struct {
		sql    string
		copies bool // some table becomes a reference table
	}{
		{sql: "projects SET (shardproxy.key = team)"},
		{sql: "tracks SET (shardproxy.key = owner)"},
		{sql: "tracks SET (shardproxy.parent = project)"},
		{sql: "projects SET (shardproxy.key = code)"},
		{sql: "projects ALTER code TYPE char(9)"},
		{sql: "projects ALTER code TYPE text"},
		{sql: "events SET (shardproxy.key = team)"},
		{sql: "events ALTER team TYPE int USING team + 1"},
		{sql: "secrets SET (shardproxy.key = team)"},
		{sql: "secrets SET (shardproxy.single)"},
		{sql: "events SET (shardproxy.reference); ALTER TABLE events SET (shardproxy.key = project)", copies: true},
		{sql: "projects SET (shardproxy.reference)", copies: true},
		{sql: "projects SET (shardproxy.key = id)"},
		{sql: "tracks SET (shardproxy.parent = project)"},
	} {
		sql := "ALTER TABLE " + step.sql
		if !strings.Contains(sql, "shardproxy") {
			v.plain.must(t, sql)
		}
		v.proxy.must(t, "BEGIN")
		v.proxy.must(t, "SET LOCAL my.everything = off")
		was := v.inserted(t, counted)
		v.proxy.must(t, sql)
		now := v.inserted(t, counted)
		v.proxy.must(t, "COMMIT")
		for i, table := range counted {
			rows, _ := strconv.Atoi(firstColumn(v.plain.must(t, "SELECT count(*) FROM "+table)))
			if got := now[i] - was[i]; got > rows && !step.copies || n == 0 && i < 3 && got == 0 {
				t.Errorf("%s: the shards have inserted %d rows into %s, which has %d", sql, got, table, rows)
			}
		}
		v.use(t, n, sql)
	}
	if diff := cmp.Diff(before, v.dump(t)); diff != "" {
		t.Errorf("the schema (-before +after)\n%s", diff)
	}

	t.Run("a row without its parent is not lost", func(t *testing.T) {
		v.proxy.must(t, "ALTER TABLE stars ALTER project SET NOT NULL")
		for _, from := range []string{"key = user_id", "reference"} {
			v.proxy.mustf(t, "ALTER TABLE stars SET (shardproxy.%s)", from)
			if line, _ := v.proxy.simple(&entry{sql: "ALTER TABLE stars SET (shardproxy.parent = project)"}).failed(); !strings.HasPrefix(line,
				"error ERROR 23503") {
				t.Errorf("from %s: %q, want 23503", from, line)
			}
		}
		v.compare(t, "the refusals")
	})

	t.Run("empty tables", func(t *testing.T) {
		v.both(t, "TRUNCATE plays",
			"CREATE TABLE drafts (id serial PRIMARY KEY, user_id int REFERENCES users, project bigint NOT NULL REFERENCES projects ON DELETE CASCADE)",
			"CREATE TABLE edits (user_id int, draft int REFERENCES drafts)")
		for _, to := range []string{"parent = project", "key = id", "reference", "key = project", "key = user_id"} {
			if tr := v.proxy.mustf(t, "ALTER TABLE drafts SET (shardproxy.%s)", to); slices.ContainsFunc(tr.lines,
				func(line string) bool { return strings.Contains(line, "each shard") }) {
				t.Errorf("to %s reports progress: %v", to, tr)
			}
			v.both(t, "INSERT INTO drafts SELECT i, i, i FROM generate_series(1, 9) i", "INSERT INTO edits SELECT 10 - i, i FROM generate_series(1, 9) i")
			if _, failed := v.proxy.simple(&entry{sql: "DELETE FROM drafts WHERE id = 3"}).failed(); !failed {
				t.Errorf("to %s: a row to which another refers was deleted", to)
			}
			v.both(t, "DELETE FROM edits", "DELETE FROM drafts")
		}
	})
}
