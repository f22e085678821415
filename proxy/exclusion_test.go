package proxy

import (
	"fmt"
	"testing"
)

// TestExclusionsDecidePlacements has what the corpus cannot compare.
func TestExclusionsDecidePlacements(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	sameRoom := func(table string) string {
		return fmt.Sprintf("INSERT INTO %s VALUES (%d, 7), (%d, 7)", table, k.keyOn(0, 0), k.keyOn(1, 0))
	}
	const exclude = "EXCLUDE (room WITH =)"

	c.does("CREATE TABLE filled (user_id bigint, room int); " + sameRoom("filled"))
	c.fails("ALTER TABLE filled ADD "+exclude, "23P01")
	c.want("SELECT count(*) FROM filled", "T D:2 C:SELECT 1 Z:I")

	c.does("CREATE TABLE rooms (user_id bigint, room int, " + exclude + ")")
	c.fails(sameRoom("rooms"), "23P01")
	c.fails("ALTER TABLE rooms SET (shardproxy.key = user_id)", "0A000")
	c.does("CREATE TABLE copied (LIKE rooms INCLUDING ALL)")
	c.fails(sameRoom("copied"), "23P01")

	c.does("CREATE TABLE later (id bigint, room int, " + exclude + ")")
	c.does("ALTER TABLE later ADD user_id bigint")
	c.fails(sameRoom("later"), "23P01")

	c.does("CREATE TABLE whole (user_id bigint, room int) PARTITION BY LIST (room); CREATE TABLE part PARTITION OF whole DEFAULT")
	c.fails("ALTER TABLE part ADD "+exclude, "0A000")

	for shard := range kitShards { // as an earlier version has left it
		k.ask(shard, "ALTER TABLE filled ADD "+exclude)
	}
	if err := k.srv.Schema.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.want("ALTER TABLE filled ADD note text; ALTER TABLE filled ALTER room TYPE bigint; ALTER TABLE filled RENAME TO old",
		"C:ALTER TABLE C:ALTER TABLE C:ALTER TABLE Z:I")
}
