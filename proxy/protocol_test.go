package proxy

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

func closeS(name string) pgproto3.FrontendMessage {
	return &pgproto3.Close{ObjectType: 'S', Name: name}
}

func closeP(name string) pgproto3.FrontendMessage {
	return &pgproto3.Close{ObjectType: 'P', Name: name}
}

func describeS(name string) pgproto3.FrontendMessage {
	return &pgproto3.Describe{ObjectType: 'S', Name: name}
}

func describeP(name string) pgproto3.FrontendMessage {
	return &pgproto3.Describe{ObjectType: 'P', Name: name}
}

func (c *client) write(typ byte, body string) {
	c.t.Helper()
	b := binary.BigEndian.AppendUint32([]byte{typ}, uint32(len(body)+4))
	if _, err := c.conn.Write(append(b, body...)); err != nil {
		c.t.Logf("write: %v", err)
	}
}

// TestOrderOfAnswers: a Parse that the proxy has put off is answered before the Close, Describe or Execute behind it.
func TestOrderOfAnswers(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	const one = "SELECT 1"
	c.wantPipe("1 3 Z:I", parse("a", one), closeS("a"), syncM)
	c.wantPipe("1 2 1 D:1 C:SELECT 1 Z:I", parse("b", one), bind("", "b"), parse("c", one), executeM("", 0), syncM)
	c.wantPipe("2 1 T Z:I", bind("", "b"), parse("d", one), describeP(""), syncM)
	c.wantPipe("2 1 3 Z:I", bind("", "b"), parse("e", one), closeP(""), syncM)
	c.wantPipe("1 1 t T 1 t n 2 C:SET Z:I", parse("f", one), parse("g", one), describeS("g"),
		parse("h", "SET work_mem = '5MB'"), describeS("h"), bind("", "h"), executeM("", 0), syncM)
	c.wantPipe("1 I Z:I"[:0]+"1 2 I Z:I", parse("", ""), bind("", ""), executeM("", 0), syncM)
	// A statement that fails to parse keeps what comes behind it from running.
	c.wantPipe("2 E:42703 Z:I", bind("", "b"), parse("x", "SELECT nothing FROM t"), executeM("", 0), syncM)
	k.atRest()
}

// TestUnnamedPortalSurvives: the proxy's own statements leave the client's unnamed portal as it is.
func TestUnnamedPortalSurvives(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a, b := k.keyOn(0, 0), k.keyOn(1, 0)
	const read = "SELECT v FROM t WHERE user_id = $1"
	// The write on one shard and the read on another make a transaction of the pipeline after "" was bound.
	c.wantPipe("1 1 1 Z:I", parse("w", insertT), parse("r", read), parse("u", "UPDATE t SET v = 'updated'"), syncM)
	c.wantPipe("2 2 C:INSERT 0 1 C:SELECT 0 Z:I", bind("", "w", a, "x"), bind("p", "r", b), executeM("", 0), executeM("p", 0), syncM)
	if got := k.rowsOf("true"); got != [3]int{1, 0, 0} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{1, 0, 0})
	}
	// A portal over all shards is described, then the unnamed one executed: not the other.
	c.wantPipe("2 2 n C:INSERT 0 1 C:UPDATE 2 Z:I", bind("", "w", k.keyOn(0, 1), "y"), bind("p", "u"),
		describeP("p"), executeM("", 0), executeM("p", 0), syncM)
	k.atRest()
}

// TestPortalOfFailedBindIsNotTaken: the name of a portal whose Bind has failed is free after ROLLBACK TO.
func TestPortalOfFailedBindIsNotTaken(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	key := k.keyOn(0, 0)
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	c.wantPipe("1 E:22P02 Z:E", parse("s", on1+"SELECT $1::int"), bind("p", "s", "no number"), executeM("p", 0), syncM)
	c.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	c.wantPipe("2 D:5 C:SELECT 1 Z:T", bind("p", "s", 5), executeM("p", 0), syncM)
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	_ = key
	k.atRest()
}

// TestQueryIsPassedOverUpToSync: a Query between an error and Sync is ignored, as in PostgreSQL.
func TestQueryIsPassedOverUpToSync(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.wantPipe("E:26000 Z:I", bind("", "nothing"), &pgproto3.Query{String: "INSERT INTO t VALUES (1, 'x')"}, syncM)
	if got := k.rowsOf("true"); got != [3]int{} {
		t.Errorf("PostgreSQL ignores a Query before Sync; rows %v, want %v", got, [3]int{})
	}
}

// TestOddMessages: the unnamed statement does not count for limits.prepared_statements, and other rare messages get PostgreSQL's answers.
func TestOddMessages(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.MessageBytes = 300 << 10; c.QueryBytes = 10000; c.PreparedStatements = 3 })
	c := k.connect()
	c.wantPipe("E:34000 Z:I", executeM("", 0), syncM)
	c.wantPipe("E:26000 Z:I", bind("", "nothing"), executeM("", 0), syncM)
	c.wantPipe("E:34000 Z:I", describeP("nothing"), syncM)
	c.wantPipe("E:26000 Z:I", describeS("nothing"), syncM)
	c.wantPipe("3 3 Z:I", closeP("nothing"), closeS("nothing"), syncM)
	for _, m := range []struct {
		typ  byte
		body string
	}{
		{'B', "\x00"},
		{'B', "\x00\x00\x00\x05"},
		{'B', "no end"},
		{'B', "\x00\x00\x00\x02\x00\x00\x00\x00\x00\x01"},
		{'P', "no end"},
		{'P', "\x00no end"},
		{'P', "\x00SELECT 1\x00\x00\x09"},
		{'D', ""},
		{'D', "X\x00"},
		{'C', "Z\x00"},
		{'E', "\x00"},
		{'E', "\x00\x00\x00\x00"},
	} {
		c.write(m.typ, m.body)
		c.wantPipe("E:08P01 Z:I", syncM)
	}
	c.wantPipe("E:08P01 Z:I", join([]pgproto3.FrontendMessage{&pgproto3.Bind{ParameterFormatCodes: []int16{0, 1}, Parameters: [][]byte{nil}}})...)
	for range 1000 {
		c.f.Send(syncM)
	}
	c.send()
	for range 1000 {
		if got := c.answer("Z"); got != "Z:I" {
			t.Fatalf(`answer("Z") = %s, want Z:I`, got)
		}
	}
	c.send(&pgproto3.CopyData{Data: []byte("x")}, &pgproto3.CopyDone{}, &pgproto3.CopyFail{Message: "x"}, &pgproto3.CopyDone{})
	c.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
	long := strings.Repeat("x", 20000)
	c.want("SELECT '"+long+"'", "E:54000 Z:I")
	c.wantPipe("E:54000 Z:I", join(run("SELECT '"+long+"'"))...)
	c.wantPipe("1 2 D:20000 C:SELECT 1 Z:I", join(run("SELECT length($1)", long))...)
	c.wantPipe("1 1 1 E:54000 Z:I", parse("a", "SELECT 1"), parse("b", "SELECT 2"), parse("c", "SELECT 3"), parse("d", "SELECT 4"), syncM)
	c.wantPipe("Z:I", syncM)
	d := k.connect()
	d.wantPipe("1 1 1 Z:I", parse("a", "SELECT 1"), parse("b", "SELECT 2"), parse("c", "SELECT 3"), syncM)
	d.wantPipe("1 2 D:4 C:SELECT 1 Z:I", join(run("SELECT 4"))...) // the unnamed one is not one of many
	d.write('d', long)
	d.write('y', "")
	if got := d.answer("EOF"); got != "E:08P01 EOF" {
		t.Errorf(`answer("EOF") = %s, want E:08P01 EOF`, got)
	}
	d = k.connect()
	d.write('B', strings.Repeat("x", 400<<10))
	if got := d.answer("EOF"); got != "E:54000 EOF" && got != "EOF" {
		t.Errorf("got %s, want E:54000 EOF or EOF", got)
	}
	d = k.connect()
	if _, err := d.conn.Write([]byte{'Q', 0, 0, 0, 3}); err != nil {
		t.Fatal(err)
	}
	if got := d.answer("EOF"); got != "E:08P01 EOF" {
		t.Errorf(`answer("EOF") = %s, want E:08P01 EOF`, got)
	}
	k.atRest()
}

// TestTooFewParameters: a Bind that lacks parameters is an error, and the session goes on.
func TestTooFewParameters(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	short := &pgproto3.Bind{ParameterFormatCodes: []int16{0, 0, 0}, Parameters: [][]byte{[]byte(a), []byte("x"), []byte(b)}}
	got := c.roundTrip(parse("", "INSERT INTO t VALUES ($1, $2), ($3, $4)"), short, executeM("", 0), syncM)
	if !strings.HasSuffix(got, "E:08P01 Z:I") {
		t.Errorf("got %s, want an answer that ends in E:08P01 Z:I", got)
	}
}

// TestForeignMessagesInCopy: a backend whose COPY the client has broken with another message does not reach the next client in that state.
func TestForeignMessagesInCopy(t *testing.T) {
	k := newKit(t)
	for _, sql := range []string{"COPY t FROM STDIN", "COPY r FROM STDIN", "bound"} {
		c := k.connect()
		if sql == "bound" {
			sql = "COPY t FROM STDIN"
			c.want("SET shardproxy.shard = 's1'", "C:SET Z:I")
		}
		c.send(&pgproto3.Query{String: sql})
		if got := c.answer("G", "Z"); got != "G" {
			t.Fatalf("%s: %s, want G", sql, got)
		}
		c.send(executeM("nothing", 0))
		got := c.answer("Z", "EOF")
		if !strings.HasPrefix(got, "E:08P01") {
			t.Errorf("%s gave %s, want an answer that begins with E:08P01", sql, got)
		}
		c.send(syncM)
		c.bye()
		k.atRest()
		// The next one on the same backends must not notice.
		for i, on := range []string{on1, on2, on3} {
			d := k.connect()
			if got := d.query(on + "SELECT " + itoa(int64(i))); got != "T D:"+itoa(int64(i))+" C:SELECT 1 Z:I" {
				t.Errorf("another client behind %s: %s, want %v", sql, got, "T D:"+itoa(int64(i))+" C:SELECT 1 Z:I")
			}
			d.bye()
		}
		k.atRest()
	}
	c := k.connect()
	key := itoa(k.keyOn(0, 0))
	c.send(&pgproto3.Query{String: "COPY t FROM STDIN"}, flushM, syncM, &pgproto3.CopyData{Data: []byte(key + "\tx\n")},
		flushM, &pgproto3.CopyDone{}, &pgproto3.CopyDone{})
	if got := c.answer("Z"); got != "G C:COPY 1 Z:I" {
		t.Errorf(`answer("Z") = %s, want G C:COPY 1 Z:I`, got)
	}
	c.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
	c.send(&pgproto3.Query{String: "COPY t FROM STDIN"}, &pgproto3.CopyFail{Message: "no"})
	if got := c.answer("Z"); got != "G E:57014 Z:I" {
		t.Errorf(`answer("Z") = %s, want G E:57014 Z:I`, got)
	}
	k.atRest()
}

// TestFunctionCallInPipeline: a FunctionCall in a pipeline does not hand the client's open transaction to the next client of the backend.
func TestFunctionCallInPipeline(t *testing.T) {
	k := newKit(t, oneBackend)
	c := k.connect()
	c.send(append(run(insertT, k.keyOn(0, 0), "mine"), flushM)...)
	c.answer("C")
	c.write('F', "\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00")
	if got := c.answer("Z"); got != "E:0A000 Z:I" {
		t.Errorf(`answer("Z") = %s, want E:0A000 Z:I`, got)
	}
	d := k.connect()
	d.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	if got := k.rowsOf("true"); got != [3]int{} {
		t.Errorf("another client has committed it: rows %v, want %v", got, [3]int{})
	}
}

// TestEvictedStatementComesBack: a statement whose Close the server has ignored behind an error can be used again on that backend.
func TestEvictedStatementComesBack(t *testing.T) {
	k := newKit(t, oneBackend, func(c *cluster.Config) { c.Pools.Statements = 2 })
	c := k.connect()
	one := func(name string, n int64) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{parse(name, on1+"SELECT "+itoa(n)), bind("", name), executeM("", 0)}
	}
	c.wantPipe("1 2 D:1 C:SELECT 1 1 2 D:2 C:SELECT 1 Z:I", join(one("a", 1), one("b", 2))...)
	// c pushes a out, but the backend passes over that behind the error.
	c.wantPipe("1 E:22012 Z:I", join([]pgproto3.FrontendMessage{parse("", on1+"SELECT 1/0"), bind("", ""), executeM("", 0)}, one("c", 3))...)
	for range 2 {
		c.wantPipe("2 D:1 C:SELECT 1 Z:I", bind("", "a"), executeM("", 0), syncM)
		c.wantPipe("2 D:2 C:SELECT 1 Z:I", bind("", "b"), executeM("", 0), syncM)
	}
	// Within the limit, statements come and go in one pipeline.
	c.wantPipe("1 2 D:4 C:SELECT 1 2 D:1 C:SELECT 1 1 2 D:5 C:SELECT 1 2 D:2 C:SELECT 1 2 D:4 C:SELECT 1 Z:I",
		join(one("d", 4), []pgproto3.FrontendMessage{bind("", "a"), executeM("", 0)}, one("e", 5),
			[]pgproto3.FrontendMessage{bind("", "b"), executeM("", 0), bind("", "d"), executeM("", 0)})...)
}

// TestUnnamedStatementBehindAnError: after the server has ignored a Parse, Bind does not run the backend's earlier unnamed statement.
func TestUnnamedStatementBehindAnError(t *testing.T) {
	k := newKit(t, oneBackend)
	c := k.connect()
	a, b := k.keyOn(0, 0), k.keyOn(1, 0)
	// Another client leaves its unnamed statement on the second shard.
	d := k.connect()
	d.wantPipe("1 2 C:SELECT 0 Z:I", join(run("SELECT 'of another client' FROM t WHERE user_id = $1", b))...)
	c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run(insertT, b, "mine"))...)
	d.wantPipe("1 2 D:of another client C:SELECT 1 Z:I", join(run("SELECT 'of another client' FROM t WHERE user_id = $1", b))...)
	c.wantPipe("1 2 C:SELECT 0 Z:I", join(run("SELECT v FROM t WHERE user_id = $1", a))...)
	c.wantPipe("1 2 E:22012 Z:I", parse("bad", "SELECT 1/(user_id - user_id) FROM t WHERE user_id = $1"),
		bind("", "bad", b), executeM("", 0), bind("", "", b), executeM("", 0), syncM)
	c.wantPipe("2 D:mine C:SELECT 1 Z:I", bind("", "", b), executeM("", 0), syncM)
}

func TestFailedParseIsNotHeld(t *testing.T) {
	k := newKit(t, oneBackend)
	c := k.connect()
	for range 2 {
		c.wantPipe("E:42883 Z:I", parse("p", on1+"SELECT nothing(1)"), describeS("p"), syncM)
	}
	for _, db := range shardDatabases() {
		k.pg.Exec(t, db, "CREATE FUNCTION nothing(int) RETURNS int LANGUAGE sql AS 'SELECT 7'")
	}
	c.wantPipe("1 2 D:7 C:SELECT 1 Z:I", parse("p", on1+"SELECT nothing(1)"), bind("", "p"), executeM("", 0), syncM)
	c.want("DEALLOCATE p", "C:DEALLOCATE Z:I")
	c.wantPipe("E:26000 Z:I", bind("", "p"), syncM)
	c.wantPipe("1 2 D:7 C:SELECT 1 Z:I", parse("p", on1+"SELECT nothing(1)"), bind("", "p"), executeM("", 0), syncM)
	c.want("DISCARD ALL", "C:DISCARD ALL Z:I")
	c.wantPipe("1 2 D:7 C:SELECT 1 Z:I", parse("p", on1+"SELECT nothing(1)"), bind("", "p"), executeM("", 0), syncM)
}

func TestSchemaChangeBetweenParseAndBind(t *testing.T) {
	k := newKit(t)
	c, d := k.connect(), k.connect()
	c.wantPipe("1 Z:I", parse("p", "INSERT INTO r VALUES ($1, $2)"), syncM)
	d.want("DROP TABLE r", "C:DROP TABLE Z:I")
	d.want("CREATE TABLE r (user_id int PRIMARY KEY, v text)", "C:CREATE TABLE Z:I")
	for i := range 3 {
		c.wantPipe("2 C:INSERT 0 1 Z:I", bind("", "p", k.keyOn(i, 0), "x"), executeM("", 0), syncM)
	}
	for i := range 3 {
		if got := k.count(i, "SELECT 1 FROM r"); got != 1 {
			t.Errorf("%d rows on shard %d", got, i)
		}
	}
}

// TestSQLPrepareOnFreshBackend: PREPARE finds the types of its parameters on a backend that is given the session's settings first.
func TestSQLPrepareOnFreshBackend(t *testing.T) {
	k := newKit(t)
	c := k.connect("application_name", "someone")
	c.want("PREPARE p (int, text) AS SELECT $1, $2", "C:PREPARE Z:I")
	c.want("EXECUTE p (1, 'x')", "T D:1,x C:SELECT 1 Z:I")
}

// TestNewTableWithSmallPool: reading the schema must not wait for the backend that the session itself holds.
func TestNewTableWithSmallPool(t *testing.T) {
	k := newKit(t, oneBackend)
	for i := range 3 { // sessions of every home
		name := "late" + itoa(int64(i))
		for _, db := range shardDatabases() {
			k.pg.Exec(t, db, "CREATE TABLE "+name+" (user_id int, v text)")
		}
		k.connect().want("SELECT v FROM "+name+" WHERE user_id = 1", "T C:SELECT 0 Z:I")
	}
}

func TestAcquireTimeout(t *testing.T) {
	k := newKit(t, oneBackend, func(c *cluster.Config) { c.Pools.Wait = 200 * time.Millisecond })
	a, b := k.connect(), k.connect()
	a.want("BEGIN", "C:BEGIN Z:T")
	a.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
	b.want(on1+"SELECT 1", "E:53300 Z:I")
	b.want(on2+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	b.want("BEGIN", "C:BEGIN Z:T")
	b.want(on1+"SELECT 1", "E:53300 Z:E")
	b.want("ROLLBACK", "C:ROLLBACK Z:I")
	a.want("COMMIT", "C:COMMIT Z:I")
	k.atRest()
	b.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	k.atRest()
}

func TestUserMaxConnections(t *testing.T) {
	k := newKit(t)
	a := k.connectAs("two")
	k.connectAs("two")
	if _, got := k.dial("two"); got != "R E:53300 EOF" {
		t.Errorf(`dial("two") = %s, want R E:53300 EOF`, got)
	}
	a.bye()
	waitFor(t, "a place is free", func() bool { _, got := k.dial("two"); return got == "R Z:I" })
}

func TestCancel(t *testing.T) {
	k := newKit(t)
	c, d := k.connect(), k.connect()
	for i := range 3 {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 0))+", 'x')", "C:INSERT 0 1 Z:I")
	}
	// Over all shards.
	c.send(&pgproto3.Query{String: "SELECT v, pg_sleep(100) FROM t"})
	waitFor(t, "it runs on three shards", func() bool { return k.running("pg_sleep(100)") == 3 })
	k.cancel(c)
	if got := c.answer("Z"); !strings.HasSuffix(got, "E:57014 Z:I") {
		t.Errorf(`answer("Z") = %s, want an answer that ends in E:57014 Z:I`, got)
	}
	if n := k.running("pg_sleep(100)"); n != 0 {
		t.Errorf(`running("pg_sleep(100)") = %v, want 0`, n)
	}
	// Idle: the next user of the backend must not be hit.
	for range 20 {
		c.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
		d.send(&pgproto3.Query{String: on1 + "SELECT pg_sleep(0.01)"})
		k.cancel(c)
		if got := d.answer("Z"); got != "T D: C:SELECT 1 Z:I" {
			t.Errorf(`answer("Z") = %s, want T D: C:SELECT 1 Z:I`, got)
		}
	}
	// During COPY OUT.
	c.send(&pgproto3.Query{String: on1 + "COPY (SELECT pg_sleep(100)) TO STDOUT"})
	waitFor(t, "it runs", func() bool { return k.running("pg_sleep(100)") == 1 })
	k.cancel(c)
	if got := c.answer("Z"); !strings.HasSuffix(got, "E:57014 Z:I") {
		t.Errorf(`answer("Z") = %s, want an answer that ends in E:57014 Z:I`, got)
	}
	k.atRest()
}

// TestCancelWhileWaitingForBackend: a cancel request ends the wait for a backend.
func TestCancelWhileWaitingForBackend(t *testing.T) {
	k := newKit(t, oneBackend, func(c *cluster.Config) { c.Pools.Wait = 10 * time.Second })
	a, b := k.connect(), k.connect()
	a.want("BEGIN", "C:BEGIN Z:T")
	a.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
	b.send(&pgproto3.Query{String: on1 + "SELECT 1"})
	waitFor(t, "it waits", func() bool {
		for _, p := range k.srv.PoolStats() {
			if p.Waiting > 0 {
				return true
			}
		}
		return false
	})
	k.cancel(b)
	if got := b.answer("Z"); got != "E:57014 Z:I" {
		t.Errorf(`answer("Z") = %s, want E:57014 Z:I`, got)
	}
	a.want("COMMIT", "C:COMMIT Z:I")
}

// TestDrain: clients that were at work when the drain began get 57P01.
func TestDrain(t *testing.T) {
	k := newKit(t)
	idler, tx, busy := k.connect(), k.connect(), k.connect()
	tx.want("BEGIN", "C:BEGIN Z:T")
	tx.want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, 0))+", 'x')", "C:INSERT 0 1 Z:T")
	blocker := k.direct() // keeps it at work until the others have been told
	blocker.want("BEGIN; SELECT pg_advisory_xact_lock(1)", "C:BEGIN T D: C:SELECT 1 Z:T")
	busy.send(&pgproto3.Query{String: on1 + "SELECT pg_advisory_xact_lock(1)"})
	waitFor(t, "it runs", func() bool { return k.count(0, "SELECT 'x' FROM pg_locks WHERE NOT granted") == 1 })
	ended := make(chan error, 1)
	go func() { ended <- k.srv.Shutdown(t.Context()) }()
	if got := idler.answer("EOF"); got != "E:57P01 EOF" {
		t.Errorf("idle: %s, want E:57P01 EOF", got)
	}
	blocker.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := busy.answer("EOF"); got != "T D: C:SELECT 1 Z:I E:57P01 EOF" {
		t.Errorf("busy: %s, want T D: C:SELECT 1 Z:I E:57P01 EOF", got)
	}
	tx.want("INSERT INTO t VALUES ("+itoa(k.keyOn(1, 0))+", 'x')", "C:INSERT 0 1 Z:T")
	tx.send(&pgproto3.Query{String: "COMMIT"})
	if got := tx.answer("EOF"); got != "C:COMMIT Z:I E:57P01 EOF" {
		t.Errorf("in a transaction: %s, want C:COMMIT Z:I E:57P01 EOF", got)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if got := k.rowsOf("true"); got != [3]int{1, 1, 0} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{1, 1, 0})
	}
}

// TestPrepareTransactionEndsIt holds that the transaction is over, as it is in PostgreSQL where PREPARE TRANSACTION fails.
func TestPrepareTransactionEndsIt(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	key := itoa(k.keyOn(0, 0))
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO t VALUES ("+key+", 'a')", "C:INSERT 0 1 Z:T")
	c.want("PREPARE TRANSACTION 'x'", "E:0A000 Z:I")
	c.want("SELECT v FROM t WHERE user_id = "+key, "T C:SELECT 0 Z:I")
}

// TestUnnamedPortalGivesWay: a new unnamed portal ends the one before, wherever that is, so that its table can be altered.
func TestUnnamedPortalGivesWay(t *testing.T) {
	k := newKit(t)
	for _, sql := range []string{
		"SELECT * FROM t", "SELECT * FROM t ORDER BY v", "SELECT count(*) FROM t", "SELECT * FROM t WHERE user_id = 1", "SELECT * FROM r",
	} {
		c := k.connect()
		c.want("BEGIN", "C:BEGIN Z:T")
		if got := c.roundTrip(join(run(sql))...); !strings.HasSuffix(got, "Z:T") {
			t.Errorf("%s: %s, want an answer that ends in Z:T", sql, got)
		}
		c.wantPipe("1 2 C:ALTER TABLE Z:T", join(run("ALTER TABLE t ADD more text"))...)
		c.wantPipe("1 2 C:ALTER TABLE Z:T", join(run("ALTER TABLE r ADD more text"))...)
		c.want("ROLLBACK", "C:ROLLBACK Z:I")
		all := join(run(sql), run("ALTER TABLE t ADD more text"), run("ALTER TABLE t DROP more"))
		if got := c.roundTrip(all...); !strings.HasSuffix(got, "1 2 C:ALTER TABLE 1 2 C:ALTER TABLE Z:I") {
			t.Errorf("%s in a pipeline: %s, want an answer that ends in 1 2 C:ALTER TABLE 1 2 C:ALTER TABLE Z:I", sql, got)
		}
		c.bye()
	}
}
