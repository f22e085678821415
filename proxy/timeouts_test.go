package proxy

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// TestTimeouts ends statements and clients that take too long, and nobody else.
func TestTimeouts(t *testing.T) {
	const short = 200 * time.Millisecond
	k := newKit(t, func(c *cluster.Config) { c.Users["app"].Timeouts.IdleTransaction = time.Hour })
	// only while it is to be exceeded: a busy machine exceeds it too
	limit := func(all cluster.Timeouts) { k.relimit(func(l *cluster.Live) { l.Timeouts = all }) }
	c := k.connect()
	sleeps := func(want string, messages ...pgproto3.FrontendMessage) {
		t.Helper()
		c.send(messages...)
		waitFor(t, "it sleeps", func() bool { return k.count(0, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == 1 })
		limit(cluster.Timeouts{Query: short})
		if got := c.answer("Z"); got != want {
			t.Errorf("a statement that takes too long: %s, want %s", got, want)
		}
		limit(cluster.Timeouts{})
	}
	sleeps("T E:57014 Z:I", simpleQuery(on1+"SELECT pg_sleep(100)"))
	c.want("BEGIN", "C:BEGIN Z:T")
	sleeps("1 2 E:57014 Z:E", join(run("SELECT pg_sleep(100)"))...)
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SELECT 1", "T D:1 C:SELECT 1 Z:T")

	two := k.connectAs("two")
	two.want("BEGIN", "C:BEGIN Z:T")
	two.want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, 0))+", 'x')", "C:INSERT 0 1 Z:T")
	piped := k.connectAs("two") // a pipeline is a transaction up to its Sync
	piped.send(append(run("SELECT 1"), flushM)...)
	if got := piped.answer("C"); got != "1 2 D:1 C:SELECT 1" {
		t.Errorf("a pipeline: %s, want 1 2 D:1 C:SELECT 1", got)
	}
	limit(cluster.Timeouts{IdleTransaction: short})
	if got := two.answer("EOF"); got != "E:25P03 EOF" {
		t.Errorf("idle in a transaction: %s, want E:25P03 EOF", got)
	}
	if got := piped.answer("EOF"); got != "E:25P03 EOF" {
		t.Errorf("idle in a pipeline: %s, want E:25P03 EOF", got)
	}
	idler, listener := k.connectAs("plain"), k.connectAs("plain")
	listener.want("LISTEN news", "C:LISTEN Z:I")
	k.relimitUser("plain", func(u *cluster.User) { u.Timeouts.IdleClient = short })
	if got := idler.answer("EOF"); got != "E:57P05 EOF" {
		t.Errorf("idle: %s, want E:57P05 EOF", got)
	}
	if got := listener.answer("EOF"); got != "E:57P05 EOF" {
		t.Errorf("idle while it listens: %s, want E:57P05 EOF", got)
	}
	c.want("COMMIT", "C:COMMIT Z:I")
	if n := k.rowsOf("true"); n != [kitShards]int{} {
		t.Errorf("rows of a transaction that was cut off: %v, want %v", n, [kitShards]int{})
	}

	if err := k.srv.Pause(context.Background(), ""); err != nil {
		t.Fatal(err)
	}
	answer := c.ask("SELECT 1")
	k.waitsBy(cluster.LimitAcquire, 1)
	limit(cluster.Timeouts{Query: short})
	time.Sleep(2 * short) // it would have been cancelled
	limit(cluster.Timeouts{})
	if err := k.srv.Resume(""); err != nil {
		t.Fatal(err)
	}
	if got := <-answer; got != "T D:1 C:SELECT 1 Z:I" {
		t.Errorf("behind a pause: %s, want T D:1 C:SELECT 1 Z:I", got)
	}
	k.atRest()
}

// bulk is more than the kernel holds for a client that does not read.
const bulk = on1 + "SELECT repeat('x', 1000) FROM generate_series(1, 30000)"

// TestSlowClient keeps the result of a client that does not read, so that the only backend is free for others.
func TestSlowClient(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) {
		c.Pools.Max, c.SlowClientBytes, c.SlowClientsBytes = 1, 64<<20, 64<<20
	})
	slow, other := k.connect(), k.connect()
	slow.send(&pgproto3.Query{String: bulk}, &pgproto3.Query{String: "SELECT 2"})
	waitFor(t, "the result is kept", func() bool { return k.srv.backlogs.Held() > 0 })
	other.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	k.atRest()
	got := slow.answer("Z")
	if n := strings.Count(got, "D:1000 bytes"); n != 30000 || !strings.HasSuffix(got, "C:SELECT 30000 Z:I") {
		t.Errorf("%d rows, then %s", n, got[max(0, len(got)-50):])
	}
	if got := slow.answer("Z"); got != "T D:2 C:SELECT 1 Z:I" {
		t.Errorf("the statement behind it: %s, want T D:2 C:SELECT 1 Z:I", got)
	}
	if held := k.srv.backlogs.Held(); held != 0 {
		t.Errorf("%d bytes are held", held)
	}
}

// TestClientTakesNothing cuts off a client that holds up a backend, because there is no more room or it is in a transaction.
func TestClientTakesNothing(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) {
		c.Pools.Max, c.SlowClientBytes, c.SlowClientsBytes, c.TakingTimeout = 1, 1<<20, 64<<20, 300*time.Millisecond
	})
	other := k.connect()
	for i, begin := range []string{"", "BEGIN"} {
		slow := k.connect()
		if begin != "" {
			slow.want(begin, "C:BEGIN Z:T")
			k.relimit(func(l *cluster.Live) { l.SlowClientBytes = 64 << 20 })
		}
		slow.send(&pgproto3.Query{String: bulk})
		waitFor(t, "the result is kept, or was", func() bool { return k.srv.backlogs.Held() > 0 || k.srv.Stats.Limits()[cluster.LimitTaking] > int64(i) })
		other.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
		if got := slow.answer("EOF"); !strings.HasSuffix(got, " EOF") {
			t.Errorf("it is not cut off: %s", got[max(0, len(got)-50):])
		}
	}
	k.atRest()
	if held := k.srv.backlogs.Held(); held != 0 {
		t.Errorf("%d bytes are held", held)
	}
}
