package proxy

import "testing"

// TestGatherFirst changes rows by what other shards have, also while rows are on two shards.
func TestGatherFirst(t *testing.T) {
	k, keys, moves := twice(t)
	c := k.connect()
	c.want("CREATE TABLE w (user_id bigint PRIMARY KEY, v text)", "C:CREATE TABLE Z:I")
	for _, key := range keys {
		c.want("INSERT INTO w VALUES ("+key+", 'new')", "C:INSERT 0 1 Z:I")
	}
	moves()
	c.want("UPDATE t SET v = 'newer' WHERE v IN (SELECT v FROM w)", "C:UPDATE 3 Z:I")
	k.rowsAre(0, "newer", "old")
	k.rowsAre(1, "newer", "old")
	c.want("PREPARE p AS DELETE FROM t WHERE v IN (SELECT v || $1 FROM w)", "C:PREPARE Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("EXECUTE p ('er')", "C:DELETE 3 Z:T")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	const remove = "DELETE FROM t WHERE v IN (SELECT v || $1 FROM w) RETURNING v"
	c.wantPipe("1 2 D:newer D:newer D:newer C:DELETE 3 1 2 C:DELETE 0 Z:T", join(run(remove, "er"), run(remove, "er"))...)
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.rowsAre(2, "newer")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("1 2 D:newer s Z:T", parse("", remove), bind("", "", "er"), executeM("", 1), syncM) // all are gone with the first row
	c.want("SELECT v FROM t WHERE v LIKE 'new%'", "T C:SELECT 0 Z:T")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.rowsAre(2, "newer")

	k.mid[2].on("DELETE FROM t", cutBefore)
	c.want("DELETE FROM t WHERE v IN (SELECT v || 'er' FROM w)", "C:DELETE 3 Z:I")
	k.rowsAre(0, "old")
	k.rowsAre(1, "old")
	k.rowsAre(2)
	k.atRest()
}
