package globalindex

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// cluster is two databases that own half of the keys each, and have tables from before there were global indexes.
type cluster struct {
	*testing.T
	Builder
	shards map[string]inspect.Query
}

func newCluster(t *testing.T, tables string) *cluster {
	t.Helper()
	c := &cluster{T: t, shards: make(map[string]inspect.Query)}
	pg := pgtest.Shared(t)
	ranges := topology.EqualRanges(2)
	ranges[1].Shard = 1
	snap, err := topology.NewSnapshot(1, []topology.Shard{{Name: "s1", Nodes: []topology.Node{{}}}, {Name: "s2", Nodes: []topology.Node{{}}}}, ranges, nil)
	if err != nil {
		t.Fatal(err)
	}
	snap.Rules = topology.DefaultKeyRules()
	for i, name := range []string{"s1", "s2"} {
		database := pg.CreateDatabase(t)
		c.shards[name] = inspect.Over(pg.Connect(t, database).PgConn())
		if err := fence.Install(t.Context(), c.shards[name], fence.State{Shard: name, Epoch: 1, Owned: ranges[i : i+1]}, nil); err != nil {
			t.Fatal(err)
		}
		c.run(name, tables)
	}
	c.Map = func() *topology.Snapshot { return snap }
	c.Changed = func(context.Context) {}
	c.OnShard = func(_ context.Context, name string, f func(inspect.Query) error) error {
		conn := pg.Connect(t, databaseOf(t, c.shards[name])).PgConn()
		defer func() { _ = conn.Close(context.Background()) }()
		return f(inspect.Over(conn))
	}
	return c
}

func databaseOf(t *testing.T, query inspect.Query) string {
	t.Helper()
	rows, err := query(t.Context(), "SELECT current_database()")
	if err != nil {
		t.Fatal(err)
	}
	return rows[0][0]
}

func (c *cluster) run(shard, sql string) [][]string {
	c.Helper()
	rows, err := c.shards[shard](c.Context(), sql)
	if err != nil {
		c.Fatalf("on %s: %s = %v, want no error", shard, sql, err)
	}
	return rows
}

// put inserts a user on the shard that owns the id.
func (c *cluster) put(id int64, email string) {
	c.Helper()
	snap := c.Map()
	c.run(snap.Shards[snap.Owner(topology.HashInt(id))].Name, fmt.Sprintf("INSERT INTO users VALUES (%d, '%s')", id, email))
}

// entries lists the entries of all shards.
func (c *cluster) entries() string {
	c.Helper()
	var list []string
	for _, name := range []string{"s1", "s2"} {
		for _, row := range c.run(name, "SELECT shardproxy_key || ' ' || email FROM shardproxy_index.users_email_key") {
			list = append(list, row[0])
		}
	}
	return fmt.Sprint(len(list), " ", strings.Contains(strings.Join(list, ",")+",", "7 u7,"))
}

// only gives the result of the only index.
func (c *cluster) only(results []Result, err error) Result {
	c.Helper()
	if err != nil || len(results) != 1 || results[0].Err != nil {
		c.Fatalf("results %+v, error %v, want one index without an error", results, err)
	}
	return results[0]
}

func TestBuild(t *testing.T) {
	for _, kind := range []string{"", "DEFERRABLE", "DEFERRABLE INITIALLY DEFERRED"} {
		t.Run(kind, func(t *testing.T) { testBuild(t, kind) })
	}
}

func testBuild(t *testing.T, kind string) {
	c := newCluster(t, "CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE "+kind+")")
	for id := range int64(20) {
		c.put(id, fmt.Sprint("u", id))
	}
	other := int64(20) // a user on another shard than user 7
	for c.Map().Owner(topology.HashInt(other)) == c.Map().Owner(topology.HashInt(7)) {
		other++
	}
	c.put(other, "u7")
	r := c.only(c.Build(t.Context(), Every))
	if want := "(email)=(u7) is in the rows of id "; r.Built || r.Rows != 21 || len(r.Problems) != 1 || !strings.HasPrefix(r.Problems[0], want) {
		t.Errorf("Build over a duplicate = %+v, want %q…", r, want)
	}
	for _, name := range []string{"s1", "s2"} { // as a proxy would
		c.run(name, fmt.Sprintf("SET session_replication_role = replica; DELETE FROM users WHERE id = %d; "+
			"DELETE FROM shardproxy_index.users_email_key WHERE shardproxy_key = %[1]d", other))
	}
	if r := c.only(c.Build(t.Context(), Every)); !r.Built || r.Rows != 20 {
		t.Errorf("Build after the duplicate is gone = %+v, want 20 rows and a whole index", r)
	}
	if results, err := c.Build(t.Context(), Every); err != nil || len(results) > 0 {
		t.Errorf("Build of what is built = %v, %v, want nothing", results, err)
	}
	if got := c.entries(); got != "20 true" {
		t.Errorf("entries after Build: %s, want one for each of 20 rows", got)
	}
}

func TestMend(t *testing.T) {
	c := newCluster(t, "CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE)")
	for id := range int64(20) {
		c.put(id, fmt.Sprint("u", id))
	}
	c.only(c.Build(t.Context(), Every))
	for _, name := range []string{"s1", "s2"} {
		c.run(name,
			"SET session_replication_role = replica; DELETE FROM users WHERE id = 5; DELETE FROM shardproxy_index.users_email_key WHERE shardproxy_key = 7")
	}
	check := func(when string, differ int64) {
		t.Helper()
		if got, err := c.Check(t.Context()); err != nil || len(got) != 1 || got[0].Err != nil || got[0].Rows != 19 ||
			got[0].Missing != differ || got[0].Orphans != differ {
			t.Errorf("Check %s = %+v, %v, want 19 rows, %d without an entry, and as many entries without a row", when, got, err, differ)
		}
	}
	check("before Mend", 1)
	if r := c.only(c.Mend(t.Context())); r.Added != 1 || r.Removed != 1 || r.Rows != 19 {
		t.Errorf("Mend = %+v, want 19 rows, one entry added and one removed", r)
	}
	if got := c.entries(); got != "19 true" {
		t.Errorf("entries after Mend: %s, want 19, with that of user 7", got)
	}
	check("after Mend", 0)
	if r := c.only(c.Mend(t.Context())); r.Added+r.Removed != 0 {
		t.Errorf("a second Mend = %+v, want nothing to do", r)
	}
}

// TestBuildPlacesNull: rows without a shard key must be where statements look for them from then on.
func TestBuildPlacesNull(t *testing.T) {
	c := newCluster(t, "CREATE TABLE mails (id int, user_id int, email text UNIQUE)")
	c.run("s1", "INSERT INTO mails VALUES (1, NULL, 'stray')")
	c.run("s2", "INSERT INTO mails VALUES (2, NULL, 'guest')")
	const want = "table public.mails has rows without a shard key, which belong on shard s2"
	if _, err := c.Build(t.Context(), Every); err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("Build over a stray row = %v, want %q", err, want)
	}
	c.run("s1", "DELETE FROM mails")
	if r := c.only(c.Build(t.Context(), Every)); !r.Built || r.Rows != 1 {
		t.Errorf("Build = %+v, want an index over one row", r)
	}
	if r := c.only(c.Mend(t.Context())); r.Added+r.Removed != 0 || r.Rows != 1 {
		t.Errorf("Mend = %+v, want one row and nothing to do", r)
	}
	for name, owns := range map[string]string{"s1": "f", "s2": "t"} {
		if got := c.run(name, "SELECT shardproxy.owns(NULL)")[0][0]; got != owns {
			t.Errorf("by its fence, shard %s owns rows without a key: %s, want %s", name, got, owns)
		}
	}
}

// TestBuildFindsRows: the index itself finds the rows again, whatever its columns are.
func TestBuildFindsRows(t *testing.T) {
	c := newCluster(t, `CREATE TYPE mood AS ENUM ('sad', 'ok'); CREATE DOMAIN feeling AS mood; CREATE DOMAIN list AS int[];
		CREATE TABLE t (user_id text, g feeling, l list, e mood, v varchar(9), c char(5), f numeric, d timestamptz, a int[], x text COLLATE "C", n name);
		CREATE UNIQUE INDEX t_expression ON t (lower(v), (a[1]));
		CREATE UNIQUE INDEX t_many ON t (e, v, c, f, d, a, x, n);
		CREATE UNIQUE INDEX t_domains ON t (g, l);
		CREATE UNIQUE INDEX t_pattern ON t (x text_pattern_ops) WHERE f > 0;
		CREATE UNIQUE INDEX t_sorted ON t (v COLLATE "C" DESC, d)`)
	for name := range c.shards {
		c.run(name, "INSERT INTO t SELECT 'a, \"' || g, 'ok', ARRAY[g], 'ok', 'V' || g, 'c' || g, g + 0.5, "+
			"'2024-01-01'::timestamptz + g * interval '1 s', ARRAY[g, NULL], 'x' || g, 'n' FROM generate_series(1, 5000) g"+
			" WHERE shardproxy.owns("+topology.KeyText.HashSQL("'a, \"' || g")+")")
	}
	results, err := c.Build(t.Context(), Every)
	if err != nil || len(results) != 5 {
		t.Fatalf("Build = %d results, %v, want 5", len(results), err)
	}
	for _, r := range results {
		if !r.Built || r.Rows != 5000 || r.Added != 5000 {
			t.Errorf("%s: built %t, %d rows, %d added, error %v, problems %q, want 5000 of each", r.Unique.Name, r.Built, r.Rows, r.Added, r.Err, r.Problems)
		}
	}
	if key, null, got := CutEntry(`(5,"a, ""b",x,"y, z")`); key != `a, "b` || null || got != `x,"y, z")` {
		t.Errorf("CutEntry = %s and %s, want the shard key and the values behind it", key, got)
	}
}

// TestBuildNeedsFences: without fences, later changes of the map could leave entries behind.
func TestBuildNeedsFences(t *testing.T) {
	c := newCluster(t, "CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE)")
	c.run("s2", "DROP SCHEMA shardproxy CASCADE")
	if _, err := c.Build(t.Context(), Every); err == nil || !strings.Contains(err.Error(), "shardctl fence install") {
		t.Errorf("Build without a fence = %v, want an error with the next step", err)
	}
	if got := c.run("s1", "SELECT to_regnamespace('shardproxy_index') IS NULL")[0][0]; got != "t" {
		t.Error("Build has installed on one shard what it could not on the other, want neither")
	}
}

// TestMeet inserts rows of which one would meet a copy. Tables of an earlier version get the trigger for that by Build.
func TestMeet(t *testing.T) {
	c := newCluster(t, "CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE)")
	c.only(c.Build(t.Context(), Every))
	for name := range c.shards {
		c.run(name, `DO $$ DECLARE t record; BEGIN
			FOR t IN SELECT tgname FROM pg_trigger WHERE tgname ~ '_meet$' LOOP EXECUTE format('DROP TRIGGER %I ON users', t.tgname); END LOOP;
		END $$`)
	}
	if results, err := c.Build(t.Context(), Every); err != nil || len(results) > 0 {
		t.Fatalf("Build of what is built = %v, %v, want nothing", results, err)
	}
	var on1, on2 []int64
	for id := range int64(20) {
		if c.Map().Owner(topology.HashInt(id)) == 0 {
			on1 = append(on1, id)
		} else {
			on2 = append(on2, id)
		}
	}
	c.run("s1", fmt.Sprintf("SET session_replication_role = replica; INSERT INTO users VALUES (%d, 'a, \"b\"'), (%d, 'row'); RESET session_replication_role",
		on2[0], on1[0]))
	told, err := tell(t.Context(), c.shards["s1"], Meet([]string{"other", "users_email_key"}, nil)+
		fmt.Sprintf("; SET LOCAL shardproxy.epoch = 1; INSERT INTO users VALUES (%d, 'a, \"b\"'), (%d, 'new'), (%d, 'row') ON CONFLICT DO NOTHING",
			on1[1], on1[2], on1[3]))
	c.run("s1", "ROLLBACK")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range told {
		values, _ := EntryValues(string(e.Entry), 1)
		got = append(got, e.Entries+" "+values[0])
	}
	if got, want := strings.Join(got, "; "), `shardproxy:copy:users_email_key a, "b"; shardproxy:none:users_email_key new; users_email_key new`; got != want {
		t.Errorf("told %s\nwant %s", got, want)
	}
}
