package proxy

import "testing"

// TestAttachPartitioned: a partitioned table can become a partition and leave again. Its rows stay fenced all the while.
func TestAttachPartitioned(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE events (user_id bigint, year int, month int, UNIQUE (year, month)) PARTITION BY LIST (year)")
	c.does("CREATE TABLE events_2030 (LIKE events) PARTITION BY LIST (month); CREATE TABLE events_2030_1 PARTITION OF events_2030 FOR VALUES IN (1, 2, 3)")
	here, there := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	fenced := func(table string) {
		t.Helper()
		c.want(on1+"INSERT INTO "+table+" VALUES ("+there+", 2030, 3)", "E:23514 Z:I")
	}
	for range 2 {
		c.does("ALTER TABLE events ATTACH PARTITION events_2030 FOR VALUES IN (2030)")
		c.want("INSERT INTO events VALUES ("+here+", 2030, 1), ("+there+", 2030, 2)", "C:INSERT 0 2 Z:I")
		c.want("INSERT INTO events VALUES ("+there+", 2030, 1)", "E:23505 Z:I")
		fenced("events")
		c.does("ALTER TABLE events DETACH PARTITION events_2030")
		fenced("events_2030")
		c.want("DELETE FROM events_2030", "C:DELETE 2 Z:I")
	}
	c.does("ALTER TABLE events_2030 DETACH PARTITION events_2030_1")
	fenced("events_2030_1")
}
