package proxy

import "testing"

// TestConflictByOldSnapshot has INSERT … ON CONFLICT see the entry of a row that was deleted after its snapshot was taken.
func TestConflictByOldSnapshot(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	c.want("CREATE TABLE badges (user_id bigint, id int UNIQUE)", "C:CREATE TABLE Z:I")
	was, now, third := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	c.want("INSERT INTO badges VALUES ("+was+", 1), ("+was+", 2)", "C:INSERT 0 2 Z:I")

	c.want("BEGIN ISOLATION LEVEL REPEATABLE READ", "C:BEGIN Z:T")
	c.want("SELECT count(*) FROM badges", "T D:2 C:SELECT 1 Z:T")
	other.want("DELETE FROM badges", "C:DELETE 2 Z:I")
	other.want("INSERT INTO badges VALUES ("+third+", 2)", "C:INSERT 0 1 Z:I")
	c.want("INSERT INTO badges VALUES ("+now+", 1) ON CONFLICT DO NOTHING", "C:INSERT 0 1 Z:T")
	c.want("INSERT INTO badges VALUES ("+now+", 2) ON CONFLICT DO NOTHING", "E:40001 Z:E") // the snapshot does not see the row that it meets
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
}
