package proxy

import "testing"

// TestPortalSeesNoLaterWrite: a query has the snapshot of its Bind, or is refused.
func TestPortalSeesNoLaterWrite(t *testing.T) {
	c := newKit(t).connect()
	c.does("BEGIN; INSERT INTO t VALUES (1, 'old'), (2, 'old')")
	c.wantPipe("1 2 2 D:old s 1 2 Z:T", parse("all", "SELECT v FROM t ORDER BY user_id"), bind("begun", "all"), bind("waiting", "all"), executeM("begun", 1),
		parse("one", "SELECT v FROM t WHERE user_id = 1"), bind("keyed", "one"), syncM)
	c.does("UPDATE t SET v = 'new'")
	c.wantPipe("D:old C:SELECT 1 D:old C:SELECT 1 E:0A000 Z:E", executeM("begun", 0), executeM("keyed", 0), executeM("waiting", 0), syncM)
}
