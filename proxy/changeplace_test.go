package proxy

import (
	"context"
	"strings"
	"testing"

	"shardproxy/cluster"
	"shardproxy/globalindex"
)

// placing is a kit with a table of 100 rows, sharded by user_id, that can get another place.
func placing(t *testing.T, change ...func(*cluster.Config)) *kit {
	t.Helper()
	k := newKit(t, change...)
	k.fences(k.srv.Snapshot())
	k.dropIndexes()
	if _, err := k.srv.Uniques().Build(t.Context(), globalindex.Every); err != nil {
		t.Fatal(err)
	}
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
