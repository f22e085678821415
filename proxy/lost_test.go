package proxy

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// alone runs the test in a process of its own, because what it tests has ended the whole process.
func alone(t *testing.T) (parent bool) {
	const mark = "SHARDPROXY_TEST_ALONE"
	if os.Getenv(mark) != "" {
		return false
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.count=1")
	cmd.Env = append(os.Environ(), mark+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		if i := strings.Index(string(out), "panic:"); i >= 0 {
			out = out[i:]
		}
		t.Errorf("%v\n%s", err, out[:min(len(out), 1500)])
	}
	return true
}

// TestPooledSessionLeavesAfterItsShardDied: a session whose pinned backend is lost ends, and the process goes on.
func TestPooledSessionLeavesAfterItsShardDied(t *testing.T) {
	if alone(t) {
		return
	}
	k := newKit(t)
	c := k.connectAs("pooled")
	c.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
	for _, m := range k.mid {
		m.cut()
	}
	c.bye()
	k.atRest()
	k.connect().want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
}

// TestLoginWithOptionsAfterShardsRestarted: the process survives a login whose new options are checked on a backend that is dead.
func TestLoginWithOptionsAfterShardsRestarted(t *testing.T) {
	if alone(t) {
		return
	}
	k := newKit(t)
	for _, on := range []string{on1, on2, on3} { // a backend in each pool, so that the next login finds a dead one
		k.connect().want(on+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	}
	k.atRest()
	for _, m := range k.mid {
		m.cut()
	}
	for _, zone := range []string{"Asia/Tokyo", "Asia/Dubai", "Asia/Seoul"} {
		_, greeting := k.dial("app", "timezone", zone)
		t.Log(greeting)
	}
	waitFor(t, "the shards are back", func() bool {
		c, greeting := k.dial("app", "timezone", "Asia/Tokyo")
		return greeting == "R Z:I" && c.query("SHOW timezone") == "T D:Asia/Tokyo C:SHOW Z:I"
	})
}

// TestLostShardIsNamed: the error names the shard that was lost.
func TestLostShardIsNamed(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run(insertT, k.keyOn(2, 0), "x"))...)
	k.mid[2].cut()
	c.send(&pgproto3.Query{String: "SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(2, 0))})
	for {
		m, err := c.f.Receive()
		if err != nil {
			t.Fatal(err)
		}
		if e, ok := m.(*pgproto3.ErrorResponse); ok {
			if !strings.Contains(e.Message, "shard s3") {
				t.Errorf("the error is %q, want one that names shard s3", e.Message)
			}
			break
		}
	}
	if got := c.answer("Z"); got != "Z:E" {
		t.Errorf(`answer("Z") = %s, want Z:E`, got)
	}
	c.want("COMMIT", "C:ROLLBACK Z:I")
}

func TestLostInTransactionStaysRefused(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO t VALUES ("+a+", 'x')", "C:INSERT 0 1 Z:T")
	c.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	c.want("INSERT INTO t VALUES ("+b+", 'x')", "C:INSERT 0 1 Z:T")
	k.mid[1].cut()
	c.want("SELECT v FROM t WHERE user_id = "+b, "E:40001 Z:E")
	c.want("ROLLBACK TO s", "E:25P02 Z:E")
	c.want("SELECT v FROM t WHERE user_id = "+a, "E:25P02 Z:E")
	c.want("COMMIT", "C:ROLLBACK Z:I")
	if got := k.rowsOf("true"); got != [3]int{} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{})
	}
	k.atRest()
}

// TestLostWhereNothingWasDone: a shard that has only described statements to a transaction can be lost without its noticing.
func TestLostWhereNothingWasDone(t *testing.T) {
	k := newKit(t)
	describe := func(name string) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{parse(name, "SELECT v FROM t WHERE user_id = $1"), &pgproto3.Describe{ObjectType: 'S', Name: name}, syncM}
	}
	for range kitShards { // each shard describes the first statement of one of them
		c := k.connect()
		c.want("BEGIN", "C:BEGIN Z:T")
		c.wantPipe("1 t T Z:T", describe("one")...)
		c.wantPipe("2 C:SELECT 0 Z:T", bind("", "one", k.keyOn(0, 0)), executeM("", 0), syncM)
		k.mid[1].cut()
		k.mid[2].cut()
		c.wantPipe("1 t T Z:T", describe("two")...)
		c.want("COMMIT", "C:COMMIT Z:I")
	}
	k.atRest()
}

// TestDeadIdleBackend: a statement that finds its backend closed runs on another one, whatever it is.
func TestDeadIdleBackend(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a, b := k.keyOn(0, 0), k.keyOn(1, 0)
	read, insert := "SELECT v FROM t WHERE user_id = "+itoa(a), "INSERT INTO t VALUES ("+itoa(a)+", 'x')"
	named := []pgproto3.FrontendMessage{
		parse("named", "SELECT v FROM t WHERE user_id = $1"), bind("", "named", a), &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{}, syncM,
	}
	for _, test := range []struct {
		send []pgproto3.FrontendMessage
		want string
	}{
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: read}}, "T C:SELECT 0 Z:I"},
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: insert}}, "C:INSERT 0 1 Z:I"},
		{join(run("DELETE FROM t WHERE user_id = $1", a)), "1 2 C:DELETE 1 Z:I"},
		{join(run(insertT, a, "y")), "1 2 C:INSERT 0 1 Z:I"},
		{named, "1 2 T D:y C:SELECT 1 Z:I"},
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: "BEGIN; UPDATE t SET v = 'z'; COMMIT"}}, "C:BEGIN C:UPDATE 1 C:COMMIT Z:I"},
		{join(run("BEGIN"), run("DELETE FROM t WHERE user_id = $1", a), run("COMMIT")), "1 2 C:BEGIN 1 2 C:DELETE 1 1 2 C:COMMIT Z:I"},
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: "INSERT INTO t VALUES (" + itoa(a) + ", 'x'), (" + itoa(b) + ", 'x')"}}, "C:INSERT 0 2 Z:I"},
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: "SELECT count(*) FROM t"}}, "T D:2 C:SELECT 1 Z:I"},
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: "SET work_mem = '5MB'"}}, "C:SET Z:I"},
	} {
		k.atRest()
		k.mid[0].cut()
		c.wantPipe(test.want, test.send...)
	}
	k.atRest()
	for _, m := range k.mid { // one after the other is found out
		m.cut()
	}
	c.want("SELECT v FROM t WHERE user_id = "+itoa(a)+"; SELECT v FROM t WHERE user_id = "+itoa(b), "T D:x C:SELECT 1 T D:x C:SELECT 1 Z:I")
	k.atRest()
	// Within a transaction: where the shard has had no part in it.
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("UPDATE t SET v = 'y' WHERE user_id = "+itoa(b), "C:UPDATE 1 Z:T")
	k.mid[0].cut()
	c.want("UPDATE t SET v = 'y' WHERE user_id = "+itoa(a), "C:UPDATE 1 Z:T")
	k.mid[0].cut()
	c.want("UPDATE t SET v = 'y' WHERE user_id = "+itoa(a), "E:40001 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := k.rowsOf("v = 'x'"); got != [3]int{1, 1, 0} {
		t.Errorf(`rowsOf("v = 'x'") = %v, want %v`, got, [3]int{1, 1, 0})
	}
	k.atRest()
}

// TestLostInFlight: what a lost server may have done is not done again, what it only read is, but not for ever.
func TestLostInFlight(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a := k.keyOn(0, 0)
	c.want("INSERT INTO t VALUES ("+itoa(a)+", '0')", "C:INSERT 0 1 Z:I")
	for _, act := range []harm{cutBefore, cutAfter} {
		lost := k.mid[0].on("SET v = v", act)
		c.want("UPDATE t SET v = v || '1' WHERE user_id = "+itoa(a), "E:08006 Z:I")
		<-lost.done // the shard may do it still
		lost = k.mid[0].on("SET v = v", act)
		c.wantPipe("E:08006 Z:I", join(run("UPDATE t SET v = v || '2' WHERE user_id = $1", a))...)
		<-lost.done
		k.mid[0].on("SELECT v", act)
		want := map[harm]string{cutBefore: "D:0", cutAfter: "D:012"}[act]
		c.want("SELECT v FROM t WHERE user_id = "+itoa(a), "T "+want+" C:SELECT 1 Z:I")
		k.mid[0].on("SELECT v", act)
		c.wantPipe("1 2 "+want+" C:SELECT 1 Z:I", join(run("SELECT v FROM t WHERE user_id = $1", a))...)
	}
	k.mid[0].on("deadly", cutBefore)
	k.mid[0].on("deadly", cutBefore)
	k.mid[0].on("deadly", cutBefore)
	c.want("SELECT 'deadly', v FROM t WHERE user_id = "+itoa(a), "E:08006 Z:I")
	c.want("SELECT 'deadly', v FROM t WHERE user_id = "+itoa(a), "T D:deadly,012 C:SELECT 1 Z:I")
	k.atRest()
}

// TestDeadIdleBackendInPreparation: the session survives a backend that turns out to be dead while the proxy prepares a statement on it.
func TestDeadIdleBackendInPreparation(t *testing.T) {
	k := newKit(t)
	for sql, want := range map[string]string{
		"SELEKT 1": "E:42601 Z:I", "SELECT * FROM nowhere": "E:42P01 Z:I", "PREPARE p AS SELECT 1": "C:PREPARE Z:I",
		"PREPARE p (int) AS SELECT $1": "C:PREPARE Z:I",
	} {
		c := k.connect()
		waitFor(t, "a backend that lives", func() bool { return c.query("SELECT 1") == "T D:1 C:SELECT 1 Z:I" })
		k.atRest()
		for _, m := range k.mid {
			m.cut()
		}
		c.want(sql, want)
		if got := c.query("SELECT 1"); !strings.HasSuffix(got, "Z:I") {
			t.Errorf("the session has ended: %s, want an answer that ends in Z:I", got)
		}
	}
}

// TestShardDiesInResult: a client that has half of a row gets no further message, which it would read as the rest of that row.
func TestShardDiesInResult(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run(insertT, k.keyOn(0, 0), "x"))...)
	c.send(&pgproto3.Query{String: "SELECT repeat('x', 10000), pg_sleep(0.002) FROM t, generate_series(1, 10000) WHERE user_id = " + a})
	c.answer("D:")
	k.mid[0].cut()
	got := c.answer("Z")
	if !strings.HasSuffix(got, "E:08006 Z:I") && !strings.HasSuffix(got, "EOF") {
		t.Errorf("the answer ends in %s, want E:08006 Z:I or EOF", got[max(0, len(got)-100):])
	}
	other.want("SELECT v FROM t WHERE user_id = "+b, "T C:SELECT 0 Z:I")
	k.connect().want("SELECT v FROM t WHERE user_id = "+a, "T D:x C:SELECT 1 Z:I")
	k.atRest()
}

func TestShardDiesInCopy(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.send(&pgproto3.Query{String: "COPY t FROM STDIN"})
	if got := c.answer("G"); got != "G" {
		t.Fatalf(`answer("G") = %s, want G`, got)
	}
	row := func(shard, n int) pgproto3.FrontendMessage {
		return &pgproto3.CopyData{Data: []byte(itoa(k.keyOn(shard, n)) + "\tx\n")}
	}
	c.send(row(0, 0), row(1, 0), row(2, 0))
	k.mid[1].cut()
	c.send(row(0, 1), row(1, 1), &pgproto3.CopyDone{})
	if got := c.answer("Z"); got != "E:40001 Z:I" {
		t.Errorf(`answer("Z") = %s, want E:40001 Z:I`, got)
	}
	if got := k.rowsOf("true"); got != [3]int{} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{})
	}
	k.atRest()
	// A table that is on every shard.
	c.send(&pgproto3.Query{String: "COPY r FROM STDIN"})
	if got := c.answer("G"); got != "G" {
		t.Fatalf(`answer("G") = %s, want G`, got)
	}
	k.mid[2].cut()
	for i := range 3000 { // enough to be sent on
		c.send(&pgproto3.CopyData{Data: []byte(itoa(int64(i)) + "\t" + strings.Repeat("x", 100) + "\n")})
	}
	c.send(&pgproto3.CopyDone{})
	if got := c.answer("Z"); got != "E:40001 Z:I" {
		t.Errorf(`answer("Z") = %s, want E:40001 Z:I`, got)
	}
	c.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
	k.atRest()
	// COPY OUT runs in a transaction of the proxy, for its cut.
	c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run(insertT, k.keyOn(0, 0), strings.Repeat("x", 1000000)))...)
	k.mid[1].on("COPY t TO", cutBefore)
	got := c.query("COPY t TO STDOUT")
	if !strings.HasPrefix(got, "H d:") || !strings.HasSuffix(got, "E:40001 Z:I") {
		t.Errorf("got %s … %s, want H d:… E:40001 Z:I", got[:min(20, len(got))], got[max(0, len(got)-100):])
	}
	k.atRest()
}

// TestListenerWhoseShardDiesEnds: a session that has lost its LISTEN ends with 57P01, whether it is idle, in a statement or in a transaction.
func TestListenerWhoseShardDiesEnds(t *testing.T) {
	k := newKit(t)
	// Idle.
	c := k.connect()
	c.want("LISTEN news", "C:LISTEN Z:I")
	k.connect().want("NOTIFY news, 'hello'", "C:NOTIFY Z:I")
	if got := c.answer("A"); got != "A:hello" {
		t.Errorf(`answer("A") = %s, want A:hello`, got)
	}
	k.mid[0].cut()
	if got := c.answer("EOF"); got != "E:57P01 EOF" {
		t.Errorf("idle: got %s, want E:57P01 EOF", got)
	}
	// At work.
	c = k.connect()
	waitFor(t, "a backend that lives", func() bool { return c.query("LISTEN news") == "C:LISTEN Z:I" })
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SELECT v FROM t WHERE user_id = "+itoa(k.keyOn(0, 0)), "T C:SELECT 0 Z:T")
	k.mid[0].cut()
	got := c.query("SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(0, 0)))
	if !strings.HasSuffix(got, "EOF") {
		got += " " + c.query("ROLLBACK")
	}
	if !strings.HasSuffix(got, "EOF") {
		t.Errorf("at work: the session goes on without its LISTEN: %s", got)
	}
	k.atRest()
}

// TestLostAdvisoryLockIsTold: a session ends when its advisory lock is lost, as another session can take the lock then.
func TestLostAdvisoryLockIsTold(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("SELECT pg_advisory_lock(42)", "T D: C:SELECT 1 Z:I")
	k.mid[0].cut()
	got := c.query("SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(0, 0)))
	if !strings.HasSuffix(got, "EOF") {
		t.Errorf("the session goes on without its lock: %s", got)
	}
}

// TestClientResetsInLargeBind: a client that breaks off in the middle of a Bind leaves no session, backend or lock behind.
func TestClientResetsInLargeBind(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	big := strings.Repeat("x", 1<<20)
	whole, err := bind("", "", k.keyOn(0, 0), big).(*pgproto3.Bind).Encode(nil)
	if err != nil {
		t.Fatal(err)
	}
	c.send(parse("", insertT), flushM)
	c.answer("1")
	if _, err := c.conn.Write(whole[:len(whole)/2]); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the proxy has read it", func() bool {
		return k.count(0, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'ClientRead' AND datname = 'shard_1'") > 0
	})
	c.reset()
	k.atRest()
}

func TestClientsVanish(t *testing.T) {
	k := newKit(t)
	key := k.keyOn(0, 0)
	locked := func() {
		t.Helper()
		d := k.connect()
		defer d.bye()
		d.want("SET lock_timeout = '2s'", "C:SET Z:I")
		d.want("INSERT INTO t VALUES ("+itoa(key)+", 'x')", "C:INSERT 0 1 Z:I")
		d.want("DELETE FROM t WHERE user_id = "+itoa(key), "C:DELETE 1 Z:I")
	}
	// In a transaction.
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run(insertT, key, "x"))...)
	c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run(insertT, k.keyOn(1, 0), "x"))...)
	c.reset()
	k.atRest()
	locked()
	// In COPY of one and of several shards.
	for _, sql := range []string{"COPY t FROM STDIN", "COPY r FROM STDIN", "bound"} {
		c = k.connect()
		if sql == "bound" {
			sql = "COPY t FROM STDIN"
			c.want("SET shardproxy.shard = 's1'", "C:SET Z:I")
		}
		c.send(&pgproto3.Query{String: sql})
		if got := c.answer("G", "Z"); got != "G" {
			t.Errorf("%s: %s, want G", sql, got)
			continue
		}
		c.send(&pgproto3.CopyData{Data: []byte(itoa(key) + "\tx\n")})
		c.reset()
		k.atRest()
		locked()
	}
	// In a result.
	c = k.connect()
	c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run(insertT, key, "x"))...)
	c.send(&pgproto3.Query{String: "SELECT repeat('x', 100000), 'vanish' FROM t, generate_series(1, 1000000) WHERE user_id = " + itoa(key)})
	c.answer("D:")
	c.reset()
	k.atRest()
	waitFor(t, "the statement is cancelled", func() bool { return k.running("vanish") == 0 })
	if got := k.rowsOf("true"); got != [3]int{1, 0, 0} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{1, 0, 0})
	}
}

// TestStalledShardDoesNotHoldRecovery: a shard that hangs stops neither the recovery of other shards, nor sessions, nor the end of the process.
func TestStalledShardDoesNotHoldRecovery(t *testing.T) {
	k := newKit(t)
	if err := k.srv.Recovery.Recover(t.Context(), k.srv.Snapshot(), &k.srv.Snapshot().Shards[1]); err != nil {
		t.Fatal(err)
	}
	k.mid[1].stall()
	defer k.mid[1].resume()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- k.srv.Recovery.Recover(ctx, k.srv.Snapshot(), &k.srv.Snapshot().Shards[1]) }()
	select {
	case <-done:
	case <-time.After(patience):
		t.Error("recovery waits on for a shard that hangs, past the end of its context")
		k.mid[1].resume()
		<-done
	}
}

// TestTerminatedStatementStaysSo: what an administrator has ended does not run again, unless he ends the server.
func TestTerminatedStatementStaysSo(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.send(&pgproto3.Query{String: "SELECT pg_sleep(30), 'terminated' FROM r RIGHT JOIN (SELECT 1) one ON true"})
	waitFor(t, "it runs", func() bool { return k.running("terminated") == 1 })
	k.ask(0, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND query LIKE '%terminated%'")
	if got := c.answer("Z"); !strings.HasSuffix(got, "E:08006 Z:I") {
		t.Errorf(`answer("Z") = %s, want an answer that ends in E:08006 Z:I`, got)
	}
	if n := k.running("terminated"); n != 0 {
		t.Errorf(`running("terminated") = %v, want 0`, n)
	}
	k.atRest()
}

// TestLostWithSessionPooling: the client is told only if something has gone that cannot be made again.
func TestLostWithSessionPooling(t *testing.T) {
	k := newKit(t)
	c := k.connectAs("pooled")
	read := "SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(0, 0))
	c.want(read, "T C:SELECT 0 Z:I")
	k.mid[0].cut()
	c.want(read, "T C:SELECT 0 Z:I")
	c.want(on1+"SELECT pg_advisory_lock(43)", "T D: C:SELECT 1 Z:I")
	k.mid[0].cut()
	if got := c.query(read); !strings.HasPrefix(got, "E:57P01") {
		t.Errorf("with a lock: %s, want an answer that begins with E:57P01", got)
	}
}

// TestPinnedBackendReportsParameters: the backend that has checked the settings of a login goes on reporting their changes.
func TestPinnedBackendReportsParameters(t *testing.T) {
	c := newKit(t).connectAs("pooled", "work_mem", "7MB")
	c.does("SET timezone = 'Asia/Tokyo'")
	if got := c.parameters["TimeZone"]; got != "Asia/Tokyo" {
		t.Errorf("TimeZone is reported as %q, want Asia/Tokyo", got)
	}
}
