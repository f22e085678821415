package proxy

import (
	"testing"

	"shardproxy/topology"
)

// TestLookUpLeavesCopiesOut looks for values that only outdated copies of rows still have.
func TestLookUpLeavesCopiesOut(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE tickets (id int PRIMARY KEY, user_id bigint NOT NULL, code text)")
	c.does("CREATE INDEX tickets_code_shardproxy ON tickets (code)")
	here, there := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.does("INSERT INTO tickets VALUES (1, " + here + ", 'x')")
	ranges := k.srv.Snapshot().Ranges()
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s2", Target: "s1", Ranges: ranges[1:2]}}))
	k.ask(0, "SET session_replication_role = replica; INSERT INTO tickets VALUES (2, "+there+", 'x'); SELECT 1")
	check := func() {
		t.Helper()
		c.want("SELECT id FROM tickets WHERE id = 2", "T C:SELECT 0 Z:I")
		c.wantPipe("1 2 C:SELECT 0 Z:I", join(run("SELECT id FROM tickets WHERE id = $1", "2"))...)
		c.want("SELECT count(*) FROM tickets WHERE id IN (1, 2)", "T D:1 C:SELECT 1 Z:I")
		c.want("SELECT id FROM tickets WHERE code = 'x'", "T D:1 C:SELECT 1 Z:I")
		c.want("UPDATE tickets SET code = 'x' WHERE code = 'x'", "C:UPDATE 1 Z:I")
		c.want("UPDATE tickets SET user_id = "+here+" WHERE id = 2", "C:UPDATE 0 Z:I")
		c.wantPipe("1 2 C:DELETE 0 Z:I", join(run("DELETE FROM tickets WHERE id = $1", "2"))...)
	}
	check()
	for i := range len(ranges) - 1 { // now each shard may have copies
		from := (i + 2) % len(ranges)
		shards := k.srv.Snapshot().Shards
		k.srv.Publish(k.apply(topology.SetMoving{
			Moving: topology.Moving{ID: int64(i + 2), Source: shards[from].Name, Target: shards[i+1].Name, Ranges: ranges[from : from+1]},
		}))
	}
	check()
	k.atRest()
}

// TestWriteByIDMeetsCopy holds a write by id up between its look-up and its shard. Meanwhile the row gets a key of another shard, and a move copies it back.
func TestWriteByIDMeetsCopy(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE tickets (id int PRIMARY KEY, user_id bigint NOT NULL, n int NOT NULL DEFAULT 0)")
	here, there := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.does("INSERT INTO tickets VALUES (1, " + here + "), (2, " + here + ")")
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s2", Target: "s1", Ranges: k.srv.Snapshot().Ranges()[1:2]}}))
	overtaken := func(id, want string) {
		t.Helper()
		mover := k.directTo(shardDatabases()[0])
		mover.query("BEGIN; SET LOCAL session_replication_role = replica; LOCK TABLE tickets")
		answer := c.ask("UPDATE tickets SET n = n + 1 WHERE id = " + id)
		waitFor(t, "the write waits for the table", func() bool {
			return k.count(0, "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()") > 0
		})
		entry := "UPDATE " + topology.EntriesName("public", "tickets_pkey").SQL() + " e SET shardproxy_key = " +
			there + " WHERE to_jsonb(e) @> '{\"id\": " + id + "}'"
		k.ask(1, "SET session_replication_role = replica; INSERT INTO tickets VALUES ("+id+", "+there+"); SELECT 1")
		for shard := range shardDatabases() {
			k.ask(shard, "SET session_replication_role = replica; "+entry+"; SELECT 1")
		}
		mover.query("UPDATE tickets SET user_id = " + there + " WHERE id = " + id + "; COMMIT")
		if got := <-answer; got != want {
			t.Errorf("the write by id %s gives %s, want %s", id, got, want)
		}
	}
	overtaken("1", "C:UPDATE 1 Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	overtaken("2", "E:40001 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("SELECT n FROM tickets ORDER BY id", "T D:1 D:0 C:SELECT 2 Z:I")
	k.atRest()
}
