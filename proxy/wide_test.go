package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// newWideKit is newWavesKit with so few backends that each transaction on two shards is wide. One runs at a time.
func newWideKit(t *testing.T, backends int) (*kit, *client) {
	t.Helper()
	k, c := newWavesKit(t, backends)
	k.relimit(func(l *cluster.Live) { l.Pools.Max, l.Wide.Transactions = backends, 1 })
	return k, c
}

func TestWideWithOneConnection(t *testing.T) {
	k, c := newWideKit(t, 1)
	for _, step := range [][2]string{
		{"CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint, slug varchar(9) UNIQUE)", "C:CREATE TABLE Z:I"},
		{"INSERT INTO posts (user_id, slug) SELECT n, n FROM generate_series(1, 12) n", "C:INSERT 0 12 Z:I"},
		{"BEGIN; ALTER TABLE posts ALTER slug TYPE varchar(20); ALTER TABLE t ADD UNIQUE (v); COMMIT", "C:COMMIT Z:I"},
		{"INSERT INTO r VALUES (2, 'b'), (3, random())", "C:INSERT 0 2 Z:I"},
		{"UPDATE t SET v = v || (SELECT min(id) FROM r) RETURNING v", "D:v02 D:v12 D:v22 C:UPDATE 3 Z:I"},
		{"ALTER TABLE t ADD CHECK (v <> 'v22')", "E:23514 Z:I"},
		{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; LOCK t IN ACCESS SHARE MODE; COPY t TO STDOUT; COMMIT", "C:COPY 3 C:COMMIT Z:I"},
		{"BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM t FOR UPDATE; DELETE FROM posts; COMMIT", "C:SELECT 3 C:DELETE 12 C:COMMIT Z:I"},
		{"PREPARE u AS UPDATE t SET v = v || $1; EXECUTE u('x')", "C:UPDATE 3 Z:I"},
		{"VACUUM t", "C:VACUUM Z:I"},
	} {
		wantEnd(t, c.query(step[0]), step[1])
	}
	wantEnd(t, c.roundTrip(join(run("UPDATE t SET v = v || $1", "y"))...), "C:UPDATE 3 Z:I")
	data := fmt.Appendf(nil, "%d\n%d\n%d\n", k.keyOn(2, 0), k.keyOn(0, 0), k.keyOn(1, 0))
	wantEnd(t, c.roundTrip(&pgproto3.Query{String: "COPY posts (user_id) FROM STDIN"}, &pgproto3.CopyData{Data: data}, &pgproto3.CopyDone{}), "C:COPY 3 Z:I")
	k.connectAs("pooled").want("SELECT count(*) FROM posts", "T D:3 C:SELECT 1 Z:I")
	if open := k.srv.Pools.Open(); open > 1 {
		t.Errorf("%d connections stay open, want at most 1", open)
	}
}

// TestWideReadTakesACut: a transaction on all shards commits while the reader waits on the middle one.
func TestWideReadTakesACut(t *testing.T) {
	k, c := newWavesKit(t, 1)
	c.does(`CREATE FUNCTION gate(v text) RETURNS bool LANGUAGE sql STABLE AS 'SELECT true'; UPDATE t SET v = 'old'`)
	k.ask(1, `CREATE OR REPLACE FUNCTION gate(v text) RETURNS bool LANGUAGE plpgsql STABLE
		AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN true; END'; SELECT 1`)
	gate := k.directTo(shardDatabases()[1])
	gate.does("SELECT pg_advisory_lock(1)")
	answer := k.connect().ask("SELECT v FROM t WHERE gate(v)")
	waitFor(t, "the reader waits", k.lockIsAwaited)
	c.does("UPDATE t SET v = 'new'")
	gate.bye()
	wantEnd(t, <-answer, "D:old D:old D:old C:SELECT 3 Z:I")
}

func (k *kit) lockIsAwaited() bool { return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted") > 0 }

func TestWideTransactionsQueue(t *testing.T) {
	k, c := newWideKit(t, 1)
	const count, counted = "SELECT count(*) FROM t", "T D:3 C:SELECT 1 Z:I"
	second, narrow := k.connect(), k.connect()
	c.does("BEGIN; UPDATE t SET v = 'x'")
	answer := second.ask(count)
	k.waitsBy(cluster.LimitWide, 1)
	narrow.want(fmt.Sprintf("SELECT v FROM t WHERE user_id = %d", k.keyOn(1, 0)), "T D:v1 C:SELECT 1 Z:I")
	k.cancel(second)
	wantEnd(t, <-answer, "E:57014 Z:I")

	answer = second.ask(count)
	k.waitsBy(cluster.LimitWide, 1)
	c.reset()
	wantEnd(t, <-answer, counted)

	k.relimit(func(l *cluster.Live) {
		l.Pools.Wait, l.Wide = time.Millisecond, cluster.WideLimits{Transactions: 9, PerServer: 1}
	})
	second.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
	snapshot := second.value("SELECT pg_export_snapshot()")
	narrow.want(count, "E:53300 Z:I")
	narrow.does("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '" + snapshot + "'")
	narrow.want(count, strings.Replace(counted, "Z:I", "Z:T", 1))
}

// TestWideQueueHasNoDeadlock: the session in the queue has the only backend, and a lock that the wide transaction needs.
func TestWideQueueHasNoDeadlock(t *testing.T) {
	k, c := newWideKit(t, 1)
	other := k.connect()
	other.does(fmt.Sprintf("BEGIN; UPDATE t SET v = 'first' WHERE user_id = %d", k.keyOn(2, 0)))
	answer := c.ask("UPDATE t SET v = v || '!' RETURNING v")
	waitFor(t, "the wide transaction waits", k.lockIsAwaited)
	other.want("SELECT count(*) FROM t; COMMIT", "T D:3 C:SELECT 1 C:COMMIT Z:I")
	wantEnd(t, <-answer, "D:first! C:UPDATE 3 Z:I")
}

// TestWideWhenStarved: all backends belong to transactions that each need one more.
func TestWideWhenStarved(t *testing.T) {
	const backends = 8
	k, _ := newWideKit(t, backends)
	var clients []*client
	for range backends {
		c := k.connect()
		c.does(fmt.Sprintf("BEGIN; SELECT FROM t WHERE user_id = %d", k.keyOn(0, 0)))
		clients = append(clients, c)
	}
	for _, c := range clients {
		c.want(fmt.Sprintf("SELECT v FROM t WHERE user_id = %d; COMMIT", k.keyOn(1, 0)), "T D:v1 C:SELECT 1 C:COMMIT Z:I")
	}
}
