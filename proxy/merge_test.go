package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// TestMerge has rows put in order as they come, in both protocols.
func TestMerge(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) { c.FinishRows = 3 }) // nothing is collected
	c := k.connect()
	all := strings.Repeat(" D:a", 3) + strings.Repeat(" D:b", 3) + strings.Repeat(" D:c", 3) + strings.Repeat(" D:d", 3) + strings.Repeat(" D:e", 3)
	const sorted = "SELECT v FROM t ORDER BY v"
	for range 2 {
		c.want(sorted, "T"+all+" C:SELECT 15 Z:I")
		c.wantPipe("1 2"+all+" C:SELECT 15 Z:I", join(run(sorted))...)
	}
	c.want("SELECT v FROM t ORDER BY v DESC, user_id LIMIT 4 OFFSET 2", "T D:e D:d D:d D:d C:SELECT 4 Z:I")
	c.want("SELECT DISTINCT v FROM t ORDER BY v OFFSET 3", "T D:d D:e C:SELECT 2 Z:I")
	c.want("SELECT DISTINCT v > 'b' AS late, v FROM t ORDER BY late DESC LIMIT 4", "T D:t,c D:t,d D:t,e D:f,a C:SELECT 4 Z:I")
	c.want("SELECT DISTINCT ON (v) v, 1 FROM t ORDER BY v DESC, user_id LIMIT 3", "T D:e,1 D:d,1 D:c,1 C:SELECT 3 Z:I")
	c.want("SELECT 1 FROM t LIMIT 7", "T"+strings.Repeat(" D:1", 7)+" C:SELECT 7 Z:I")
	c.want("SELECT user_id <> 0, string_agg(v, '') FROM t GROUP BY user_id HAVING min(v) > 'b' ORDER BY max(v) DESC, 1 LIMIT 4",
		"T D:t,e D:t,e D:t,e D:t,d C:SELECT 4 Z:I")
	c.want("SELECT v, count(*) FROM t GROUP BY v", "T E:53200 Z:I")
	c.want("SELECT v FROM t ORDER BY v LIMIT 0", "T C:SELECT 0 Z:I")
	c.want("SELECT v FROM t WHERE v > 'x' ORDER BY v", "T C:SELECT 0 Z:I")
	c.want("SELECT v FROM t ORDER BY v LIMIT -1", "T E:2201W Z:I")
	c.want("SELECT v FROM t ORDER BY v LIMIT 1 OFFSET -1", "T E:2201X Z:I")
	c.want("SELECT v FROM t ORDER BY v LIMIT 1 / 0", "E:22012 Z:I")
	c.want("SELECT v FROM t ORDER BY nothing", "E:42703 Z:I")
	c.want("SELECT 1; SELECT v FROM t ORDER BY v LIMIT 1; SELECT 2", "T D:1 C:SELECT 1 T D:a C:SELECT 1 T D:2 C:SELECT 1 Z:I")
	c.want("SELECT v FROM t ORDER BY v COLLATE \"und-x-icu\"", "T E:53200 Z:I") // PostgreSQL's own matter
	c.want("SELECT v FROM t ORDER BY v LIMIT 1", "T D:a C:SELECT 1 Z:I")
	k.atRest()
}

// TestUnionAllStreams has more rows than may be collected.
func TestUnionAllStreams(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) { c.FinishRows = 3 })
	c := k.connect()
	const union = "SELECT v FROM t WHERE v < 'c' UNION ALL SELECT upper(v) FROM t WHERE v = 'e'"
	if got := c.query(union); strings.Count(got, "D:") != 9 || !strings.HasSuffix(got, " C:SELECT 9 Z:I") {
		t.Errorf("got: %s", got)
	}
	const sorted = union + " ORDER BY v"
	for range 2 {
		c.want(sorted, "T"+strings.Repeat(" D:E", 3)+strings.Repeat(" D:a", 3)+strings.Repeat(" D:b", 3)+" C:SELECT 9 Z:I")
		c.wantPipe("1 2 D:E D:E s D:E D:a D:a D:a D:b D:b D:b C:SELECT 7 Z:I", parse("", sorted), bind("", ""), executeM("", 2), executeM("", 0), syncM)
	}
	c.want(sorted+" DESC LIMIT 2 OFFSET 2", "T D:b D:a C:SELECT 2 Z:I")
	got := c.roundTrip(parse("", union), bind("", ""), executeM("", 4), executeM("", 0), syncM) // taken in pieces
	if first, rest, _ := strings.Cut(got, " s "); strings.Count(first, "D:") != 4 || strings.Count(rest, "D:") != 5 {
		t.Errorf("got: %s", got)
	}
	c.want("SELECT count(*) FROM ("+union+") x", "T D:9 C:SELECT 1 Z:I")
	c.want("SELECT v FROM t UNION SELECT v FROM t", "T E:53200 Z:I")
	k.atRest()
}

// TestMergeFormats has results in text and binary, and NULL, as the client wants them.
func TestMergeFormats(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, 0))+", 'x'), ("+itoa(k.keyOn(1, 0))+", NULL), ("+itoa(k.keyOn(2, 0))+", '')", "C:INSERT 0 3 Z:I")
	const sql = "SELECT 1::int AS one, v, 2::int FROM t ORDER BY v DESC, $1::int"
	for _, f := range []struct {
		formats []int16
		want    string
	}{
		{nil, "1 2 D:1,,2 D:1,x,2 D:1,,2 C:SELECT 3 Z:I"},
		{[]int16{1}, "1 2 D:\x00\x00\x00\x01,,\x00\x00\x00\x02 D:\x00\x00\x00\x01,x,\x00\x00\x00\x02 D:\x00\x00\x00\x01,,\x00\x00\x00\x02 C:SELECT 3 Z:I"},
		{[]int16{0, 0, 1}, "1 2 D:1,,\x00\x00\x00\x02 D:1,x,\x00\x00\x00\x02 D:1,,\x00\x00\x00\x02 C:SELECT 3 Z:I"},
		{[]int16{0, 1}, "1 2 E:08P01 Z:I"},
	} {
		c.wantPipe(f.want, parse("", sql), &pgproto3.Bind{Parameters: [][]byte{[]byte("7")}, ResultFormatCodes: f.formats}, executeM("", 0), syncM)
	}
	k.atRest()
}

// TestMergePortals takes rows in pieces: from a portal that other statements come between, that is closed, that is lost with a savepoint.
func TestMergePortals(t *testing.T) {
	k := filled(t, 5)
	c := k.connect()
	const sorted = "SELECT v, user_id <> $1 FROM t ORDER BY v"
	c.wantPipe("1 Z:I", parse("s", sorted), syncM)
	c.wantPipe("2 D:a,t D:a,t s D:a,t D:b,t s Z:I", bind("p", "s", "0"), executeM("p", 2), executeM("p", 2), syncM)
	c.wantPipe("E:34000 Z:I", executeM("p", 2), syncM)
	const scattered = "SELECT 1 FROM t WHERE user_id <> $1" // each shard's rows
	c.wantPipe("1 2 D:1 D:1 s D:1 s"+strings.Repeat(" D:1", 12)+" C:SELECT 12 Z:I", parse("", scattered),
		bind("", "", "0"), executeM("", 2), executeM("", 1), executeM("", 0), syncM)
	c.wantPipe("1 2"+strings.Repeat(" D:1", 15)+" C:SELECT 15 C:SELECT 0 C:SELECT 0 Z:I", parse("", scattered),
		bind("", "", "0"), executeM("", 0), executeM("", 0), executeM("", 7), syncM)
	c.wantPipe("1 2 D:a D:b s Z:I", parse("", "UPDATE t SET v = v RETURNING v"), bind("", ""), executeM("", 2), syncM)
	c.wantPipe("2 D:a,t D:a,t s 2 D:a,t s D:a,t s D:a,t s Z:I", bind("p", "s", "0"), executeM("p", 2),
		bind("", "s", "0"), executeM("", 1), executeM("", 1), executeM("p", 1), syncM)
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("2 D:a,t D:a,t s Z:T", bind("p", "s", "0"), executeM("p", 2), syncM)
	c.want("SELECT count(*) FROM t", "T D:15 C:SELECT 1 Z:T")
	c.wantPipe("2 D:a,t s Z:T", bind("q", "s", "0"), executeM("q", 1), syncM)
	c.want("SELECT v FROM t ORDER BY v DESC LIMIT 1", "T D:e C:SELECT 1 Z:T")
	c.wantPipe("D:a,t D:b,t s Z:T", executeM("p", 2), syncM)
	c.want("SAVEPOINT a", "C:SAVEPOINT Z:T")
	c.wantPipe("2 D:a,t s Z:T", bind("late", "s", "0"), executeM("late", 1), syncM)
	c.want("ROLLBACK TO a", "C:ROLLBACK Z:T")
	c.wantPipe("D:b,t D:b,t D:c,t D:c,t D:c,t D:d,t D:d,t D:d,t D:e,t D:e,t D:e,t C:SELECT 11 C:SELECT 0 Z:T", executeM("p", 0), executeM("p", 0), syncM)
	c.wantPipe("3 D:a,t s 3 Z:T", &pgproto3.Close{ObjectType: 'P', Name: "p"}, executeM("q", 1), &pgproto3.Close{ObjectType: 'P', Name: "q"}, syncM)
	if n := k.count(0, "SELECT name FROM pg_cursors"); n != 0 {
		t.Errorf("%d portals are left", n)
	}
	c.wantPipe("E:34000 Z:E", executeM("late", 1), syncM)
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
}

// TestMergeErrors has one shard fail between its rows, within a transaction and outside, and a client that leaves.
func TestMergeErrors(t *testing.T) {
	k := newKit(t)
	const rows = 50_000
	for i := range kitShards {
		k.ask(i, asMover+fmt.Sprintf("INSERT INTO t SELECT n * 3 + %d, 'x' FROM generate_series(1, %d) n; SELECT 1", i, rows))
	}
	c := k.connect()
	const failing = "SELECT 1 / (user_id - 75003) FROM t ORDER BY user_id"
	fails := func(got, end string) {
		t.Helper()
		if n := strings.Count(got, "D:"); n == 0 || n > 75_003 || !strings.HasSuffix(got, end) {
			t.Errorf("%d rows, then %s, want up to 75003 rows, then %s", n, got[max(0, len(got)-30):], end)
		}
	}
	fails(c.query(failing), " E:22012 Z:I")
	fails(c.roundTrip(join(run(failing))...), " E:22012 Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO t VALUES (-1, 'new')", "C:INSERT 0 1 Z:T")
	c.want("SELECT v FROM t ORDER BY user_id LIMIT 1", "T D:new C:SELECT 1 Z:T")
	if got := c.query("SELECT 1 FROM t ORDER BY user_id LIMIT 2500"); strings.Count(got, "D:1") != 2500 || !strings.HasSuffix(got, " C:SELECT 2500 Z:T") {
		t.Errorf("LIMIT 2500 gave %d rows, then %s, want 2500 rows, then C:SELECT 2500 Z:T", strings.Count(got, "D:1"), got[max(0, len(got)-30):])
	}
	c.want("SELECT v FROM t ORDER BY user_id LIMIT 1", "T D:new C:SELECT 1 Z:T")
	fails(c.query(failing), " E:22012 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("SELECT v FROM t ORDER BY user_id LIMIT 1", "T D:x C:SELECT 1 Z:I")
	k.atRest()
	const large = "SELECT repeat(v, 1000) FROM t ORDER BY user_id"
	for _, messages := range [][]pgproto3.FrontendMessage{{&pgproto3.Query{String: large}}, join(run(large))} {
		c.send(messages...)
		if got := c.answer("D"); !strings.HasSuffix(got, " D:1000 bytes") {
			t.Fatalf(`answer("D") = %s, want an answer that ends in D:1000 bytes`, got)
		}
		k.mid[1].cut()
		fails(c.answer("Z"), " E:08006 Z:I")
	}
	c.want("SELECT v FROM t ORDER BY user_id LIMIT 1", "T D:x C:SELECT 1 Z:I")
	c.send(&pgproto3.Query{String: large})
	c.next()
	c.reset()
	k.atRest()
	waitFor(t, "the shards stop", func() bool { return k.running("repeat") == 0 })
}

// TestMergeAfterError: a portal whose rows an error has cost cannot go on behind a savepoint. It must not leave them out.
func TestMergeAfterError(t *testing.T) {
	k := filled(t, 5)
	c := k.connect()
	c.want("INSERT INTO t SELECT g + 1000000, 'z' FROM generate_series(1, 2000) g", "C:INSERT 0 2000 Z:I")
	c.wantPipe("1 Z:I", parse("s", "SELECT v, 1 / (user_id - $1) FROM t WHERE user_id > 1000000"), syncM)
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("2 D:z,0 s Z:T", bind("p", "s", "1001900"), executeM("p", 1), syncM)
	c.want("SAVEPOINT a", "C:SAVEPOINT Z:T")
	c.wantPipe("D:z,0 s Z:T", executeM("p", 1), syncM)
	if got := c.roundTrip(executeM("p", 0), syncM); !strings.HasSuffix(got, " E:22012 Z:E") {
		t.Errorf(`roundTrip(executeM("p", 0), syncM) = %s, want an answer that ends in E:22012 Z:E`, got)
	}
	c.want("ROLLBACK TO a", "C:ROLLBACK Z:T")
	c.wantPipe("E:55000 Z:E", executeM("p", 1), syncM)
	c.want("ROLLBACK TO a", "C:ROLLBACK Z:T")
	c.wantPipe("2 D:z,0 s Z:T", bind("", "s", "0"), executeM("", 1), syncM)
	c.want("SELECT count(*) FROM t", "T D:2015 C:SELECT 1 Z:T")
	c.wantPipe("E:34000 Z:E", executeM("", 1), syncM) // a simple Query has taken its place
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
}

// TestPortalsOverShardsAreCursors: SQL closes them, and a portal that has begun is described as before.
func TestPortalsOverShardsAreCursors(t *testing.T) {
	k := filled(t, 5)
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SAVEPOINT a", "C:SAVEPOINT Z:T")
	for _, sql := range []string{"CLOSE p", "CLOSE ALL"} {
		c.wantPipe("1 2 D:a s Z:T", parse("", "SELECT v FROM t ORDER BY v"), bind("p", ""), executeM("p", 1), syncM)
		c.want(sql, "C:CLOSE CURSOR"+strings.TrimSuffix(sql[5:], " p")+" Z:T")
		c.wantPipe("E:34000 Z:E", executeM("p", 1), syncM)
		c.want("ROLLBACK TO a", "C:ROLLBACK Z:T")
	}
	c.send(parse("", "SELECT length(v) + 1, count(*) FROM t GROUP BY 1"), bind("p", ""), executeM("p", 1), describeP("p"), syncM)
	for {
		m, err := c.f.Receive()
		if err != nil {
			t.Fatal(err)
		}
		if d, ok := m.(*pgproto3.RowDescription); ok && string(d.Fields[0].Name) != "?column?" {
			t.Errorf("the column is called %s", d.Fields[0].Name)
		}
		if _, ready := m.(*pgproto3.ReadyForQuery); ready {
			break
		}
	}
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
}
