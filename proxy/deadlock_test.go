package proxy

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/topology/gossip"
)

// TestDeadlocks makes circles of sessions over several shards. One of each gets 40P01, the others end.
func TestDeadlocks(t *testing.T) {
	var k, other *kit
	ties := func(of **kit) func(*cluster.Config) {
		return func(c *cluster.Config) {
			c.Peers.Ties = func(_ context.Context, asked []gossip.Process) []gossip.Tie { return (*of).srv.Ties(asked) }
		}
	}
	k = newKit(t, ties(&other))
	other = k.beside(func(c *cluster.Config) {
		ties(&k)(c)
		c.Peers.Tag = 1
	})
	var keys [kitShards]string
	for i := range keys {
		keys[i] = itoa(k.keyOn(i, 0))
	}
	change := func(shard int) pgproto3.FrontendMessage {
		return &pgproto3.Query{String: "UPDATE t SET v = v || 'x' WHERE user_id = " + keys[shard]}
	}
	for _, test := range []struct {
		name string
		by   []*kit
		path [][]int // the shards that each session locks rows on; the last one waits
	}{
		{"two", []*kit{k, k}, [][]int{{0, 1}, {1, 0}}},
		{"three", []*kit{k, k, k}, [][]int{{0, 1}, {1, 2}, {2, 0}}},
		{"two proxies", []*kit{k, other}, [][]int{{0, 2}, {2, 0}}},
		{"three by two proxies", []*kit{other, k, other}, [][]int{{0, 1}, {1, 2}, {2, 0}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			for _, key := range keys {
				k.connect().want("INSERT INTO t VALUES ("+key+", '') ON CONFLICT (user_id) DO UPDATE SET v = ''", "C:INSERT 0 1 Z:I")
			}
			var clients []*client
			for i, by := range test.by {
				c := by.connect()
				clients = append(clients, c)
				c.want("BEGIN", "C:BEGIN Z:T")
				c.send(change(test.path[i][0]))
				if got := c.answer("Z"); got != "C:UPDATE 1 Z:T" {
					t.Fatalf(`answer("Z") = %s, want C:UPDATE 1 Z:T`, got)
				}
			}
			for i, c := range clients {
				c.send(change(test.path[i][1]))
			}
			answers := make([]chan string, len(clients))
			for i, c := range clients {
				answers[i] = make(chan string, 1)
				go func() {
					got := c.answer("Z")
					end := "COMMIT"
					if strings.HasPrefix(got, "E:") {
						end = "ROLLBACK"
					}
					answers[i] <- got + " " + c.query(end)
				}()
			}
			refused := 0
			for _, a := range answers {
				switch got := <-a; got {
				case "E:40P01 Z:E C:ROLLBACK Z:I":
					refused++
				case "C:UPDATE 1 Z:T C:COMMIT Z:I":
				default:
					t.Errorf("%s", got)
				}
			}
			if refused != 1 {
				t.Errorf("%d sessions gave way, want 1", refused)
			}
			k.atRest()
		})
	}
}

// TestLongWaitsAreNoDeadlock leaves sessions alone that wait for one which does not wait.
func TestLongWaitsAreNoDeadlock(t *testing.T) {
	k := newKit(t)
	one, two := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	holder, waiter := k.connect(), k.connect()
	for _, key := range []string{one, two} {
		holder.want("INSERT INTO t VALUES ("+key+", '')", "C:INSERT 0 1 Z:I")
	}
	holder.want("BEGIN", "C:BEGIN Z:T")
	holder.want("UPDATE t SET v = 'a' WHERE user_id = "+one, "C:UPDATE 1 Z:T")
	waiter.want("BEGIN", "C:BEGIN Z:T")
	waiter.want("UPDATE t SET v = 'b' WHERE user_id = "+two, "C:UPDATE 1 Z:T")
	waiter.send(&pgproto3.Query{String: "UPDATE t SET v = 'b' WHERE user_id = " + one})
	holder.want("SELECT pg_sleep(2) FROM t WHERE user_id = "+one, "T D: C:SELECT 1 Z:T")
	holder.want("COMMIT", "C:COMMIT Z:I")
	if got := waiter.answer("Z"); got != "C:UPDATE 1 Z:T" {
		t.Errorf(`answer("Z") = %s, want C:UPDATE 1 Z:T`, got)
	}
	waiter.want("COMMIT", "C:COMMIT Z:I")
	k.atRest()
}

// TestDeadlockInAQueue: the session that gives way may wait for a backend, with locks on other shards.
func TestDeadlockInAQueue(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max = 2 })
	var keys [kitShards]string
	for i := range keys {
		keys[i] = itoa(k.keyOn(i, 0))
		k.connect().want("INSERT INTO t VALUES ("+keys[i]+", '')", "C:INSERT 0 1 Z:I")
	}
	for range 2 { // the third shard has no backend left
		c := k.connect()
		c.want("BEGIN", "C:BEGIN Z:T")
		c.want("SELECT v FROM t WHERE user_id = "+keys[2], "T D: C:SELECT 1 Z:T")
	}
	low, high := k.connect(), k.connect()
	for i, c := range []*client{low, high} {
		c.want("BEGIN", "C:BEGIN Z:T")
		c.want("UPDATE t SET v = 'x' WHERE user_id = "+keys[i], "C:UPDATE 1 Z:T")
	}
	low.send(&pgproto3.Query{String: "UPDATE t SET v = 'y' WHERE user_id = " + keys[1]})
	// COPY takes backends as its rows come. The first row is long enough to be stored, and so to wait, before the next.
	rows := keys[0] + "\t" + strings.Repeat("z", 100_000) + "\n" + keys[2] + "\tz\n"
	high.send(&pgproto3.Query{String: "COPY t FROM STDIN"}, &pgproto3.CopyData{Data: []byte(rows)}, &pgproto3.CopyDone{})
	if got := high.answer("Z"); got != "G E:40P01 Z:E" {
		t.Errorf("gave way: %s, want G E:40P01 Z:E", got)
	}
	high.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := low.answer("Z"); got != "C:UPDATE 1 Z:T" {
		t.Errorf("went on: %s, want C:UPDATE 1 Z:T", got)
	}
}

// TestDeadlockOnOneServerIsPostgreSQLs leaves a circle on one server alone, although its sessions work with several shards.
func TestDeadlockOnOneServerIsPostgreSQLs(t *testing.T) {
	k := newKit(t)
	change := func(shard, nth int) string {
		return "UPDATE t SET v = 'x' WHERE user_id = " + itoa(k.keyOn(shard, nth))
	}
	clients := []*client{k.connect(), k.connect()}
	for i, c := range clients {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, i))+", ''), ("+itoa(k.keyOn(1, i))+", '')", "C:INSERT 0 2 Z:I")
		c.want("BEGIN; SET LOCAL deadlock_timeout = '1h'; "+change(0, i)+"; "+change(1, i), "C:BEGIN C:SET C:UPDATE 1 C:UPDATE 1 Z:T")
	}
	clients[0].want("SET LOCAL lock_timeout = '3s'", "C:SET Z:T")
	for i, c := range clients {
		c.send(&pgproto3.Query{String: change(0, 1-i)})
	}
	for i, want := range []string{"E:55P03 Z:E", "C:UPDATE 1 Z:T"} {
		if got := clients[i].answer("Z"); got != want {
			t.Errorf("client %d: %s, want %s", i, got, want)
		}
		clients[i].want("ROLLBACK", "C:ROLLBACK Z:I")
	}
	k.atRest()
}

// TestSchemaReadGivesWay holds that no migration fails because a proxy reads the schema meanwhile.
func TestSchemaReadGivesWay(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("CREATE TABLE a (user_id bigint); CREATE VIEW v AS TABLE a; CREATE TABLE b (user_id bigint, n int GENERATED ALWAYS AS (1) STORED)",
		"C:CREATE TABLE C:CREATE VIEW C:CREATE TABLE Z:I")
	c.want("BEGIN; LOCK b", "C:BEGIN C:LOCK TABLE Z:T")
	read := make(chan error, 1)
	go func() { read <- k.srv.Schema.Reload(t.Context()) }()
	watcher := k.connect()
	for watcher.query("SELECT FROM pg_locks WHERE NOT granted AND relation = 'b'::regclass "+
		"AND database = (SELECT oid FROM pg_database WHERE datname = current_database())") == "T C:SELECT 0 Z:I" {
		watcher.query("SELECT pg_sleep(0.01)")
	}
	watcher.query("SELECT pg_sleep(1.1)") // PostgreSQL looks once for the deadlock of a wait: the client's would be the one to find it
	c.want("LOCK a; COMMIT", "C:LOCK TABLE C:COMMIT Z:I")
	if err := <-read; err != nil {
		t.Errorf("Reload() = %v, want no error", err)
	}
}

// TestReadGivesWayToMigration: a read queues behind ALTER TABLE on the first shard, and has locked the table on the others. One server would show no deadlock.
func TestReadGivesWayToMigration(t *testing.T) {
	k := newKit(t)
	blocker, reader, migration := k.connect(), k.connect(), k.connect()
	waiting := func(n int) func() bool {
		return func() bool {
			return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted AND relation = 't'::regclass") >= n
		}
	}
	for i, read := range [][]pgproto3.FrontendMessage{{&pgproto3.Query{String: "SELECT v FROM t"}}, join(run("SELECT max(v) FROM t HAVING false"))} {
		blocker.does(fmt.Sprintf("BEGIN; SELECT FROM t WHERE user_id = %d", k.keyOn(0, 0)))
		altered := migration.ask(fmt.Sprintf("ALTER TABLE t ADD c%d int", i))
		waitFor(t, "the migration waits", waiting(1))
		reader.send(read...)
		waitFor(t, "the read waits", waiting(2))
		blocker.does("COMMIT")
		wantEnd(t, <-altered, "C:ALTER TABLE Z:I")
		wantEnd(t, reader.answer("Z"), "C:SELECT 0 Z:I")
	}
}
