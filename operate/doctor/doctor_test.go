package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/postgres"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/topology/inspect"
)

func TestMain(m *testing.M) { os.Exit(pgtest.Main(m)) }

// schema creates the tables that every shard has.
const schema = `
	CREATE TABLE users (id bigint PRIMARY KEY, name text);
	CREATE TABLE notes (user_id uuid NOT NULL, n int, PRIMARY KEY (user_id, n));
	CREATE TABLE tags (user_id varchar(20) PRIMARY KEY);
	CREATE TABLE plans (code text PRIMARY KEY, price numeric);
	INSERT INTO plans VALUES ('a', 1.5), ('b', 2);`

// clinic is a cluster with a doctor. Its shards are databases of the shared test server.
type clinic struct {
	t         *testing.T
	pg        *pgtest.Server
	databases []string
	cfg       Config
	snap      *topology.Snapshot
}

func newClinic(t *testing.T, shards int) *clinic {
	t.Helper()
	c := &clinic{t: t, pg: pgtest.Shared(t)}
	content := topology.Content{Cluster: "shop", Epoch: 7, Ranges: topology.EqualRanges(shards), Rules: topology.DefaultKeyRules()}
	for i := range shards {
		db := c.pg.CreateDatabase(t)
		c.pg.Exec(t, db, schema)
		c.databases = append(c.databases, db)
		node := topology.Node{Host: c.pg.Host, Port: c.pg.Port, Database: db, Role: topology.Primary}
		content.Shards = append(content.Shards, topology.Shard{Name: fmt.Sprintf("s%d", i+1), Nodes: []topology.Node{node}})
	}
	c.cfg = Config{Cluster: "shop", SecondLook: time.Millisecond, OnNode: onNode, Snapshot: func() *topology.Snapshot { return c.snap }}
	c.publish(content)
	for _, r := range fence.InstallAll(t.Context(), c.snap, c.onShard) {
		if r.Err != nil || len(r.Problems) > 0 {
			t.Fatalf("InstallAll = %+v, want no problem", r)
		}
	}
	newest := topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel}
	for shard := range topology.ShardID(shards) {
		if err := c.onShard(t.Context(), shard, func(query inspect.Query) error {
			st := fence.StateOf(c.snap, shard)
			st.PlacesNull = true
			ctx := t.Context()
			return errors.Join(fence.Install(ctx, query, st, nil), globalindex.Install(ctx, query), fence.RaiseLevels(ctx, query, newest))
		}); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// publish puts a map in force, with the schema of its first shard.
func (c *clinic) publish(content topology.Content) {
	c.t.Helper()
	snap, err := topology.New(content)
	if err != nil {
		c.t.Fatal(err)
	}
	s, err := inspect.LoadSchemaAlone(c.t.Context(), inspect.Over(c.pg.Connect(c.t, c.databases[0]).PgConn()), snap.Rules)
	if err != nil {
		c.t.Fatal(err)
	}
	c.snap = snap.WithSchema(s)
}

func (c *clinic) content() topology.Content {
	return topology.Content{Cluster: c.snap.Cluster, Epoch: c.snap.Epoch, Shards: c.snap.Shards, Ranges: c.snap.Ranges(), Rules: c.snap.Rules}
}

func (c *clinic) onShard(ctx context.Context, shard topology.ShardID, f func(inspect.Query) error) error {
	return onNode(ctx, c.snap.Shards[shard].Nodes[0], f)
}

// onNode connects as the superuser. A database of the form database@role connects as that role.
func onNode(ctx context.Context, node topology.Node, f func(inspect.Query) error) error {
	user := "postgres"
	if database, role, ok := strings.Cut(node.Database, "@"); ok {
		node.Database, user = database, role
	}
	conn, err := pgconn.Connect(ctx, fmt.Sprintf("postgres://%s@%s:%d/%s?sslmode=disable", user, node.Host, node.Port, node.Database))
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	return f(inspect.Over(conn))
}

// examine returns the findings as lines, without hints. Good findings are only included if well is set. Each other
// finding must have a hint.
func (c *clinic) examine(deep, well bool) string {
	c.t.Helper()
	care := Look
	if deep {
		care = Deep
	}
	return c.treat(care, well)
}

func (c *clinic) treat(care Care, well bool) string {
	c.t.Helper()
	found, err := New(c.cfg).Examine(c.t.Context(), care)
	if err != nil {
		c.t.Fatal(err)
	}
	var lines []string
	for _, f := range found {
		if f.Status != OK && f.Hint == "" {
			c.t.Errorf("Examine: the finding %v has no hint", f)
		}
		if well || f.Status != OK {
			lines = append(lines, fmt.Sprintf("%s %v [%s] %s", f.Check, f.Status, f.Subject, f.Detail))
		}
	}
	return strings.ReplaceAll(strings.Join(lines, "\n"), fmt.Sprint(c.pg.Port), "PORT")
}

func TestWell(t *testing.T) {
	c := newClinic(t, 3)
	c.cfg.Connections = func(shards int) int { return 10 * shards }
	c.cfg.Catalog = &Catalog{
		Load:    func(context.Context) (*topology.Snapshot, error) { return c.snap, nil },
		Trouble: func() string { return "" },
		Moves:   func(context.Context) ([]topology.MoveRecord, error) { return nil, nil },
	}
	c.cfg.Peers = func() []gossip.Peer {
		return []gossip.Peer{
			{Name: "p2", Map: gossip.MapState{Epoch: 7, Checksum: c.snap.Checksum()}},
			{Name: "p3", Status: gossip.PeerLeft},
		}
	}
	want := `catalog ok [] it answers, its content is sound, and this proxy is at its epoch 7
peers ok [] 1 other proxy at epoch 7, as this one
primaries ok [] 3 primaries answer and take writes
replicas ok [] 0 replicas answer and are in recovery
settings ok [] encoding, collation and 18 settings are the same on 3 shards
schema ok [] 3 shards have the same schema
fences ok [] 3 fences are as the map wants it
feature level ok [] the shards have the level of this proxy
tables ok [] 4 tables are placed
commits ok [] nothing is left of commits over several shards
moves ok [] 0 moves are under way; nothing is left of others`
	if diff := cmp.Diff(want, c.examine(false, true)); diff != "" {
		t.Errorf("Examine (-want +got):\n%s", diff)
	}
	want += `
reference tables ok [] 1 reference table has the same rows on all shards
placement ok [] all rows of 3 sharded tables are where the map has them`
	if diff := cmp.Diff(want, c.examine(true, true)); diff != "" {
		t.Errorf("Examine with Deep (-want +got):\n%s", diff)
	}
}

// TestClean: Clean removes what the moves of a vanished cluster have left, and keeps what a move of this cluster
// needs.
func TestClean(t *testing.T) {
	c := newClinic(t, 2)
	c.cfg.Catalog = &Catalog{
		Load:    func(context.Context) (*topology.Snapshot, error) { return c.snap, nil },
		Trouble: func() string { return "" },
		Moves:   func(context.Context) ([]topology.MoveRecord, error) { return []topology.MoveRecord{{ID: 7}}, nil },
	}
	const made = `CREATE TABLE shardproxy.progress (name text PRIMARY KEY); INSERT INTO shardproxy.progress VALUES ('shardproxy_move_bank_7');
		CREATE PUBLICATION shardproxy_move_bank_7; CREATE PUBLICATION shardproxy_move_shop_7; CREATE PUBLICATION application`
	c.pg.Exec(t, c.databases[1], "SELECT pg_create_logical_replication_slot('shardproxy_move_bank_7_back', 'pgoutput')")
	c.pg.Exec(t, c.databases[1], made)
	c.pg.Exec(t, c.databases[0], "CREATE PUBLICATION application")
	defer c.pg.Exec(t, c.databases[1], "DROP TABLE shardproxy.progress; DROP PUBLICATION shardproxy_move_shop_7, application")
	const want = `moves warning [s2] progress shardproxy_move_bank_7 is removed: it belonged to no move
moves warning [s2] publication shardproxy_move_bank_7 is removed: it belonged to no move
moves warning [s2] replication slot shardproxy_move_bank_7_back is removed: it belonged to no move`
	if diff := cmp.Diff(want, c.treat(Clean, false)); diff != "" {
		t.Errorf("Examine with Clean (-want +got):\n%s", diff)
	}
	if got := c.treat(Clean, false); got != "" {
		t.Errorf("second Examine with Clean = %s, want no finding", got)
	}
	conn := c.pg.Connect(t, c.databases[1])
	var left int
	if err := conn.QueryRow(t.Context(), "SELECT count(*) FROM pg_publication").Scan(&left); err != nil || left != 2 {
		t.Errorf("after Clean there are %d publications, %v, want 2", left, err)
	}
}

// TestFindings breaks one thing at a time on a shard.
func TestFindings(t *testing.T) {
	c := newClinic(t, 3)
	c.pg.Exec(t, "postgres", "CREATE ROLE doctor_plain LOGIN")
	key := int64(1)
	for c.snap.Owner(topology.HashInt(key)) != 0 {
		key++
	}
	foreign := fmt.Sprint(key)
	for _, test := range []struct {
		name, sql, undo string
		want            string
	}{
		{
			"drift", "ALTER TABLE users ADD age int; GRANT SELECT ON users TO pg_monitor", "ALTER TABLE users DROP age; REVOKE ALL ON users FROM pg_monitor",
			"schema error [s2] column age of public.users is not on s1\nschema warning [s2] privilege SELECT of pg_monitor on table public.users is not on s1",
		},
		{
			"invalid index", "CREATE INDEX half ON users (name); UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'half'::regclass", "DROP INDEX half",
			"schema error [s2] index half of public.users is not on s1\n" +
				"tables warning [s2] index public.half of public.users is invalid: a statement with CONCURRENTLY has not come to its end",
		},
		{
			"no fence", "ALTER TABLE users DISABLE TRIGGER shardproxy_epoch", "ALTER TABLE users ENABLE TRIGGER shardproxy_epoch",
			"fences error [s2] public.users: trigger shardproxy_epoch is disabled, or enabled otherwise than by default",
		},
		{
			"settings", "ALTER DATABASE %s SET TimeZone = 'Asia/Tokyo'; ALTER DATABASE %s SET search_path = other", "ALTER DATABASE %s RESET ALL",
			"settings warning [s2] TimeZone is Asia/Tokyo here, UTC on s1\nsettings warning [s2] search_path is other here, \"$user\", public on s1",
		},
		{
			"records", `INSERT INTO shardproxy.commits (gid, at, aborted) VALUES ('a', now(), false), ('b', now() - interval '1 hour', false), ` +
				`('c', now() - interval '1 hour', true), ('d', now() - interval '2 days', true), ('e', now() - interval '2 days', true)`,
			"DELETE FROM shardproxy.commits",
			"commits warning [s2] 1 decision is in shardproxy.commits older than 10 minutes\n" +
				"commits warning [s2] 2 tombstones are in shardproxy.commits older than 1 day",
		},
		{
			"slot", "SELECT pg_create_logical_replication_slot('shardproxy_move_shop_7', 'pgoutput'); CREATE PUBLICATION shardproxy_move_bank_8 " +
				"FOR TABLE users", "SELECT pg_drop_replication_slot('shardproxy_move_shop_7'); DROP PUBLICATION shardproxy_move_bank_8",
			"moves warning [s2] publication shardproxy_move_bank_8 belongs to no move that is under way\n" +
				"moves warning [s2] replication slot shardproxy_move_shop_7 belongs to no move that is under way, and keeps SIZE of WAL",
		},
		{
			"reference rows", "UPDATE plans SET price = 3 WHERE code = 'a'", "UPDATE plans SET price = 1.5 WHERE code = 'a'",
			"reference tables error [s2] public.plans has other rows here than on s1",
		},
		{
			"reference count", "DELETE FROM plans WHERE code = 'a'", "INSERT INTO plans VALUES ('a', 1.5)",
			"reference tables error [s2] public.plans has 1 row here, 2 on s1",
		},
		{
			"misplaced", "SET session_replication_role = replica; INSERT INTO users VALUES (" + foreign + ")",
			"SET session_replication_role = replica; DELETE FROM users",
			"placement error [s2] public.users has 1 row of keys that the shard does not own",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			db := c.databases[1]
			run := func(sql string) {
				c.pg.Exec(t, db, "SET shardproxy.epoch = 1000; SET search_path = public;"+strings.ReplaceAll(sql, "%s", db))
			}
			run(test.sql)
			got := c.examine(true, false)
			run(test.undo)
			if strings.Contains(test.want, "SIZE") {
				if i, j := strings.Index(got, "keeps "), strings.Index(got, " of WAL"); i > 0 && j > i {
					got = got[:i] + "keeps SIZE" + got[j:]
				}
			}
			if diff := cmp.Diff(test.want, got); diff != "" {
				t.Errorf("Examine (-want +got):\n%s", diff)
			}
		})
	}
	if got := c.examine(true, false); got != "" {
		t.Errorf("Examine after all was undone = %s, want no finding", got)
	}
	t.Run("prepared", func(t *testing.T) { // a prepared transaction cannot be made to look old
		c.pg.Exec(t, c.databases[2], "BEGIN; CREATE TABLE x (); PREPARE TRANSACTION 'shardproxy:shop:s1:1:s3'")
		defer c.pg.Exec(t, c.databases[2], "ROLLBACK PREPARED 'shardproxy:shop:s1:1:s3'")
		if got := c.examine(false, false); got != "" {
			t.Errorf("Examine during a commit = %s, want no finding", got)
		}
	})
	t.Run("rights", func(t *testing.T) { // a role without any rights
		content := c.content()
		for i := range content.Shards {
			content.Shards[i].Nodes[0].Database += "@doctor_plain"
		}
		c.publish(content)
		want := `reference tables warning [s1, s2, s3] the rows of public.plans could not be read: ERROR: permission denied for table plans (SQLSTATE 42501)
placement warning [s1, s2, s3] the rows of public.notes could not be read: ERROR: permission denied for table notes (SQLSTATE 42501)
placement warning [s1, s2, s3] the rows of public.tags could not be read: ERROR: permission denied for table tags (SQLSTATE 42501)
placement warning [s1, s2, s3] the rows of public.users could not be read: ERROR: permission denied for table users (SQLSTATE 42501)`
		if diff := cmp.Diff(want, c.examine(true, false)); diff != "" {
			t.Errorf("Examine without rights (-want +got):\n%s", diff)
		}
	})
}

// TestUnfenced: if no shard has a fence, there is one finding. If some have one, there is a finding for each shard
// without.
func TestUnfenced(t *testing.T) {
	c := newClinic(t, 3)
	c.pg.Exec(t, c.databases[2], "DROP SCHEMA shardproxy CASCADE")
	if got, want := c.examine(false, false), "fences error [s3] the shard has no fence"; got != want {
		t.Errorf("Examine with one shard without a fence = %s, want %s", got, want)
	}
	for _, db := range c.databases[:2] {
		c.pg.Exec(t, db, "DROP SCHEMA shardproxy CASCADE")
	}
	if got, want := c.examine(false, false), "fences warning [] no shard has a fence"; !strings.HasPrefix(got, want) || strings.Contains(got, "\n") {
		t.Errorf("Examine without any fence = %s, want one line: %s", got, want)
	}
	if got := c.examine(false, true); strings.Contains(got, "fences ok") {
		t.Errorf("Examine has a good and a bad finding on fences: %s", got)
	}
}

// TestTables checks findings about the schema itself.
func TestTables(t *testing.T) {
	c := newClinic(t, 2)
	for _, db := range c.databases {
		c.pg.Exec(t, db,
			`CREATE TABLE orders (id serial PRIMARY KEY, user_id bigint NOT NULL, code text UNIQUE, UNIQUE (user_id, code), UNIQUE (code) INCLUDE (user_id));
			CREATE UNIQUE INDEX by_lower ON orders (lower(code));
			CREATE TABLE bare (user_id bigint); CREATE TABLE loose (note text);
			CREATE TABLE parts (user_id bigint, at date, PRIMARY KEY (user_id, at)) PARTITION BY RANGE (at);
			CREATE TABLE parts_1 PARTITION OF parts DEFAULT; CREATE UNIQUE INDEX ON parts_1 (at);
			CREATE TABLE odd (user_id jsonb PRIMARY KEY)`)
	}
	c.publish(c.content())
	c.examine(false, false)
	got := c.examine(false, false)
	var tables []string
	for line := range strings.Lines(got) {
		if strings.HasPrefix(line, "tables") {
			tables = append(tables, strings.TrimSpace(line))
		}
	}
	want := []string{
		"tables error [public.odd] its rows cannot be placed: shard key public.odd.user_id: type jsonb cannot be a shard key; " +
			"integers, numeric, texts and uuid can",
		"tables warning [public.bare] has no primary key: without another replica identity its rows cannot be moved to another shard",
		"tables warning [public.orders] unique index by_lower lacks the shard key user_id: each shard keeps it for its own rows only",
		"tables warning [public.orders] unique index orders_code_key lacks the shard key user_id: each shard keeps it for its own rows only",
		"tables warning [public.orders] unique index orders_code_user_id_key lacks the shard key user_id: each shard keeps it for its own rows only",
		"tables warning [public.orders] the ids in orders_pkey have no global index yet: statements by id ask all shards",
		"tables warning [public.parts_1] unique index parts_1_at_idx lacks the shard key user_id: each shard keeps it for its own rows only",
	}
	if diff := cmp.Diff(want, tables); diff != "" {
		t.Errorf("Examine: tables (-want +got):\n%s", diff)
	}
}

// TestUnreachable: a shard that refuses connections and one that never answers have a finding each. They do not hold
// up the other shards.
func TestUnreachable(t *testing.T) {
	c := newClinic(t, 4)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections, and no program answers
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	refusing, err := postgres.ListenQuiet("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	refusing.Close()
	content := c.content()
	content.Shards[0].Nodes[0].Port = refusing.Addr().(*net.TCPAddr).Port
	content.Shards[2].Nodes[0].Port = silent.Addr().(*net.TCPAddr).Port
	content.Shards[3].Nodes = append(content.Shards[3].Nodes, topology.Node{
		Host: "127.0.0.1", Port: refusing.Addr().(*net.TCPAddr).Port, Database: "x", Role: topology.Replica,
	})
	c.publish(content)
	var got string
	for _, c.cfg.ShardTime = range []time.Duration{3 * time.Second, 30 * time.Second} { // a busy machine may need longer for the healthy shards
		if got = c.examine(true, true); strings.Count(got, " error ") == 2 {
			break
		}
	}
	for _, want := range []string{
		"primaries error [s1] the primary 127.0.0.1:", "primaries error [s3] the primary 127.0.0.1:",
		"does not answer: no answer within " + c.cfg.ShardTime.String(),
		"replicas warning [s4 127.0.0.1:", "does not answer: ", "connection refused",
		"settings ok [] encoding, collation and 18 settings are the same on 2 shards", "schema ok [] 2 shards have the same schema",
		"placement ok", "reference tables ok",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("Examine lacks the finding %q:\n%s", want, got)
		}
	}
	if n := strings.Count(got, " error "); n != 2 {
		t.Errorf("Examine has %d errors, want 2:\n%s", n, got)
	}
	for i := range content.Shards {
		content.Shards[i].Nodes[0].Port = refusing.Addr().(*net.TCPAddr).Port
	}
	c.publish(content)
	if got := c.examine(true, false); strings.Count(got, "primaries error") != 4 {
		t.Errorf("Examine while all shards are away = %s, want 4 errors on primaries", got)
	}
}

// TestReplicas checks findings about nodes that are not what the map says.
func TestReplicas(t *testing.T) {
	primary := pgtest.Start(t)
	replica := primary.Replica(t)
	c := newClinic(t, 2)
	node := func(s *pgtest.Server, db string, role topology.Role) topology.Node {
		return topology.Node{Host: s.Host, Port: s.Port, Database: db, Role: role}
	}
	content := c.content()
	for _, test := range []struct {
		nodes []topology.Node
		want  string
	}{
		{[]topology.Node{node(primary, "postgres", topology.Primary), node(replica, "postgres", topology.Replica)}, ""},
		{[]topology.Node{node(replica, "postgres", topology.Primary)}, "primaries error [s3] the primary 127.0.0.1:REPLICA is in recovery: it is a replica"},
		{
			[]topology.Node{node(primary, "postgres", topology.Primary), node(primary, "template1", topology.Replica)},
			"replicas error [s3 127.0.0.1:PRIMARY/template1] is no replica: it takes writes",
		},
		{
			[]topology.Node{node(primary, "postgres", topology.Primary), node(replica, "template1", topology.Replica)},
			"replicas error [s3 127.0.0.1:REPLICA/template1] is a replica of another database than the shard's primary",
		},
		{
			[]topology.Node{{Host: "localhost", Port: c.pg.Port, Database: c.databases[0], Role: topology.Primary}},
			"primaries error [s3] localhost:PORT is the same database as that of shard s1",
		},
	} {
		with := content
		with.Shards = append(content.Shards[:2:2], topology.Shard{Name: "s3", Nodes: test.nodes})
		c.publish(with)
		var got []string
		for line := range strings.Lines(c.examine(false, false)) {
			if strings.HasPrefix(line, "primaries") || strings.HasPrefix(line, "replicas") {
				got = append(got, strings.TrimSpace(line))
			}
		}
		ports := strings.NewReplacer(fmt.Sprint(primary.Port), "PRIMARY", fmt.Sprint(replica.Port), "REPLICA")
		if diff := cmp.Diff(test.want, ports.Replace(strings.Join(got, "\n"))); diff != "" {
			t.Errorf("Examine (-want +got):\n%s", diff)
		}
	}
}

// TestBusy: an examination that is asked for during another one gets ErrBusy.
func TestBusy(t *testing.T) {
	c := newClinic(t, 1)
	d := New(c.cfg)
	entered, leave := make(chan struct{}), make(chan struct{})
	d.cfg.Catalog = &Catalog{
		Load: func(context.Context) (*topology.Snapshot, error) {
			close(entered)
			<-leave
			return nil, errors.New("away")
		},
		Trouble: func() string { return "" },
		Moves:   func(context.Context) ([]topology.MoveRecord, error) { return nil, errors.New("away") },
	}
	done := make(chan error, 1)
	go func() {
		_, err := d.Examine(t.Context(), Look)
		done <- err
	}()
	<-entered
	if _, err := d.Examine(t.Context(), Look); !errors.Is(err, ErrBusy) {
		t.Errorf("Examine during another one = %v, want ErrBusy", err)
	}
	close(leave)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestMapChanges: if the map changes during an examination, misplaced rows are a warning, not an error.
func TestMapChanges(t *testing.T) {
	c := newClinic(t, 2)
	key := int64(1)
	for c.snap.Owner(topology.HashInt(key)) != 0 {
		key++
	}
	c.pg.Exec(t, c.databases[1], fmt.Sprintf("SET session_replication_role = replica; INSERT INTO users VALUES (%d)", key))
	first, asked := c.snap, 0
	next, err := first.Apply(topology.SetShardState{Name: "s1", State: topology.ShardDraining})
	if err != nil {
		t.Fatal(err)
	}
	c.cfg.Snapshot = func() *topology.Snapshot {
		if asked++; asked == 1 {
			return first
		}
		return next
	}
	if got, want := c.examine(true, false), "placement warning [s2] public.users has 1 row of keys that the shard does not own"; got != want {
		t.Errorf("Examine while the map changes = %s, want %s", got, want)
	}
}

// TestContentsAreWhole: readContents sees all columns, even if one of them has the alias that the query gives to the
// table.
func TestContentsAreWhole(t *testing.T) {
	pg := pgtest.Shared(t)
	db := pg.CreateDatabase(t)
	pg.Exec(t, db, "CREATE TABLE r (t text, v text); INSERT INTO r VALUES ('a', 'one'), (NULL, NULL)")
	read := func() (c contents) {
		t.Helper()
		err := onNode(t.Context(), topology.Node{Host: pg.Host, Port: pg.Port, Database: db}, func(query inspect.Query) (err error) {
			c, err = readContents(t.Context(), query, &topology.Table{TableName: topology.TableName{Schema: "public", Name: "r"}})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	before := read()
	pg.Exec(t, db, "UPDATE r SET v = 'two' WHERE t = 'a'")
	if after := read(); after == before {
		t.Errorf("readContents = %+v before and after a change, want a difference", after)
	}
}
