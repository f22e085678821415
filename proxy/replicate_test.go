package proxy

import (
	"strings"
	"testing"
)

// TestReplay writes a reference table with values that would be others on each shard.
func TestReplay(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	alike := func(rows int) {
		t.Helper()
		const all = "SELECT string_agg(v::text, ' ' ORDER BY id) || count(*) FROM v"
		for i := range kitShards {
			if got, want := k.ask(i, all)[0], k.ask(0, all)[0]; got != want || k.count(i, "SELECT 1 FROM v") != rows {
				t.Errorf("shard %d has %s, the first has %s, want %d rows", i, got, want, rows)
			}
		}
	}
	c.want("CREATE TABLE v (id int PRIMARY KEY, at timestamptz DEFAULT clock_timestamp(), r float8 DEFAULT random(), t text)", "N:00000 C:CREATE TABLE Z:I")
	c.want("INSERT INTO v (id) VALUES (1), (2), (3) RETURNING id", "T D:1 D:2 D:3 C:INSERT 0 3 Z:I")
	alike(3)
	c.wantPipe("1 2 D:4,x C:INSERT 0 1 1 2 C:UPDATE 4 1 2 D:4 C:SELECT 1 Z:I", join(
		run("INSERT INTO v (id, t) VALUES ($1, $2) RETURNING id, t", "4", "x"), run("UPDATE v SET r = random() + $1", "1"),
		run("SELECT count(*) FROM v WHERE r >= 1"))...)
	alike(4)
	c.want("PREPARE p AS INSERT INTO v (id) VALUES ($1)", "C:PREPARE Z:I")
	c.want("EXECUTE p (5)", "C:INSERT 0 1 Z:I")
	c.want("DELETE FROM v WHERE at < clock_timestamp() AND id > 3", "C:DELETE 2 Z:I")
	alike(3)

	k.mid[1].on("INSERT INTO", cutBefore)
	c.want("INSERT INTO v (id) VALUES (6)", "C:INSERT 0 1 Z:I")
	alike(4)
	c.want("DELETE FROM v WHERE id = 6", "C:DELETE 1 Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO v (id) VALUES (7)", "C:INSERT 0 1 Z:T")
	c.want("INSERT INTO v (id) VALUES (7)", "E:23505 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	alike(3)

	k.mid[0].on("COMMIT", cutBefore) // where the values are from
	if got := c.query("UPDATE v SET r = random()"); !strings.HasSuffix(got, "Z:I") {
		t.Errorf(`query("UPDATE v SET r = random()") = %s, want an answer that ends in Z:I`, got)
	}
	k.recoverAll()
	alike(3)

	k.ask(2, "DELETE FROM v WHERE id = 3; SELECT 1")
	c.want("UPDATE v SET at = now()", "E:XX001 Z:I")
	c.want("UPDATE v SET at = now() WHERE id < 3", "C:UPDATE 2 Z:I")
	c.want("INSERT INTO v (id) VALUES (1) ON CONFLICT DO NOTHING", "C:INSERT 0 0 Z:I")
	k.atRest()
}
