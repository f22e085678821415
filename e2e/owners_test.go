package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
)

// ownedTables is a schema without user_id. The name of the column "lead" says nothing, so only its foreign key reveals the owner.
var ownedTables = []struct{ name, columns, key string }{
	{"app_user", "email text UNIQUE", "id"},
	{"projects", "lead int NOT NULL, code text UNIQUE", "lead"},
	{"tasks", "title text, done bool, assignee_id int, project_id int NOT NULL", "project_id"},
	{"remarks", "author_id int NOT NULL, task_id int NOT NULL", "task_id"},
}

// ownedMigration creates ownedTables in a random order, and then their foreign keys, each with a random action.
func ownedMigration(r *rand.Rand) (statements []string) {
	for _, i := range r.Perm(len(ownedTables)) {
		statements = append(statements, fmt.Sprintf("CREATE TABLE %s (id serial PRIMARY KEY, %s)", ownedTables[i].name, ownedTables[i].columns))
	}
	keys := [][3]string{
		{"projects", "lead", "app_user"},
		{"tasks", "assignee_id", "app_user"},
		{"tasks", "project_id", "projects"},
		{"remarks", "author_id", "app_user"},
		{"remarks", "task_id", "tasks"},
	}
	for _, i := range r.Perm(len(keys)) {
		actions := []string{"", "ON DELETE CASCADE", "ON DELETE RESTRICT", "DEFERRABLE INITIALLY DEFERRED", "ON DELETE CASCADE DEFERRABLE"}
		if keys[i][1] == "assignee_id" {
			actions = append(actions, "ON DELETE SET NULL", "ON DELETE SET NULL")
		}
		statements = append(statements,
			fmt.Sprintf("ALTER TABLE %s ADD FOREIGN KEY (%s) REFERENCES %s %s", keys[i][0], keys[i][1], keys[i][2], actions[r.IntN(len(actions))]))
	}
	if r.IntN(2) == 0 {
		return slices.Concat([]string{"BEGIN"}, statements, []string{"COMMIT"})
	}
	return statements
}

const ownedWork = `SELECT conname, convalidated, condeferrable, pg_get_constraintdef(oid) FROM pg_constraint ` +
	`WHERE connamespace = 'owned'::regnamespace AND contype = 'f' ORDER BY 1
	INSERT INTO app_user (email) SELECT 'u' || g FROM generate_series(1, 9) g
	INSERT INTO projects (lead, code) SELECT 1 + g % 7, 'p' || g FROM generate_series(1, 12) g
	INSERT INTO tasks (assignee_id, project_id) SELECT nullif(g % 9, 0), 1 + g % 11 FROM generate_series(1, 30) g
	INSERT INTO remarks (author_id, task_id) SELECT 1 + g % 8, 1 + g % 29 FROM generate_series(1, 60) g
	INSERT INTO remarks (id, author_id, task_id) VALUES (7, 1, 20)
	INSERT INTO remarks (author_id, task_id) VALUES (1, 99)
	INSERT INTO projects (lead, code) VALUES (2, 'p7')
	SELECT p.code, count(*) FROM remarks r JOIN tasks t ON t.id = r.task_id JOIN projects p ON p.id = t.project_id WHERE p.lead = 3 GROUP BY 1
	UPDATE tasks SET project_id = 5, done = true WHERE id = 2
	SELECT * FROM tasks WHERE project_id = 5
	SELECT * FROM remarks WHERE task_id = 2
	ALTER TABLE remarks DROP COLUMN task_id
	SELECT * FROM remarks WHERE author_id = 2
	DELETE FROM projects WHERE id = 4
	DELETE FROM app_user WHERE id = 9
	SELECT * FROM tasks
	SELECT * FROM remarks`

// TestOwners runs generated migrations. In whichever order they reveal the owners, the tables get the same shard keys, and behave as on one PostgreSQL.
func TestOwners(t *testing.T) {
	needCluster(t)
	cases := 24
	if testing.Short() {
		cases = 3
	}
	for i := range cases {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			d := inSchema(t, "owned")
			migration := ownedMigration(rand.New(rand.NewPCG(pgtest.Seed(t), uint64(i))))
			t.Log(strings.Join(migration, ";\n"))
			d.compareEach(migration...)
			for _, table := range ownedTables {
				wantTable(t, d.proxy, table.name, "sharded owned."+table.name+" by "+table.key)
			}
			d.compareEach(strings.Split(ownedWork, "\n")...)
		})
	}
}

// TestChainOfChildren adds the foreign keys from the last child up, as tools do that order them by name. All rows of a user still get one shard.
func TestChainOfChildren(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "chain")
	d.compareEach(
		"CREATE TABLE albums (id int PRIMARY KEY, user_id int NOT NULL)",
		"CREATE TABLE songs (id int PRIMARY KEY, album_id int NOT NULL)",
		"CREATE TABLE plays (id int PRIMARY KEY, song_id int NOT NULL)",
		"ALTER TABLE plays ADD FOREIGN KEY (song_id) REFERENCES songs ON DELETE CASCADE",
		"ALTER TABLE songs ADD FOREIGN KEY (album_id) REFERENCES albums ON DELETE CASCADE",
		"INSERT INTO albums SELECT g, 1 FROM generate_series(1, 9) g",
		"INSERT INTO songs SELECT g, g FROM generate_series(1, 9) g",
		"INSERT INTO plays SELECT g, g FROM generate_series(1, 9) g",
		"INSERT INTO plays VALUES (10, 10)",
		"DELETE FROM albums WHERE id = 2",
		"SELECT * FROM plays",
	)
	for _, shard := range cluster.Shards {
		counts := onShard(t, shard, "SELECT (SELECT count(*) FROM chain.albums), (SELECT count(*) FROM chain.songs), (SELECT count(*) FROM chain.plays)")[0]
		if counts[0] != counts[1] || counts[0] != counts[2] {
			t.Errorf("shard %s has %v albums, songs and plays, want as many of each", shard.Name, counts)
		}
	}
}

// TestChoiceGivesWay has a migration go on in ways that the first choice of a placement did not foresee.
func TestChoiceGivesWay(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "revised")
	d.compareEach(`CREATE TABLE "User" (id int PRIMARY KEY)`, `INSERT INTO "User" SELECT generate_series(1, 8)`)
	for _, test := range []struct{ table, want, sql string }{
		{
			"posts", "sharded revised.posts by id",
			`CREATE TABLE posts (id int PRIMARY KEY, "authorId" int); ALTER TABLE posts ADD FOREIGN KEY ("authorId") REFERENCES "User" ON DELETE SET NULL`,
		},
		{"notes", "sharded revised.notes by user_id", "CREATE TABLE notes (owner_id int NOT NULL); ALTER TABLE notes ADD user_id int"},
		{
			"kept", "sharded revised.kept by boss", "CREATE TABLE kept (owner_id int NOT NULL); " +
				"INSERT INTO kept VALUES (1), (2); ALTER TABLE kept RENAME owner_id TO boss; ALTER TABLE kept ADD user_id int",
		},
		{
			"filled", "reference revised.filled",
			`CREATE TABLE filled (boss int NOT NULL); INSERT INTO filled VALUES (1); ALTER TABLE filled ADD FOREIGN KEY (boss) REFERENCES "User"`,
		},
		{
			"hidden", "reference revised.hidden", `CREATE TABLE hidden (boss int NOT NULL); ` +
				`INSERT INTO hidden VALUES (1); ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;` +
				` ALTER TABLE hidden ADD FOREIGN KEY (boss) REFERENCES "User"; ALTER TABLE hidden DISABLE ROW LEVEL SECURITY`,
		},
		{
			"rooms", "reference revised.rooms",
			"CREATE TABLE rooms (owner_id int NOT NULL, during int4range); ALTER TABLE rooms ADD EXCLUDE USING gist (during WITH &&);" +
				" INSERT INTO rooms VALUES (1, '[1,3)'); INSERT INTO rooms VALUES (2, '[2,4)'); INSERT INTO rooms VALUES (3, '[2,4)')",
		},
		{
			"logs", "sharded revised.logs by who",
			`CREATE TABLE logs (n int, who int NOT NULL) PARTITION BY LIST (n); CREATE TABLE logs1 PARTITION OF logs FOR VALUES IN (1);` +
				` ALTER TABLE logs ADD FOREIGN KEY (who) REFERENCES "User"; CREATE TABLE logs2 (n int, who int NOT NULL); ` +
				`INSERT INTO logs2 SELECT 2, generate_series(1, 8);` +
				" ALTER TABLE logs ATTACH PARTITION logs2 FOR VALUES IN (2); INSERT INTO logs SELECT 1, generate_series(1, 8); INSERT INTO logs VALUES (1, 9)",
		},
		{"ids", "sharded revised.ids by tenant_id", "CREATE TABLE ids (tenant_id int NOT NULL PRIMARY KEY);" +
			" ALTER TABLE ids DROP CONSTRAINT ids_pkey, ALTER tenant_id TYPE text, ADD PRIMARY KEY (tenant_id); INSERT INTO ids VALUES ('a'), ('b'), ('c');" +
			" ALTER TABLE ids ADD n int"},
		{"ids", "reference revised.ids", "ALTER TABLE ids DROP tenant_id, ADD tenant_id int DEFAULT 1"},
		{"modified", "sharded revised.modified by id", `BEGIN ISOLATION LEVEL REPEATABLE READ; CREATE TABLE modified (id int PRIMARY KEY, author_id int);` +
			` ALTER TABLE modified ALTER author_id TYPE bigint, ADD FOREIGN KEY (author_id) REFERENCES "User" ON DELETE SET NULL; SHOW row_security; COMMIT`},
		{
			"summed", "reference revised.summed",
			`CREATE TABLE summed (boss int NOT NULL); CREATE MATERIALIZED VIEW sums AS SELECT sum(boss) FROM summed WITH NO DATA;` +
				` ALTER TABLE summed ADD FOREIGN KEY (boss) REFERENCES "User"; INSERT INTO summed VALUES (1), (2), (3); ` +
				`REFRESH MATERIALIZED VIEW sums; SELECT * FROM sums`,
		},
		{
			"loose", "sharded revised.loose by boss",
			`CREATE TABLE loose (id int PRIMARY KEY, boss int NOT NULL); CREATE TABLE tight (a int, b int, c int, x int REFERENCES loose);` +
				` ALTER TABLE loose ADD FOREIGN KEY (boss) REFERENCES "User" NOT VALID; ` +
				`SELECT conname, convalidated FROM pg_constraint WHERE conname ~ '^(loose|tight)_.*fkey'`,
		},
		{
			"tight", "reference revised.tight",
			"INSERT INTO tight (a) VALUES (5); ALTER TABLE tight ADD CONSTRAINT k FOREIGN KEY (a) REFERENCES loose NOT VALID;" +
				" ALTER TABLE tight DROP CONSTRAINT k, ADD CONSTRAINT k FOREIGN KEY (a) REFERENCES loose",
		},
		{"both_", "reference revised.both_", "CREATE TABLE both_ (owner_id int NOT NULL); INSERT INTO both_ VALUES (1), (2), (3);" +
			" ALTER TABLE both_ DROP owner_id, ADD owner_id text, ADD user_id int NOT NULL DEFAULT 1"},
		{"users", "sharded revised.users by id", "CREATE TABLE staged (id int PRIMARY KEY); INSERT INTO staged SELECT generate_series(1, 8);" +
			" ALTER TABLE staged ADD FOREIGN KEY (id) REFERENCES loose NOT VALID; ALTER TABLE staged RENAME TO users"},
		{
			"kept", "sharded revised.kept by boss", "CREATE TABLE next (boss int NOT NULL); " +
				"INSERT INTO next SELECT generate_series(1, 8); BEGIN; DROP TABLE kept; ALTER TABLE next RENAME TO kept; COMMIT",
		},
	} {
		d.compareEach(append(strings.Split(test.sql, ";"), "SELECT * FROM "+test.table)...)
		wantTable(t, d.proxy, test.table, test.want)
	}
	d.compareEach("CREATE TABLE drawn (owner_id int NOT NULL)", "INSERT INTO drawn VALUES (1), (2), (3)",
		"ALTER TABLE drawn DROP owner_id, ADD owner_id uuid DEFAULT gen_random_uuid()")
	const values = "SELECT string_agg(owner_id::text, ',' ORDER BY owner_id) FROM revised.drawn"
	for _, shard := range cluster.Shards[1:] {
		if got, want := onShard(t, shard, values)[0][0], onShard(t, cluster.Shards[0], values)[0][0]; got != want {
			t.Errorf("shard %s has %s in drawn, the first one has %s", shard.Name, got, want)
		}
	}
	const again = `DO $$ BEGIN ALTER TABLE notes ADD CONSTRAINT again FOREIGN KEY (owner_id) REFERENCES posts; ` +
		`EXCEPTION WHEN duplicate_object THEN NULL; END $$`
	d.compareEach(again, again, "INSERT INTO notes VALUES (1, 1)")
	for _, sql := range []string{
		"CREATE TABLE ordered (org_id int NOT NULL, user_id int)", "ALTER TABLE ordered SET (shardproxy.key = user_id)", "ALTER TABLE ordered ADD n int",
		"CREATE TABLE jots (user_id int)", "ALTER TABLE jots SET (shardproxy.reference)", "DROP TABLE jots", "CREATE TABLE jots (user_id int)",
		"CREATE TABLE shared (boss int NOT NULL)", "ALTER TABLE shared SET (shardproxy.reference)",
		`ALTER TABLE shared ADD FOREIGN KEY (boss) REFERENCES "User"`,
	} {
		d.proxy.must(t, sql)
	}
	wantTable(t, d.proxy, "ordered", "sharded revised.ordered by user_id")
	wantTable(t, d.proxy, "jots", "sharded revised.jots by user_id")
	wantTable(t, d.proxy, "shared", "reference revised.shared")
}

// TestCreateIfNotExists checks that a new table gets its placement and its entries, and that an existing one keeps its rows where they are.
func TestCreateIfNotExists(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "again")
	const notes = "CREATE TABLE IF NOT EXISTS notes (id serial PRIMARY KEY, owner_id int NOT NULL, code int UNIQUE)"
	const filled = "CREATE TABLE IF NOT EXISTS filled (owner_id int NOT NULL, code int UNIQUE)"
	d.compareEach(filled, "INSERT INTO filled SELECT g, g FROM generate_series(1, 8) g", "CREATE TABLE users (id int PRIMARY KEY)",
		notes, "INSERT INTO notes (owner_id, code) SELECT g, g FROM generate_series(1, 8) g", notes, filled, "BEGIN", "LOCK TABLE filled", filled, "COMMIT")
	wantTable(t, d.proxy, "notes", "sharded again.notes by owner_id")
	wantTable(t, d.proxy, "filled", "reference again.filled")
	for code := range 4 {
		d.compareEach(fmt.Sprintf("INSERT INTO notes (owner_id, code) VALUES (9, %d)", code), fmt.Sprintf("SELECT * FROM notes WHERE id = %d", code))
	}
	d.compareEach("SELECT * FROM filled")
}

// TestOwnersSwitch places the same table with and without the setting. Neither switch changes an existing table.
func TestOwnersSwitch(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 2, Args: []string{"--servers", "1"}})
	admin, s := connect(t, c.Proxies[0].Admin), connect(t, c.DSN())
	for i, state := range []string{"off", "on"} {
		admin.must(t, "OWNERS "+state)
		s.mustf(t, "CREATE TABLE t%d (tenant_id int NOT NULL)", i)
	}
	s.must(t, "ALTER TABLE t0 ADD n int")
	wantTable(t, s, "t0", "reference public.t0")
	wantTable(t, s, "t1", "sharded public.t1 by tenant_id")
}

// inSchema returns a differ whose sessions work in a new schema, which ends with the test.
func inSchema(t *testing.T, schema string) *differ {
	d := &differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: (*session).simple}
	for _, s := range []*session{d.plain, d.proxy} {
		s.mustf(t, "CREATE SCHEMA %s", schema)
		s.mustf(t, "SET search_path = %s", schema)
		t.Cleanup(func() {
			s.must(t, "ROLLBACK")
			s.mustf(t, "DROP SCHEMA %s CASCADE", schema)
		})
	}
	return d
}

func (d *differ) compareEach(statements ...string) {
	for _, sql := range statements {
		if !d.compare(&entry{sql: strings.TrimSpace(sql), expect: "equal"}) {
			d.t.FailNow()
		}
	}
}

// wantTable checks how EXPLAIN (SHARDPROXY) describes a table.
func wantTable(t *testing.T, s *session, table, want string) {
	t.Helper()
	if got := strings.Join(s.must(t, "EXPLAIN (SHARDPROXY) SELECT FROM "+table).lines, "\n"); !strings.Contains(got, "Tables: "+want) {
		t.Errorf("the plan for %s:\n%s\nwant Tables: %s", table, got, want)
	}
}
