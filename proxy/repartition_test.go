package proxy

import (
	"strings"
	"testing"

	"shardproxy/proxy/cluster"
)

// TestFeed inserts rows that are read on other shards than they belong to.
func TestFeed(t *testing.T) {
	k := filled(t, 5)
	c := k.connect()
	c.want("INSERT INTO t SELECT user_id + 1000000, v || '!' FROM t", "C:INSERT 0 15 Z:I")
	c.want("SELECT count(*), count(DISTINCT v) FROM t", "T D:30,10 C:SELECT 1 Z:I")
	c.want("INSERT INTO t SELECT g + 5000000, 'g' FROM generate_series(1, 4) g ORDER BY g DESC RETURNING user_id, v",
		"T D:5000004,g D:5000003,g D:5000002,g D:5000001,g C:INSERT 0 4 Z:I")
	c.want("INSERT INTO t SELECT 5000001, 'again'", "E:23505 Z:I")
	c.want("INSERT INTO t SELECT 5000000 + g, 'again' FROM generate_series(1, 5) g RETURNING v", "E:23505 Z:I")
	c.want("INSERT INTO t SELECT 5000000 + g, 'again' FROM generate_series(1, 5) g ON CONFLICT (user_id) DO UPDATE SET v = EXCLUDED.v RETURNING v",
		"T D:again D:again D:again D:again D:again C:INSERT 0 5 Z:I")
	c.want("INSERT INTO r SELECT 10 + count(*)::int, max(v) FROM t GROUP BY v HAVING count(*) = 5", "C:INSERT 0 1 Z:I")
	c.want("SELECT * FROM r", "T D:15,again C:SELECT 1 Z:I")
	c.want("INSERT INTO t SELECT user_id, v FROM t WHERE v = 'none' RETURNING *", "T C:INSERT 0 0 Z:I")
	c.want("INSERT INTO t SELECT user_id + 1, 1 / (user_id - user_id) FROM t", "E:22012 Z:I")
	k.atRest()
}

// TestFeedTogether is one transaction: all rows are there, or none, also where another statement of it fails.
func TestFeedTogether(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) { c.FinishRows = 40 })
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO t SELECT user_id + 1000000, 'x' FROM t", "C:INSERT 0 15 Z:T")
	c.want("INSERT INTO t SELECT user_id + 1000001, 'y' FROM t WHERE v = 'x'", "C:INSERT 0 15 Z:T")
	c.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	c.want("INSERT INTO t SELECT user_id, v FROM t WHERE v = 'y'", "E:23505 Z:E")
	c.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	c.want("INSERT INTO t SELECT user_id + 5000000, v FROM t", "E:53200 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("SELECT count(*) FROM t", "T D:15 C:SELECT 1 Z:I")
	c.want("INSERT INTO t SELECT user_id + 1000000, 'x' FROM t; SELECT count(*) FROM t; SELECT 1/0", "C:INSERT 0 15 T D:30 C:SELECT 1 E:22012 Z:I")
	c.want("INSERT INTO t SELECT g, 'x' FROM generate_series(1, 41) g", "E:53200 Z:I")
	c.want("SELECT count(*) FROM t", "T D:15 C:SELECT 1 Z:I")
	k.atRest()
}

// TestFeedExtended binds, describes and runs again.
func TestFeedExtended(t *testing.T) {
	k := filled(t, 5)
	c := k.connect()
	c.wantPipe("1 t T Z:I", parse("f", "INSERT INTO t SELECT $1 + row_number() OVER (ORDER BY user_id), $2 FROM t WHERE v = $3 RETURNING v, user_id"),
		describeS("f"), syncM)
	c.wantPipe("2 T D:x,2000001 D:x,2000002 D:x,2000003 C:INSERT 0 3 Z:I", bind("", "f", "2000000", "x", "b"), describeP(""), executeM("", 0), syncM)
	c.wantPipe("2 C:INSERT 0 0 2 D:,3000001 D:,3000002 D:,3000003 C:INSERT 0 3 Z:I",
		bind("", "f", "2000000", "x", "nothing"), executeM("", 0), bind("", "f", "3000000", "", "x"), executeM("", 0), syncM)
	c.wantPipe("2 E:23505 Z:I", bind("", "f", "2000001", "x", "b"), executeM("", 0), syncM)
	c.wantPipe("1 2 C:INSERT 0 1 1 E:22012 Z:I", join(run("INSERT INTO t SELECT count(*), 'n' FROM t")[:3], run("SELECT 1 / $1", "0"))...)
	c.want("SELECT count(*) FROM t", "T D:21 C:SELECT 1 Z:I")
	c.want("PREPARE f2 AS INSERT INTO t SELECT count(*), 'n' FROM t", "C:PREPARE Z:I")
	c.want("EXECUTE f2", "C:INSERT 0 1 Z:I")
	k.atRest()
}

// TestFeedMoves reads the rows that count, and puts each where it counts.
func TestFeedMoves(t *testing.T) {
	k, keys, moves := twice(t)
	c := k.connect()
	moves()
	c.want("DELETE FROM t WHERE user_id = "+keys[1], "C:DELETE 1 Z:I")
	c.want("INSERT INTO t SELECT user_id + "+keys[1]+" - "+keys[2]+", v || '!' FROM t WHERE user_id = "+keys[2]+" RETURNING user_id",
		"T D:"+keys[1]+" C:INSERT 0 1 Z:I")
	k.rowsAre(1, "new!", "old")
	c.want("INSERT INTO r SELECT count(*), string_agg(v, ',' ORDER BY v) FROM t", "C:INSERT 0 1 Z:I")
	c.want("INSERT INTO r SELECT row_number() OVER (), v FROM t WHERE v = 'new'", "C:INSERT 0 2 Z:I")
	for i := range kitShards {
		if got := strings.Join(k.ask(i, "SELECT v FROM r ORDER BY id"), " "); got != "new new new,new,new!" {
			t.Errorf("shard %d has %s, want new new new,new,new!", i, got)
		}
	}
	k.atRest()
}

// TestFeedFailsEverywhere goes back to a savepoint when every shard has refused its rows.
func TestFeedFailsEverywhere(t *testing.T) {
	k := filled(t, 5)
	c := k.connect()
	c.want("PREPARE f AS INSERT INTO t SELECT user_id + $1, v FROM t", "C:PREPARE Z:I")
	c.want("PREPARE i AS INSERT INTO t VALUES ("+itoa(k.keyOn(0, 0))+", $1), ("+itoa(k.keyOn(1, 0))+", $1)", "C:PREPARE Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	for _, sql := range []string{"INSERT INTO t SELECT user_id, v FROM t", "EXECUTE f(0)", "EXECUTE i('x')"} {
		c.want(sql, "E:23505 Z:E")
		c.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
		c.want("SELECT count(*) FROM t", "T D:15 C:SELECT 1 Z:T")
	}
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
}
