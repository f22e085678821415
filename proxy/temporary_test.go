package proxy

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// leftOver tells how many relations the shards still have in schemas of temporary objects.
func (k *kit) leftOver() (n int) {
	for shard := range kitShards {
		n += k.count(shard,
			"SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname ~ '^pg_temp' AND relkind IN ('r', 'S', 'v')")
	}
	return n
}

// TestTemporaryTableIsOfOneSession holds that no other session sees a temporary table, although sessions share backends, and that a backend is kept only
// for as long as there is one.
func TestTemporaryTableIsOfOneSession(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max = 2 })
	c, d := k.connect(), k.connect()
	c.want("CREATE TEMP TABLE mine (a int)", "C:CREATE TABLE Z:I")
	c.want("INSERT INTO mine VALUES (1)", "C:INSERT 0 1 Z:I")
	for range 5 {
		d.want("SELECT * FROM mine", "E:42P01 Z:I")
		d.want("CREATE TEMP TABLE mine (b text)", "C:CREATE TABLE Z:I")
		d.want("SELECT * FROM mine", "T C:SELECT 0 Z:I")
		d.want("DROP TABLE mine", "C:DROP TABLE Z:I")
	}
	c.want("SELECT * FROM mine", "T D:1 C:SELECT 1 Z:I")
	waitFor(t, "the console says what the session keeps", func() bool {
		return slices.ContainsFunc(k.srv.Clients(), func(c ClientInfo) bool { return c.Keeps == "temporary tables" })
	})
	c.want("DROP TABLE mine", "C:DROP TABLE Z:I")
	k.atRest()

	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("CREATE TEMP TABLE mine (a int) ON COMMIT DROP", "C:CREATE TABLE Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	k.atRest()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("CREATE TEMP TABLE mine (a int)", "C:CREATE TABLE Z:T")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
	c.want("CREATE TEMP TABLE mine (a int)", "C:CREATE TABLE Z:I")
	c.want("DISCARD TEMP", "C:DISCARD TEMP Z:I")
	k.atRest()
	c.want("CREATE TEMP TABLE mine (a int)", "C:CREATE TABLE Z:I")
	c.bye()
	k.atRest()
	if n := k.leftOver(); n != 0 {
		t.Errorf("%d temporary relations are left", n)
	}
}

// TestTemporaryTableInPipeline holds that an error later in the pipeline takes a temporary table back.
func TestTemporaryTableInPipeline(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	create := []pgproto3.FrontendMessage{parse("", "CREATE TEMP TABLE p (a int)"), &pgproto3.Bind{}, &pgproto3.Execute{}}
	insert := []pgproto3.FrontendMessage{parse("", "INSERT INTO p VALUES (1)"), &pgproto3.Bind{}, &pgproto3.Execute{}}
	fails := []pgproto3.FrontendMessage{parse("", "SELECT 1/0"), &pgproto3.Bind{}, &pgproto3.Execute{}}
	if got := c.roundTrip(join(create, insert, fails)...); !strings.HasSuffix(got, "E:22012 Z:I") {
		t.Errorf("a pipeline with an error: %s", got)
	}
	c.want("SELECT * FROM p", "E:42P01 Z:I")
	k.atRest()
	c.wantPipe("1 2 C:CREATE TABLE 1 2 C:INSERT 0 1 Z:I", join(create, insert)...)
	c.want("SELECT * FROM p", "T D:1 C:SELECT 1 Z:I")
	c.want("DROP TABLE p", "C:DROP TABLE Z:I")
	k.atRest()
}

// TestTemporaryTableIsLost holds that a session ends with the backend that had its temporary tables, as with a server
// that restarts. A transaction that has made them itself can be run again.
func TestTemporaryTableIsLost(t *testing.T) {
	k := newKit(t)
	cut := func() {
		for _, m := range k.mid {
			m.cut()
		}
	}
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("CREATE TEMP TABLE mine (a int)", "C:CREATE TABLE Z:T")
	cut()
	c.want("INSERT INTO mine VALUES (1)", "E:40001 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("SELECT * FROM mine", "E:42P01 Z:I")
	c.want("CREATE TEMP TABLE mine (a int)", "C:CREATE TABLE Z:I")
	cut()
	if got := c.query("SELECT * FROM mine"); !strings.Contains(got, "57P01") || !strings.HasSuffix(got, "EOF") {
		t.Errorf("the session goes on without its temporary table: %s", got)
	}
	k.atRest()
}

// TestTemporaryTableAndManyShards commits on several shards at once, after temporary tables were used, which PostgreSQL refuses to prepare.
func TestTemporaryTableAndManyShards(t *testing.T) {
	k := newKit(t)
	a, b := itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	for shard := range kitShards { // wherever the temporary table is
		c := k.connect()
		c.want("BEGIN", "C:BEGIN Z:T")
		c.want("SELECT v FROM t WHERE user_id = "+itoa(k.keyOn(shard, 0)), "T C:SELECT 0 Z:T")
		c.want("CREATE TEMP TABLE s (id bigint, v text) ON COMMIT DROP", "C:CREATE TABLE Z:T")
		c.want("INSERT INTO s VALUES ("+a+", 'a'), ("+b+", 'b')", "C:INSERT 0 2 Z:T")
		c.want("INSERT INTO t SELECT * FROM s", "C:INSERT 0 2 Z:T")
		c.want("INSERT INTO r VALUES (1, 'r')", "C:INSERT 0 1 Z:T")
		c.want("SELECT s.v FROM s JOIN t ON t.user_id = s.id JOIN r ON true ORDER BY 1", "T D:a D:b C:SELECT 2 Z:T")
		c.want("COMMIT", "C:COMMIT Z:I")
		if got := k.rowsOf("true"); got != [3]int{0, 1, 1} {
			t.Errorf("rowsOf = %v, want a row on the second and third shard", got)
		}
		c.want("DELETE FROM t", "C:DELETE 2 Z:I")
		c.want("DELETE FROM r", "C:DELETE 1 Z:I")
		c.bye()
	}
	k.atRest()
}

// TestTemporaryTableElsewhere names the way out where a statement would run on another shard than the one that has the temporary tables.
func TestTemporaryTableElsewhere(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want(on2+"CREATE TEMP TABLE s (id bigint)", "C:CREATE TABLE Z:I")
	c.want("INSERT INTO s VALUES (1)", "C:INSERT 0 1 Z:I")
	c.want(on2+"SELECT * FROM s", "T D:1 C:SELECT 1 Z:I")
	c.want(on3+"SELECT * FROM s", "E:0A000 Z:I")
	c.want("SET shardproxy.shard = 's3'", "C:SET Z:I")
	c.want("SELECT * FROM s", "E:0A000 Z:I")
	c.want("RESET shardproxy.shard", "C:RESET Z:I")
	c.want("SELECT pg_notify('x', id::text) FROM s", "E:0A000 Z:I")
	c.want("SELECT * FROM s", "T D:1 C:SELECT 1 Z:I")
	c.bye()
	k.atRest()
}

// TestTemporaryTablePrepared runs the same statement in two sessions that share a backend: it means a temporary table in one of them.
func TestTemporaryTablePrepared(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max = 1 })
	c, d := k.connect(), k.connect()
	c.want("INSERT INTO r VALUES (1, 'shards')", "C:INSERT 0 1 Z:I")
	read := func(name string) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{&pgproto3.Bind{PreparedStatement: name}, &pgproto3.Execute{}, syncM}
	}
	for _, s := range []*client{c, d} {
		s.wantPipe("1 Z:I", parse("q", "SELECT v FROM r"), syncM)
		s.wantPipe("2 D:shards C:SELECT 1 Z:I", read("q")...)
	}
	c.want("CREATE TEMP TABLE r (v text)", "C:CREATE TABLE Z:I")
	c.want("INSERT INTO r VALUES ('mine')", "C:INSERT 0 1 Z:I")
	c.wantPipe("2 D:mine C:SELECT 1 Z:I", read("q")...)
	c.want("DROP TABLE r", "C:DROP TABLE Z:I")
	d.wantPipe("2 D:shards C:SELECT 1 Z:I", read("q")...)
	c.wantPipe("2 D:shards C:SELECT 1 Z:I", read("q")...)
	k.atRest()
}

// TestTemporaryTableAndNotification commits both on several shards, although PostgreSQL can prepare neither.
func TestTemporaryTableAndNotification(t *testing.T) {
	k := newKit(t)
	listener := k.connect()
	listener.does("LISTEN progress")
	listener.does("INSERT INTO t SELECT generate_series(1, 12), ''")
	const create, update = "CREATE TEMP TABLE todo AS SELECT user_id FROM t", "UPDATE t SET v = v || 'x' FROM todo WHERE todo.user_id = t.user_id"
	for shard := range kitShards {
		read := "SELECT FROM t WHERE user_id = " + itoa(k.keyOn(shard, 0))
		for i, statements := range [][]string{
			{"BEGIN", read, create, update, "NOTIFY progress", "COMMIT"},
			{"BEGIN", read, "NOTIFY progress", create, update, "COMMIT"},
			{create, "BEGIN", read, update, "SELECT pg_notify('progress', '') FROM todo", "COMMIT"},
		} {
			c := k.connect()
			for _, sql := range statements {
				if got := c.roundTrip(askings[(shard+i)%2].messages(sql)...); strings.Contains(got, "E:") {
					t.Fatalf("%s in %q = %s (%s), want success", sql, statements, got, c.detail)
				}
			}
			if got := listener.next(); !strings.HasPrefix(got, "A") {
				t.Errorf("after %q the listener gets %s, want a notification", statements, got)
			}
			c.bye()
		}
	}
	listener.want("SELECT DISTINCT length(v) FROM t", "T D:9 C:SELECT 1 Z:I")
}
