package proxy

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
)

// outlasting lets a kit's clients wait for shards.
func outlasting(most time.Duration, waiting int) func(*cluster.Config) {
	return func(c *cluster.Config) { c.Pools.Failover, c.Pools.Awaiting = most, waiting }
}

// away takes a shard away, and waits until the proxy knows.
func (k *kit) away(shard int) {
	k.t.Helper()
	k.mid[shard].refuseAll(true)
	k.mid[shard].cut()
}

// TestClientsOutlastAShard: whatever a client begins while a shard is away waits, and is done when it is back.
func TestClientsOutlastAShard(t *testing.T) {
	k := newKit(t, outlasting(time.Minute, 100))
	a, b := k.keyOn(0, 0), k.keyOn(1, 0)
	sa, sb := itoa(a), itoa(b)
	query := func(sql string) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}
	}
	inTransaction := k.connect()
	inTransaction.want("BEGIN", "C:BEGIN Z:T")
	inTransaction.want("INSERT INTO t VALUES ("+sb+", 'b')", "C:INSERT 0 1 Z:T")
	type work struct {
		c    *client
		send []pgproto3.FrontendMessage
		want string
	}
	list := []work{
		{inTransaction, query("INSERT INTO t VALUES (" + sa + ", 'a')"), "C:INSERT 0 1 Z:T"},
		{k.connect(), query("SELECT 1 FROM r WHERE id = " + sa), "T C:SELECT 0 Z:I"},
		{k.connect(), query("SELECT v FROM t WHERE user_id = -" + sa), ""},
		{k.connect(), join(run("SELECT v FROM t WHERE user_id = $1", k.keyOn(0, 5))), "1 2 C:SELECT 0 Z:I"},
		{k.connect(), join(run("INSERT INTO t VALUES ($1, $2)", k.keyOn(0, 6), "x")), "1 2 C:INSERT 0 1 Z:I"},
		{k.connect(), query("SELECT count(*) > 5 FROM t"), "T D:f C:SELECT 1 Z:I"},
		{k.connect(), query("INSERT INTO t VALUES (" + itoa(k.keyOn(0, 7)) + ", 'x'), (" + itoa(k.keyOn(1, 7)) + ", 'x')"), "C:INSERT 0 2 Z:I"},
		{k.connect(), query("INSERT INTO r VALUES (1, 'x')"), "C:INSERT 0 1 Z:I"},
	}
	k.away(0)
	for _, w := range list {
		w.c.send(w.send...)
	}
	waitFor(t, "all wait", func() bool { return k.waiting() >= len(list)-2 })
	other := k.connect()
	begun := time.Now()
	other.want("SELECT v FROM t WHERE user_id = "+sb, "T C:SELECT 0 Z:I")
	if took := time.Since(begun); took > patience/2 {
		t.Errorf("a client of another shard waits %v", took)
	}
	k.mid[0].refuseAll(false)
	for i, w := range list {
		got := w.c.answer("Z")
		if w.want != "" && got != w.want {
			t.Errorf("%d: got %s, want %s", i, got, w.want)
		}
	}
	inTransaction.want("COMMIT", "C:COMMIT Z:I")
	k.atRest()
}

// TestWaitHoldsNobodyUp: who waits for a shard does not keep locks and connections of others for long.
func TestWaitHoldsNobodyUp(t *testing.T) {
	k := newKit(t, outlasting(2*time.Second, 100)) // which ends the wait of the first; the other then begins another one
	held := itoa(k.keyOn(0, 0))
	locker, reader := k.connect(), k.connect()
	locker.want("BEGIN", "C:BEGIN Z:T")
	locker.want("INSERT INTO t VALUES ("+held+", 'x')", "C:INSERT 0 1 Z:T")
	k.away(2)
	locker.send(&pgproto3.Query{String: "INSERT INTO t VALUES (" + itoa(k.keyOn(2, 0)) + ", 'x')"})
	reader.send(&pgproto3.Query{String: "SELECT count(*) FROM t"})
	if got := locker.answer("Z"); got != "E:40001 Z:E" {
		t.Errorf("a transaction with locks: %s, want E:40001 Z:E", got)
	}
	k.relimit(func(l *cluster.Live) { l.Pools.Failover = time.Minute })
	locker.want("ROLLBACK", "C:ROLLBACK Z:I")
	waitFor(t, "the other waits and holds nothing", func() bool {
		used := 0
		for _, p := range k.srv.PoolStats() {
			used += p.Used
		}
		return used == 0 && k.waiting() == 1
	})
	k.mid[2].refuseAll(false)
	if got := reader.answer("Z"); got != "T D:0 C:SELECT 1 Z:I" {
		t.Errorf("a read of all shards: %s, want T D:0 C:SELECT 1 Z:I", got)
	}
	k.atRest()
}

// TestWaitForAShardEnds by all that can end it.
func TestWaitForAShardEnds(t *testing.T) {
	k := newKit(t, outlasting(time.Minute, 5))
	sql := "INSERT INTO t VALUES (" + itoa(k.keyOn(0, 0)) + ", 'x')"
	k.away(0)
	for name, end := range map[string]func(*client) string{
		"time": func(c *client) string {
			k.relimit(func(l *cluster.Live) { l.Pools.Failover = time.Millisecond })
			defer k.relimit(func(l *cluster.Live) { l.Pools.Failover = time.Minute })
			return c.answer("Z")
		},
		"cancel": func(c *client) string { k.cancel(c); return c.answer("Z") },
		"kill": func(c *client) string {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			k.srv.KillClient(ctx, c.pid)
			return c.answer("EOF")
		},
		"client": func(c *client) string { c.reset(); return "" },
	} {
		c := k.connect()
		c.send(&pgproto3.Query{String: sql})
		waitFor(t, "it waits", func() bool { return k.waiting() == 1 })
		got := end(c)
		want := map[string]string{"time": "E:57P03 Z:I", "cancel": "E:57014 Z:I", "kill": "E:57P01 EOF"}[name]
		if got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
		waitFor(t, "nobody waits", func() bool { return k.waiting() == 0 })
	}
	// Half of the places are for one shard.
	var crowd []*client
	for range 3 {
		c := k.connect()
		c.send(&pgproto3.Query{String: sql})
		crowd = append(crowd, c)
	}
	waitFor(t, "they wait", func() bool { return k.waiting() == 3 })
	k.connect().want(sql, "E:53300 Z:I")
	// A pause is no failure: who waits goes on waiting.
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := k.srv.Pause(ctx, "s1"); err != nil {
		t.Fatal(err)
	}
	k.mid[0].refuseAll(false)
	if err := k.srv.Resume("s1"); err != nil && !errors.Is(err, backend.ErrNotPaused) {
		t.Fatal(err)
	}
	for _, c := range crowd {
		if got := c.answer("Z"); !strings.HasPrefix(got, "C:INSERT") && !strings.HasPrefix(got, "E:23505") {
			t.Errorf("behind a pause: %s", got)
		}
	}
	if got := k.rowsOf("true"); got != [3]int{1, 0, 0} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{1, 0, 0})
	}
	k.atRest()
}

// TestDrainDuringAFailover: who waits for a primary goes on waiting while the proxy drains, and ends what it has begun.
func TestDrainDuringAFailover(t *testing.T) {
	k := newKit(t, outlasting(time.Minute, 100))
	c := k.connect()
	k.away(0)
	answer := c.ask("INSERT INTO t VALUES (" + itoa(k.keyOn(0, 0)) + ", 'x')")
	waitFor(t, "it waits", func() bool { return k.waiting() == 1 })
	ended := make(chan error, 1)
	go func() { ended <- k.srv.Shutdown(t.Context()) }()
	waitFor(t, "the proxy drains", k.srv.draining.Load)
	time.Sleep(100 * time.Millisecond) // it would have been told
	k.mid[0].refuseAll(false)
	if got := <-answer; got != "C:INSERT 0 1 Z:I" {
		t.Errorf("answer = %s, want C:INSERT 0 1 Z:I", got)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
