package proxy

import (
	"context"
	"strings"
	"testing"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// placing is a kit with a table of 100 rows, sharded by user_id, that can get another place.
func placing(t *testing.T, change ...func(*cluster.Config)) *kit {
	t.Helper()
	k := newKit(t, change...)
	c := k.connect()
	c.does("CREATE TABLE orders (user_id int NOT NULL, customer int)")
	c.does("INSERT INTO orders SELECT i, i % 7 FROM generate_series(1, 100) i")
	return k
}

// does runs a statement that must succeed.
func (c *client) does(sql string) {
	c.t.Helper()
	if got := c.query(sql); strings.Contains(got, "E:") || !strings.Contains(got, "C:") {
		c.t.Fatalf("%s: %s (%s)", sql, got, c.detail)
	}
}

// fails runs a statement that must end with an error.
func (c *client) fails(sql, code string) {
	c.t.Helper()
	if got := c.query(sql); !strings.Contains(got, "E:"+code) {
		c.t.Fatalf("%s: %s (%s), want %s", sql, got, c.detail, code)
	}
}

const placeByCustomer = "ALTER TABLE orders SET (shardproxy.key = customer)"

// TestPlaceTakenBack rolls a change of place back in a transaction, or a message, that changes the schema all the same.
func TestPlaceTakenBack(t *testing.T) {
	k := placing(t)
	c := k.connect()
	for _, statements := range [][]string{
		{"BEGIN", "SAVEPOINT a", placeByCustomer, "ROLLBACK TO a", "CREATE TABLE one (id int)", "COMMIT"},
		{"BEGIN; " + placeByCustomer + "; ROLLBACK; CREATE TABLE two (id int)"},
	} {
		for _, sql := range statements {
			c.does(sql)
		}
		if got := c.value("SELECT count(*) FROM orders WHERE customer = 3"); got != "14" {
			t.Errorf("%s: %s rows of a customer, want 14", statements, got)
		}
		if rules := k.srv.Snapshot().Rules; len(rules.Explicit) > 0 {
			t.Errorf("%s: the rules are %v, want none", statements, rules.Explicit)
		}
	}
}

// TestPlaceAfterAddColumn adds a column while the change of place waits for the table.
func TestPlaceAfterAddColumn(t *testing.T) {
	k := placing(t)
	a, b := k.connect(), k.connect()
	for _, sql := range []string{"BEGIN", "ALTER TABLE orders ADD COLUMN note text", "UPDATE orders SET note = 'x'"} {
		a.does(sql)
	}
	placed := b.ask(placeByCustomer)
	waitFor(t, "the change of place waits for the table", func() bool { return k.running("LOCK TABLE") > 0 })
	a.does("COMMIT")
	if got := <-placed; !strings.Contains(got, "E:40001") {
		t.Errorf("the change of place: %s, want 40001", got)
	}
	b.does(placeByCustomer)
	for _, sql := range []string{"SELECT count(note) FROM orders", "SELECT count(*) FROM orders"} {
		if got := b.value(sql); got != "100" {
			t.Errorf("%s: %s, want 100", sql, got)
		}
	}
}

// TestPlaceRefused lets changes of place fail. Nobody else has to wait then, though the transaction is open.
func TestPlaceRefused(t *testing.T) {
	moves := false
	k := placing(t, func(c *cluster.Config) { c.Moves = func(context.Context) (bool, error) { return moves, nil } })
	k.connectAs("plain").fails(placeByCustomer, "42501")
	moves = true
	k.connect().fails(placeByCustomer, "55000")
	moves = false
	c := k.connect()
	c.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
	c.fails(placeByCustomer, "0A000")
	if got := k.connect().value("SELECT count(*) FROM orders"); got != "100" {
		t.Errorf("%s rows beside a transaction that has failed, want 100", got)
	}
	c.does("ROLLBACK")
	c.does("CREATE TABLE customers (id int PRIMARY KEY)")
	c.does("ALTER TABLE orders ADD FOREIGN KEY (customer) REFERENCES customers ON DELETE SET NULL NOT VALID")
	c.fails(placeByCustomer, "0A000")
	c.does("DROP TABLE customers CASCADE")
	c.does("CREATE TABLE late () INHERITS (orders)")
	c.fails(placeByCustomer, "0A000")
}

// TestPlaceOfOneSnapshot uses a table in a transaction that has begun to read before the table got its place.
func TestPlaceOfOneSnapshot(t *testing.T) {
	k := placing(t)
	old := k.connect()
	old.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
	old.does("SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(0, 0)))
	k.connect().does(placeByCustomer)
	old.does("SELECT v FROM t")
	old.fails("SELECT count(*) FROM orders", "40001")
	old.does("ROLLBACK")
	if got := old.value("SELECT count(*) FROM orders"); got != "100" {
		t.Errorf("%s rows in the next transaction, want 100", got)
	}
}

// wantPlaces compares the shard keys of tables, "" for a reference table, and that each of them has 100 rows.
func (k *kit) wantPlaces(t *testing.T, keys map[string]string) {
	t.Helper()
	c := k.connect()
	for name, want := range keys {
		if got := c.value("SELECT count(*) FROM " + name); got != "100" {
			t.Errorf("%s has %s rows, want 100", name, got)
		}
		if got := k.srv.Snapshot().Schema.Tables[topology.TableName{Schema: "public", Name: name}].KeyColumn(); got != want {
			t.Errorf("%s is placed by %q, want %q", name, got, want)
		}
	}
	if rules := k.srv.Snapshot().Rules; rules.Holds() {
		t.Errorf("tables are still held: %v", rules.Explicit)
	}
}

// TestPlaceOfChildren makes tables as a dump does, with the foreign keys after the rows. Then they follow their parent to other places.
func TestPlaceOfChildren(t *testing.T) {
	k := placing(t)
	c := k.connect()
	for _, sql := range []string{
		"SET check_function_bodies = false; SET row_security = off",
		"CREATE TABLE projects (id int PRIMARY KEY, user_id int)", "INSERT INTO projects SELECT i, i % 9 FROM generate_series(1, 100) i",
		"CREATE TABLE tracks (id int PRIMARY KEY, project int NOT NULL)", "INSERT INTO tracks SELECT i, 101 - i FROM generate_series(1, 100) i",
		"CREATE TABLE plays (track int NOT NULL)", "INSERT INTO plays SELECT generate_series(1, 100)",
		"CREATE TABLE session (sid text NOT NULL, expire date)", "INSERT INTO session SELECT generate_series(1, 100)",
		"ALTER TABLE ONLY plays ADD FOREIGN KEY (track) REFERENCES tracks (id) ON DELETE CASCADE",
		"ALTER TABLE ONLY tracks ADD FOREIGN KEY (project) REFERENCES projects (id) ON DELETE CASCADE",
	} {
		c.does(sql)
	}
	k.wantPlaces(t, map[string]string{"projects": "user_id", "tracks": "project", "plays": "track", "session": "sid"})
	c.does("ALTER TABLE projects SET (shardproxy.key = id)")
	k.wantPlaces(t, map[string]string{"projects": "id", "tracks": "project", "plays": "track"})
	c.does("ALTER TABLE projects ALTER id TYPE bigint USING id + 0")
	k.wantPlaces(t, map[string]string{"projects": "id", "tracks": "project", "plays": "track"})
	c.does("ALTER TABLE plays ALTER CONSTRAINT plays_track_fkey DEFERRABLE")
	k.wantPlaces(t, map[string]string{"tracks": "project", "plays": ""})
	c.does("BEGIN; " + placeByCustomer + "; ALTER TABLE projects SET (shardproxy.reference); COMMIT")
	k.wantPlaces(t, map[string]string{"orders": "customer", "projects": "", "tracks": "", "plays": ""})
}

// TestCascadeOntoShardKey changes the keys of a reference table, to which a shard key refers with ON UPDATE CASCADE.
func TestCascadeOntoShardKey(t *testing.T) {
	c := placing(t).connect()
	c.does("CREATE TABLE people (id int PRIMARY KEY)")
	c.does("INSERT INTO people SELECT generate_series(1, 100)")
	c.does("ALTER TABLE orders ADD FOREIGN KEY (user_id) REFERENCES people ON UPDATE CASCADE")
	c.fails("UPDATE people SET id = id + 1000", "0A000")
}

// TestEntriesFollowNames: to write the entries of a large table anew would keep clients waiting.
func TestEntriesFollowNames(t *testing.T) {
	c := placing(t).connect()
	c.does("CREATE TABLE people (user_id int, email text CONSTRAINT people_email UNIQUE)")
	c.does("INSERT INTO people SELECT i, 'p' || i FROM generate_series(1, 20) i")
	entries := func(name string) string {
		return c.query(`/* shardproxy: shard=s1 */ SELECT 'shardproxy_index."` + name + `"'::regclass::oid`)
	}
	was := entries("people_email")
	c.does("ALTER INDEX people_email RENAME TO addresses")
	c.does("ALTER TABLE people RENAME TO persons")
	c.does("CREATE SCHEMA elsewhere")
	defer c.does("DROP SCHEMA elsewhere CASCADE")
	c.does("ALTER TABLE persons SET SCHEMA elsewhere")
	if now := entries("elsewhere/addresses"); now != was || strings.Contains(now, "E:") {
		t.Errorf("the table of entries is %s, want %s as before", now, was)
	}
	c.does("DELETE FROM elsewhere.persons WHERE email = 'p1'")
	c.does("INSERT INTO elsewhere.persons VALUES (21, 'p1')")
	for _, user := range []string{"22", "23", "24", "25"} {
		c.fails("INSERT INTO elsewhere.persons VALUES ("+user+", 'p2')", "23505")
	}
}
