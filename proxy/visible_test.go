package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// halfCommitted sends the COMMIT of c, and stops it before the part on shard late. finish lets the commit end.
func (k *kit) halfCommitted(c *client, late int) (finish func()) {
	k.t.Helper()
	rule := k.mid[late].on("COMMIT PREPARED", holdBack)
	c.send(&pgproto3.Query{String: "COMMIT"})
	<-rule.done
	return func() {
		k.t.Helper()
		close(rule.pass)
		if got := c.answer("Z"); got != "C:COMMIT Z:I" {
			k.t.Errorf("COMMIT = %s, want success", got)
		}
	}
}

// awaitAdvisoryWait returns when a backend waits for an advisory lock.
func (k *kit) awaitAdvisoryWait() {
	k.t.Helper()
	waitFor(k.t, "a backend waits for an advisory lock", func() bool {
		return k.count(0, "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted") > 0
	})
}

// TestNextHolderOfALockSeesTheTransaction has a transaction free a lock on one shard while its row on the last shard is only prepared. The next holder of the
// lock reads that row, in each way in which a client can ask.
func TestNextHolderOfALockSeesTheTransaction(t *testing.T) {
	k := newKit(t)
	first, second, counter := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	k.connect().want(fmt.Sprintf("INSERT INTO t VALUES (%s, ''), (%s, ''), (%s, '')", first, second, counter), "C:INSERT 0 3 Z:I")
	read := "SELECT v FROM t WHERE user_id = " + counter
	locks := map[string]string{
		"row":                    "SELECT FROM t WHERE user_id = " + first + " FOR UPDATE",
		"write":                  "UPDATE t SET v = v WHERE user_id = " + first,
		"row of a prepared part": "SELECT FROM t WHERE user_id = " + second + " FOR UPDATE",
		"advisory":               "SELECT pg_advisory_xact_lock(1)",
	}
	simple := func(list ...string) (all []pgproto3.FrontendMessage) {
		for _, sql := range list {
			all = append(all, &pgproto3.Query{String: sql})
		}
		return all
	}
	askers := map[string]func(lock string) []pgproto3.FrontendMessage{
		"statements": func(lock string) []pgproto3.FrontendMessage { return simple("BEGIN", lock, read, "COMMIT") },
		"joined first": func(lock string) []pgproto3.FrontendMessage {
			return simple("BEGIN", read, lock, read, "COMMIT")
		},
		"one query":  func(lock string) []pgproto3.FrontendMessage { return simple(lock + "; " + read) },
		"all shards": func(lock string) []pgproto3.FrontendMessage { return simple(lock + "; SELECT max(v) FROM t") },
		"execute":    func(lock string) []pgproto3.FrontendMessage { return simple("PREPARE p AS "+read, lock+"; EXECUTE p") },
		"pipeline": func(lock string) []pgproto3.FrontendMessage {
			return append(join(run(lock), run(read)), &pgproto3.Sync{})
		},
	}
	version := 0
	check := func(name, lock string, messages []pgproto3.FrontendMessage) {
		version++
		value := fmt.Sprintf("version-%03d", version)
		writer, reader := k.connect(), k.connect()
		writer.want("BEGIN", "C:BEGIN Z:T")
		writer.query(locks["write"] + "; " + lock + "; UPDATE t SET v = '" + value + "' WHERE user_id = " + counter)
		finish := k.halfCommitted(writer, 2)
		reader.send(append(messages, simple("SELECT 'end'")...)...)
		waitFor(t, name+": the reader waits for the prepared part, or for a cut", func() bool {
			return k.count(2, "SELECT pid FROM pg_stat_activity WHERE wait_event IN ('advisory', 'PgSleep')") > 0
		})
		finish()
		if got := reader.answer("D:end"); !strings.Contains(got, "D:"+value) || strings.Contains(got, "E:") {
			t.Errorf("%s: the next holder of the lock got %s, want %s", name, got, value)
		}
		reader.bye()
	}
	for lockName, lock := range locks {
		for askerName, ask := range askers {
			check(lockName+", "+askerName, lock, ask(lock))
		}
	}
	check("lock of the session", locks["advisory"], simple("SELECT pg_advisory_lock(1)", read))
	k.atRest()
}

// TestPreparedPartsHoldUpFewClients keeps a transaction of the first and the last shard half committed. Only a client
// with locks on the first shard waits for it.
func TestPreparedPartsHoldUpFewClients(t *testing.T) {
	k := newKit(t)
	insert := func(shard, n int) string { return "INSERT INTO t VALUES (" + itoa(k.keyOn(shard, n)) + ", '')" }
	read := "SELECT count(*) FROM t WHERE user_id = " + itoa(k.keyOn(2, 0))
	writer, c := k.connect(), k.connect()
	writer.query("BEGIN; " + insert(0, 0) + "; " + insert(2, 0))
	finish := k.halfCommitted(writer, 2)

	c.want("SELECT FROM t WHERE user_id = "+itoa(k.keyOn(1, 9))+"; "+read, "T C:SELECT 0 T D:0 C:SELECT 1 Z:I")
	c.want(insert(2, 1)+"; "+read, "C:INSERT 0 1 T D:0 C:SELECT 1 Z:I")
	c.want(insert(1, 1)+"; "+read, "C:INSERT 0 1 T D:0 C:SELECT 1 Z:I")

	c.want("BEGIN; "+insert(0, 1)+"; SAVEPOINT s", "C:BEGIN C:INSERT 0 1 C:SAVEPOINT Z:T")
	c.send(&pgproto3.Query{String: read})
	k.awaitAdvisoryWait()
	k.cancel(c)
	if got := c.answer("Z"); got != "E:57014 Z:E" {
		t.Errorf("after a cancel the wait ended with %s, want 57014", got)
	}
	c.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	c.send(&pgproto3.Query{String: read})
	k.awaitAdvisoryWait()
	finish()
	if got := c.answer("Z"); got != "T D:1 C:SELECT 1 Z:T" {
		t.Errorf("the second read got %s, want the row", got)
	}
	c.want("COMMIT", "C:COMMIT Z:I")
}

// TestWaitForPartsTakesNoEarlySnapshot holds that LOCK and SET TRANSACTION still come before the first snapshot.
func TestWaitForPartsTakesNoEarlySnapshot(t *testing.T) {
	c := newKit(t).connect()
	c.want("BEGIN; NOTIFY c; LOCK t; LOCK r; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; COMMIT",
		"C:BEGIN C:NOTIFY C:LOCK TABLE C:LOCK TABLE C:SET C:COMMIT Z:I")
}

// TestDeferredCheckWaitsBeforeAnyPartIsPrepared has a deferred foreign key wait for the lock of a client that goes on to the transaction's other shard.
func TestDeferredCheckWaitsBeforeAnyPartIsPrepared(t *testing.T) {
	k := newKit(t)
	here, there := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	writer, holder := k.connect(), k.connect()
	writer.want("CREATE TABLE child (user_id bigint REFERENCES t INITIALLY DEFERRED)", "C:CREATE TABLE Z:I")
	writer.want("INSERT INTO t VALUES ("+here+")", "C:INSERT 0 1 Z:I")
	holder.query("BEGIN; SELECT FROM t WHERE user_id = " + here + " FOR UPDATE")
	writer.query("BEGIN; INSERT INTO child VALUES (" + here + "); INSERT INTO t VALUES (" + there + ")")
	writer.send(&pgproto3.Query{String: "COMMIT"})
	waitFor(t, "the check waits", func() bool { return k.count(0, "SELECT pid FROM pg_locks WHERE NOT granted") > 0 })
	holder.want("SELECT FROM t WHERE user_id = "+there+"; COMMIT", "T C:SELECT 0 C:COMMIT Z:I")
	if got := writer.answer("Z"); got != "C:COMMIT Z:I" {
		t.Errorf("COMMIT = %s, want success", got)
	}
}

func TestNotificationComesAfterItsRows(t *testing.T) {
	k := newKit(t)
	listener := k.beside(func(*cluster.Config) {}).connect()
	listener.want("LISTEN news", "C:LISTEN Z:I")
	for i, notify := range []string{"NOTIFY news, 'row'", "SELECT pg_notify('news', 'row')"} {
		key := itoa(k.keyOn(2, i))
		writer := k.connect()
		writer.query("BEGIN; " + notify + "; INSERT INTO t VALUES (" + key + ", 'new')")
		finish := k.halfCommitted(writer, 2)
		k.awaitAdvisoryWait()
		finish()
		if got := listener.answer("A"); got != "A:row" {
			t.Errorf("%s: the listener got %s, want the notification", notify, got)
		}
		listener.want("SELECT v FROM t WHERE user_id = "+key, "T D:new C:SELECT 1 Z:I")
	}
	// A commit that fails leaves no lock on its backend.
	writer := k.connect()
	writer.query("BEGIN; NOTIFY news; INSERT INTO t VALUES (" + itoa(k.keyOn(2, 5)) + ")")
	k.mid[2].on("PREPARE TRANSACTION", cutBefore)
	if got := writer.query("COMMIT"); !strings.Contains(got, "E:") {
		t.Errorf("COMMIT without its shard = %s, want an error", got)
	}
	if n := k.count(0, "SELECT pid FROM pg_locks WHERE locktype = 'advisory'"); n != 0 {
		t.Errorf("%d advisory locks are left, want none", n)
	}
}
