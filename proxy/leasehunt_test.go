package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/session"
	"shardproxy/topology"
)

// TestFenceDoesNotRepeatProcedures: what a procedure has committed before a fence refused the rest is not done again.
func TestFenceDoesNotRepeatProcedures(t *testing.T) {
	k := newKit(t)
	for i := range kitShards {
		k.ask(i, "CREATE TABLE log (n int); CREATE PROCEDURE p(key bigint) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (1); "+
			"COMMIT; INSERT INTO t VALUES (key, 'p'); END $$; SELECT 1")
	}
	k.fences(k.srv.Snapshot())
	k.ask(0, "DROP TRIGGER IF EXISTS shardproxy_epoch ON log; SELECT 1")
	first, key := itoa(k.keyOn(0, 0)), itoa(k.keyOn(0, 1))
	c := k.connect()
	c.want("/* shardproxy: key="+first+" */ CALL p("+first+")", "C:CALL Z:I") // the proxy reads the procedure, and asks the shard for its fence
	next := k.apply(k.moveOf(0, 1))
	k.fence(0, next)
	k.fence(1, next)
	k.ask(0, "DROP TRIGGER IF EXISTS shardproxy_epoch ON log; SELECT 1")
	c.want("/* shardproxy: key="+key+" */ CALL p("+key+")", "E:40001 Z:I")
	if n := k.count(0, "SELECT n FROM log"); n != 2 {
		t.Errorf("the procedure ran %d times, want 2", n)
	}
}

// TestFenceInCopyOut: rows that the client has been given are not given again when a later shard is found to be fenced.
func TestFenceInCopyOut(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	for i := range kitShards {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 0))+", 'row')", "C:INSERT 0 1 Z:I")
	}
	c.does("SET shardproxy.snapshot = shard") // a cut would find the fence before the first row
	next := k.apply(k.moveOf(1, 2))
	k.fence(1, next)
	k.expire()
	c.send(&pgproto3.Query{String: "COPY t TO STDOUT"})
	waitFor(t, "the proxy has found out", func() bool { return len(k.srv.Ready()) == 1 })
	k.srv.Publish(next)
	if got := c.answer("Z"); strings.Count(got, "H") != 1 || !strings.HasSuffix(got, "E:40001 Z:I") {
		t.Errorf("COPY: %s", got)
	}
}

// TestFenceInPipeline: a pipeline that goes on for long asks again whether its shard still works for its map, and goes over to the next.
func TestFenceInPipeline(t *testing.T) {
	k := newKit(t)
	key := itoa(k.keyOn(0, 0))
	c := k.connect()
	read := run("SELECT v FROM t WHERE user_id = $1", key)
	c.send(append(read, &pgproto3.Flush{})...)
	if got := c.answer("C"); got != "1 2 C:SELECT 0" {
		t.Fatalf("first: %s, want 1 2 C:SELECT 0", got)
	}
	next := k.apply(k.moveOf(0, 1))
	k.fence(0, next)
	k.expire()
	c.send(join(read, run("SELECT t.v FROM r RIGHT JOIN t ON false WHERE user_id = $1", key))...)
	waitFor(t, "the proxy has found out", func() bool { return len(k.srv.Ready()) == 1 })
	k.fence(1, next)
	k.ask(1, "SET shardproxy.epoch = 2; INSERT INTO t VALUES ("+key+", 'moved')")
	k.srv.Publish(next)
	if got := c.answer("Z"); got != "1 2 D:moved C:SELECT 1 1 2 D:moved C:SELECT 1 Z:I" {
		t.Errorf("second: %s, want 1 2 D:moved C:SELECT 1 1 2 D:moved C:SELECT 1 Z:I", got)
	}
}

// TestLeaseKeepsPortals: that the fence is asked for does not end an unnamed portal.
func TestLeaseKeepsPortals(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("1 2 D:1 s Z:T", &pgproto3.Parse{Query: on1 + "SELECT generate_series(1, 2)"}, &pgproto3.Bind{}, &pgproto3.Execute{MaxRows: 1}, &pgproto3.Sync{})
	k.expire()
	c.wantPipe("D:2 C:SELECT 1 Z:T", &pgproto3.Execute{}, &pgproto3.Sync{})
	c.want("COMMIT", "C:COMMIT Z:I")
}

// TestHoldPassedInPipeline: an INSERT over several shards that has waited long enough for a hold runs.
func TestHoldPassedInPipeline(t *testing.T) {
	k := newKit(t)
	snap := k.srv.Snapshot()
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Hold: 3, Ranges: snap.Ranges()[:1]}}))
	past := time.Now().Add(-topology.HoldTime)
	k.srv.InForce.Adopted.Store(&past)
	c := k.connect()
	c.wantPipe("1 2 C:INSERT 0 2 Z:I", join(run("INSERT INTO t VALUES ($1, 'a'), ($2, 'b')", itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))))...)
	if got := c.value("SELECT current_setting('shardproxy.epoch') FROM r RIGHT JOIN t ON false WHERE user_id = " + itoa(k.keyOn(0, 0))); got != "2" {
		t.Errorf("past the hold the backend is stamped %s, want 2", got)
	}
}

// TestCursorAfterRenumbering: what is left of a cursor is not taken for that of another shard when they have other numbers.
func TestCursorAfterRenumbering(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want(on3+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
	c.want("DECLARE c CURSOR FOR SELECT generate_series(1, 2)", "C:DECLARE CURSOR Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	k.srv.Publish(k.apply(topology.Batch{k.moveOf(1, 0), topology.RemoveShard{Name: "s2"}}))
	c.want("FETCH c", "E:34000 Z:I")
}

// TestClientsCannotPassFences holds that no way of SET reaches the settings that fences go by.
func TestClientsCannotPassFences(t *testing.T) {
	k := newKit(t)
	for _, test := range []struct{ name, value, want string }{
		{"options", "-c shardproxy.epoch=9", "R E:42501"},
		{"shardproxy.move", "9", "R E:42501"},
		{"ShardProxy.Epoch", "9", "R E:42501"},
		{"options", "-c session_replication_role=replica", "R E:0A000"},
	} {
		c, greeting := k.dial("app", test.name, test.value)
		if !strings.HasPrefix(greeting, test.want) {
			t.Errorf("login with %s = %s gave %s, want %s", test.name, test.value, greeting, test.want)
		}
		c.bye()
	}
	c := k.connect()
	for _, test := range []struct{ sql, want string }{
		{`SET "SHARDPROXY"."MOVE" = 'x'`, "E:42"},
		{`SET LOCAL ShardProxy.Epoch = 9`, "E:42"},
		{`SELECT set_config('SHARDPROXY.move', 'x', false)`, "E:42"},
		{`SET SESSION_REPLICATION_ROLE = Replica`, "E:0A000"},
		{`SELECT set_config('session_replication_role', 'replica', false)`, "E:0A000"},
	} {
		if got := c.query(test.sql); !strings.HasPrefix(got, test.want) {
			t.Errorf("%s: %s, want an answer that begins with %s", test.sql, got, test.want)
		}
	}
}

// TestHoldOfALargeBind: the Bind waits for the end of a hold, whether its shard key comes before the large value or behind it.
func TestHoldOfALargeBind(t *testing.T) {
	for keyAt, sql := range []string{"INSERT INTO t VALUES ($1, $2)", "INSERT INTO t VALUES ($2, $1)"} {
		t.Run(sql, func(t *testing.T) {
			k := newKit(t)
			k.held()
			c := k.connect()
			values := [2]string{itoa(k.keyOn(0, 0)), strings.Repeat("x", 2*session.StreamAbove)}
			c.send(join(run(sql, values[keyAt], values[1-keyAt]))...)
			waitFor(t, "it waits", func() bool { return k.srv.Stats.Held.Load() == 1 })
			k.flip()
			if got := c.answer("Z"); got != "1 2 C:INSERT 0 1 Z:I" {
				t.Errorf("held: %s, want 1 2 C:INSERT 0 1 Z:I", got)
			}
			if got := k.rowsOf("true"); got != [kitShards]int{0, 1, 0} {
				t.Errorf(`rowsOf("true") = %v, want %v`, got, [kitShards]int{0, 1, 0})
			}
		})
	}
}

// TestFencedScatterInPipeline: a read of all shards that finds one of them fenced waits for the map in a pipeline, too.
func TestFencedScatterInPipeline(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	next := k.apply(k.moveOf(0, 1))
	k.fence(0, next)
	c.want("SELECT 1 FROM r", "T C:SELECT 0 Z:I")
	key := itoa(k.keyOn(0, 0))
	c.send(&pgproto3.Query{String: "SELECT v FROM t WHERE user_id = " + key}) // asks, where the lease is not known
	waitFor(t, "the proxy has found out", func() bool { return len(k.srv.Ready()) == 1 })
	k.cancel(c)
	_ = c.answer("Z")
	c.send(join(run("SELECT v FROM t"))...)
	waitFor(t, "it waits", func() bool { return k.waits() == 1 })
	k.srv.Publish(next)
	if got := c.answer("Z"); got != "1 2 C:SELECT 0 Z:I" {
		t.Errorf("scatter: %s, want 1 2 C:SELECT 0 Z:I", got)
	}
}

// waits counts the sessions that wait for a map.
func (k *kit) waits() int { return k.srv.sessions.Count().Waiting }

// TestGatherMeetsFence: the shard of the final step has a later map. Before the scans, even a transaction waits for that map. After them, it does not matter.
func TestGatherMeetsFence(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("SELECT count(*) FROM t", "T D:0 C:SELECT 1 Z:I")
	count := &pgproto3.Query{String: "SELECT count(*) FROM t HAVING pg_backend_pid() > 0"} // its final step stays on the first shard

	blocker := k.directTo(shardDatabases()[2])
	blocker.want("BEGIN; LOCK t", "C:BEGIN C:LOCK TABLE Z:T")
	c.send(count)
	waitFor(t, "a scan waits", func() bool {
		return k.count(2, "SELECT 1 FROM pg_locks WHERE NOT granted AND relation = 't'::regclass") == 1
	})
	next := k.apply(k.moveOf(1, 0))
	k.widen(0, next)
	k.expire()
	blocker.want("COMMIT", "C:COMMIT Z:I")
	if got := c.answer("Z"); got != "T D:0 C:SELECT 1 Z:I" {
		t.Errorf("with a new fence during the scans: %s, want T D:0 C:SELECT 1 Z:I", got)
	}

	k.expire()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.send(count)
	waitFor(t, "it waits for the map", func() bool { return k.waits() == 1 })
	k.fence(1, next)
	k.widen(2, next)
	k.srv.Publish(next)
	if got := c.answer("Z"); got != "T D:0 C:SELECT 1 Z:T" {
		t.Errorf("with a new fence before the scans: %s, want T D:0 C:SELECT 1 Z:T", got)
	}
	c.want("COMMIT", "C:COMMIT Z:I")
}
