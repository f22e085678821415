package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// recoverAll waits until what is prepared is old enough to have lost its proxy, and has it recovered. Tests of recovery share
// this one wait.
func (k *kit) recoverAll() {
	k.t.Helper()
	waitFor2(k.t, "recovery", func() bool {
		for i := range kitShards {
			if err := k.srv.Recovery.Recover(k.t.Context(), k.srv.Snapshot(), &k.srv.Snapshot().Shards[i]); err != nil {
				k.t.Logf("recovery of shard %d: %v", i, err)
			}
		}
		return k.prepared() == 0
	})
}

// writers are the ways in which one statement, or one transaction, writes on all three shards: the marker v is 'w'.
func (k *kit) writers() map[string]func(c *client) string {
	a, b, d := itoa(k.keyOn(0, 5)), itoa(k.keyOn(1, 5)), itoa(k.keyOn(2, 5))
	insert := fmt.Sprintf("INSERT INTO t VALUES (%s, 'w'), (%s, 'w'), (%s, 'w')", a, b, d)
	return map[string]func(c *client) string{
		"explicit": func(c *client) string {
			got := c.query("BEGIN")
			for _, key := range []string{a, b, d} {
				got = c.query("INSERT INTO t VALUES (" + key + ", 'w')")
			}
			_ = got
			return c.query("COMMIT")
		},
		"insert": func(c *client) string { return c.query(insert) },
		"pipeline": func(c *client) string {
			return c.roundTrip(join(run(insertT, a, "w"), run(insertT, b, "w"), run(insertT, d, "w"))...)
		},
		"statements": func(c *client) string {
			return c.query(fmt.Sprintf("INSERT INTO t VALUES (%s, 'w'); INSERT INTO t VALUES (%s, 'w'); INSERT INTO t VALUES (%s, 'w')", a, b, d))
		},
		"copy": func(c *client) string {
			c.send(&pgproto3.Query{String: "COPY t FROM STDIN"})
			if got := c.answer("G", "Z"); got != "G" {
				return got
			}
			c.send(&pgproto3.CopyData{Data: []byte(a + "\tw\n" + b + "\tw\n" + d + "\tw\n")}, &pgproto3.CopyDone{})
			return c.answer("Z")
		},
	}
}

// checkOutcome: after an answer, all rows are there or none, as the answer says.
func (k *kit) checkOutcome(answer string) {
	k.t.Helper()
	rows := k.rowsOf("v = 'w'")
	all, none := rows == [3]int{1, 1, 1}, rows == [3]int{}
	switch {
	case !all && !none:
		k.t.Errorf("half a transaction stays: %v after %s", rows, answer)
	case strings.Contains(answer, "E:08007"), strings.HasSuffix(answer, "EOF"):
	case strings.Contains(answer, "E:") && !none:
		k.t.Errorf("rows after %s", answer)
	case !strings.Contains(answer, "E:") && !all:
		k.t.Errorf("no rows after %s", answer)
	}
}

func TestTwoPhaseForms(t *testing.T) {
	k := newKit(t)
	for name, write := range k.writers() {
		t.Run(name, func(t *testing.T) {
			c := k.connect()
			got := write(c)
			if strings.Contains(got, "E:") {
				t.Errorf("answer %s", got)
			}
			k.checkOutcome(got)
			if n := k.prepared(); n != 0 {
				t.Errorf("prepared() = %v, want 0", n)
			}
			c.want("DELETE FROM t", "C:DELETE 3 Z:I")
			k.atRest()
		})
	}
	c := k.connect()
	c.want("INSERT INTO r VALUES (1, 'x')", "C:INSERT 0 1 Z:I")
	c.want("CREATE TABLE u (user_id int PRIMARY KEY)", "C:CREATE TABLE Z:I")
	c.want("INSERT INTO u SELECT 1 WHERE false", c.query("INSERT INTO u SELECT 1 WHERE false"))
	c.want("DROP TABLE u", "C:DROP TABLE Z:I")
	if n := k.prepared(); n != 0 {
		t.Errorf("prepared() = %v, want 0", n)
	}
	k.atRest()
}

// TestTwoPhaseFailures breaks a connection at each step of a commit over three shards.
func TestTwoPhaseFailures(t *testing.T) {
	k := newKit(t)
	k.connect().want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, 9))+", 'z'), ("+itoa(k.keyOn(1, 9))+", 'z')", "C:INSERT 0 2 Z:I") // makes the table of decisions
	steps := []struct {
		shard int
		text  string
		act   harm
	}{
		{1, "PREPARE TRANSACTION", cutBefore},
		{1, "PREPARE TRANSACTION", cutAfter},
		{0, "shardproxy.decide", cutBefore},
		{0, "shardproxy.decide", cutAfter},
		{0, "COMMIT", cutBefore},
		{0, "COMMIT", cutAfter},
		{2, "COMMIT PREPARED", cutBefore},
		{2, "COMMIT PREPARED", cutAfter},
	}
	type open struct{ where, answer string }
	var answers []open
	n := 20
	for _, step := range steps {
		for _, form := range []string{"explicit", "insert", "pipeline"} {
			a, b, d := itoa(k.keyOn(0, n)), itoa(k.keyOn(1, n)), itoa(k.keyOn(2, n))
			n++
			c := k.connect()
			var got string
			r := k.mid[step.shard].on(step.text, step.act)
			switch form {
			case "explicit":
				c.query("BEGIN")
				for _, key := range []string{a, b, d} {
					c.query("INSERT INTO t VALUES (" + key + ", 'w')")
				}
				got = c.query("COMMIT")
			case "insert":
				got = c.query(fmt.Sprintf("INSERT INTO t VALUES (%s, 'w'), (%s, 'w'), (%s, 'w')", a, b, d))
			case "pipeline":
				got = c.roundTrip(join(run(insertT, a, "w"), run(insertT, b, "w"), run(insertT, d, "w"))...)
			}
			select {
			case <-r.done:
			default:
				waitFor(t, "the harm is done", func() bool {
					select {
					case <-r.done:
						return true
					default:
						return false
					}
				})
			}
			t.Logf("%s %v %v: %s", form, step.text, step.act, got)
			if !strings.HasSuffix(got, "Z:I") {
				t.Errorf("%s, %s gave %s, want an answer that ends in Z:I", form, step.text, got)
			}
			answers = append(answers, open{fmt.Sprintf("user_id IN (%s, %s, %s)", a, b, d), got})
			c.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
			c.bye()
		}
	}
	k.atRest()
	k.recoverAll()
	for _, o := range answers {
		rows := k.rowsOf(o.where)
		all, none := rows == [3]int{1, 1, 1}, rows == [3]int{}
		failed := strings.Contains(o.answer, "E:")
		if !all && !none || failed && !strings.Contains(o.answer, "E:08007") && !none || !failed && !all {
			t.Errorf("rows %v after %s", rows, o.answer)
		}
	}
}

// TestFailedKeepsNoLocks: what a transaction has written on a shard is free for others as soon as it fails, whoever refused it.
func TestFailedKeepsNoLocks(t *testing.T) {
	k := newKit(t)
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c, other := k.connect(), k.connect()
	c.want("INSERT INTO t VALUES ("+a+", 'a'), ("+b+", 'b')", "C:INSERT 0 2 Z:I")
	write := "UPDATE t SET v = 'c' WHERE user_id = "
	for _, fails := range []string{
		"UPDATE t SET v = 1 / (user_id - user_id) WHERE user_id = " + b,
		"INSERT INTO t SELECT nextval('absent'), 'x'", // no shard hears of it
		"no SQL",
	} {
		c.query("BEGIN")
		c.want(write+a, "C:UPDATE 1 Z:T")
		if got := c.query(fails); !strings.HasPrefix(got, "E:") || !strings.HasSuffix(got, "Z:E") {
			t.Fatalf("%s: %s, want an answer that begins with E: and ends in Z:E", fails, got)
		}
		other.want(write+a, "C:UPDATE 1 Z:I")
		c.want("SELECT 1", "E:25P02 Z:E")
		c.want("ROLLBACK", "C:ROLLBACK Z:I")

		c.query("BEGIN")
		c.want(write+a, "C:UPDATE 1 Z:T")
		c.query("SAVEPOINT s")
		c.query(fails)
		c.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
		c.want("COMMIT", "C:COMMIT Z:I")
	}
	c.want("SELECT v FROM t WHERE user_id = "+a, "T D:c C:SELECT 1 Z:I")
	k.atRest()
}

// TestFailedHasNoMorePart: once a transaction has failed, nothing of it is done any more, by whatever it had begun.
func TestFailedHasNoMorePart(t *testing.T) {
	k := newKit(t)
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c := k.connect()
	c.want("INSERT INTO t VALUES ("+a+", 'a'), ("+b+", 'b')", "C:INSERT 0 2 Z:I")
	for _, write := range []string{"UPDATE t SET v = 'c'", "UPDATE t SET v = 'c' WHERE user_id = " + a} {
		for _, fails := range []string{"no SQL", "UPDATE t SET v = 1 / (user_id - user_id) WHERE user_id = " + b} {
			c.query("BEGIN")
			c.want("UPDATE t SET v = 'x' WHERE user_id = "+a, "C:UPDATE 1 Z:T")
			c.wantPipe("1 2 Z:T", parse("", write), bind("p", ""), syncM)
			c.query(fails)
			c.wantPipe("E:25P02 Z:E", executeM("p", 0), syncM)
			c.wantPipe("n Z:E", &pgproto3.Describe{ObjectType: 'P', Name: "p"}, syncM) // PostgreSQL refuses only to describe rows
			c.wantPipe("3 Z:E", &pgproto3.Close{ObjectType: 'P', Name: "p"}, syncM)
			c.want("ROLLBACK", "C:ROLLBACK Z:I")
		}
	}

	// What a pipeline without Sync has done stands in front of a simple Query.
	c.query("BEGIN")
	c.want("UPDATE t SET v = 'x' WHERE user_id = "+a, "C:UPDATE 1 Z:T")
	c.send(run("UPDATE t SET v = 'x' WHERE user_id = " + a)...)
	c.send(&pgproto3.Query{String: "no SQL"})
	if got := c.answer("Z"); !strings.HasPrefix(got, "1 2 C:UPDATE 1 E:") {
		t.Errorf(`answer("Z") = %s, want an answer that begins with 1 2 C:UPDATE 1 E:`, got)
	}
	c.want("ROLLBACK", "C:ROLLBACK Z:I")

	// The settings of the session are those from before the transaction, on every shard.
	c.query("SET search_path = public, pg_temp")
	c.query("BEGIN")
	c.want("UPDATE t SET v = 'x' WHERE user_id = "+a, "C:UPDATE 1 Z:T")
	c.want("RESET ALL", "C:RESET Z:T")
	c.query("no SQL")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	for _, key := range []string{a, b} {
		c.want("SELECT current_setting('search_path') FROM t WHERE user_id = "+key, "T D:public, pg_temp C:SELECT 1 Z:I")
	}
	c.want("SELECT v FROM t ORDER BY v", "T D:a D:b C:SELECT 2 Z:I")
	k.atRest()
}

func TestDeferredConstraintRefusesCommit(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("ALTER TABLE t ADD CONSTRAINT same UNIQUE (user_id, v) DEFERRABLE INITIALLY DEFERRED", "C:ALTER TABLE Z:I")
	c.want("ALTER TABLE t DROP CONSTRAINT t_pkey", "C:ALTER TABLE Z:I")
	for bad := range 3 {
		c.want("BEGIN", "C:BEGIN Z:T")
		for i := range 3 {
			c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 0))+", 'w')", "C:INSERT 0 1 Z:T")
		}
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(bad, 0))+", 'w')", "C:INSERT 0 1 Z:T")
		c.want("COMMIT", "E:23505 Z:I")
		k.checkOutcome("E:23505")
		if n := k.prepared(); n != 0 {
			t.Errorf("prepared() = %v, want 0", n)
		}
	}
	k.atRest()
}

// TestTwoPhaseUnderLocalRole: a transaction under SET LOCAL ROLE, as PostgREST makes them, leaves nothing prepared. Only the role that has prepared may commit.
func TestTwoPhaseUnderLocalRole(t *testing.T) {
	k := newKit(t)
	c := k.connectAs("plain")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SET LOCAL ROLE lent", "C:SET Z:T")
	for i := range 3 {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 5))+", 'w')", "C:INSERT 0 1 Z:T")
	}
	c.want("COMMIT", "C:COMMIT Z:I")
	if n := k.prepared(); n != 0 {
		t.Errorf("%d transactions stay prepared, with their locks", n)
	}
	k.checkOutcome("C:COMMIT")
}

// TestNotifyInWriteOverShards: a transaction with NOTIFY commits over several shards, although PostgreSQL cannot prepare it.
func TestNotifyInWriteOverShards(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	for i := 2; i >= 0; i-- {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 5))+", 'w')", "C:INSERT 0 1 Z:T")
	}
	c.want("NOTIFY news", "C:NOTIFY Z:T")
	got := c.query("COMMIT")
	if got != "C:COMMIT Z:I" {
		t.Errorf("COMMIT: %s", got)
	}
	k.checkOutcome(got)
}

// TestRowsCommitBeforeTheirEntries: who gets 23505 for a value must find the row that has it.
func TestRowsCommitBeforeTheirEntries(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	c.want("CREATE TABLE seats (user_id bigint PRIMARY KEY, seat int UNIQUE DEFERRABLE)", "C:CREATE TABLE Z:I") // its entries are exact
	a, b := itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	for i := range 20 {
		c.want(fmt.Sprintf("INSERT INTO seats VALUES (%d, %d)", k.keyOn(1, i), i), "C:INSERT 0 1 Z:I")
	}
	seats := k.ask(0, "SELECT seat FROM shardproxy_index.seats_seat_key")
	c.want("DELETE FROM seats", "C:DELETE 20 Z:I")
	for _, test := range []struct {
		name       string
		statements []string
	}{
		{"one row", []string{"INSERT INTO seats VALUES (" + b + ", " + seats[0] + ")"}},
		{"several rows", []string{"INSERT INTO seats VALUES (" + a + ", " + seats[0] + "), (" + b + ", " + seats[1] + ")"}},
		{
			"a row that was looked up", []string{
				"BEGIN", "SELECT FROM seats WHERE seat = " + seats[0], "SAVEPOINT a",
				"INSERT INTO seats VALUES (" + b + ", " + seats[0] + ")", "RELEASE a", "COMMIT",
			},
		},
	} {
		r := k.mid[0].on("COMMIT PREPARED", holdBack)
		done := make(chan string)
		go func() {
			var got string
			for _, sql := range test.statements {
				got = c.query(sql)
			}
			done <- got
		}()
		select {
		case <-r.done:
			other.want("SELECT count(*) FROM seats", fmt.Sprintf("T D:%d C:SELECT 1 Z:I", strings.Count(strings.Join(test.statements, ""), "(")))
		case got := <-done:
			t.Fatalf("%s: %s, and the entry did not commit last", test.name, got)
		}
		close(r.pass)
		if got := <-done; strings.Contains(got, "E:") {
			t.Errorf("%s: %s", test.name, got)
		}
		other.want("INSERT INTO seats VALUES ("+a+"0, "+seats[0]+")", "E:23505 Z:I")
		c.query("DELETE FROM seats")
	}
	k.atRest()
}

// TestManyFirstCommits: the first commits over several shards succeed while their sessions hold all backends of the pool.
func TestManyFirstCommits(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max = 2 })
	a, b := k.connect(), k.connect()
	for n, c := range []*client{a, b} {
		c.want("BEGIN", "C:BEGIN Z:T")
		for i := range 3 {
			c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, n))+", 'x')", "C:INSERT 0 1 Z:T")
		}
	}
	a.want("COMMIT", "C:COMMIT Z:I")
	b.want("COMMIT", "C:COMMIT Z:I")
	k.atRest()
}

// TestPipelineWithoutSyncThenQuery: a Query behind a pipeline without Sync ends the transaction of both, on all shards.
func TestPipelineWithoutSyncThenQuery(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	msgs := join(run(insertT, k.keyOn(0, 5), "w"), run(insertT, k.keyOn(1, 5), "w"), run(insertT, k.keyOn(2, 5), "w"))
	c.send(msgs[:len(msgs)-1]...)
	c.want("SELECT 1", "1 2 C:INSERT 0 1 1 2 C:INSERT 0 1 1 2 C:INSERT 0 1 T D:1 C:SELECT 1 Z:I")
	k.checkOutcome("C:INSERT 0 1") // ReadyForQuery has said that no transaction is open
	k.atRest()
}

// TestPipelineWithoutSyncFailsWithItsQuery: a pipeline without Sync is rolled back if the Query behind it fails, as in PostgreSQL.
func TestPipelineWithoutSyncFailsWithItsQuery(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.send(run(insertT, k.keyOn(0, 5), "w")...)
	c.want("SELECT 1/0", "1 2 C:INSERT 0 1 E:22012 Z:I")
	if got := k.rowsOf("true"); got != [3]int{} {
		t.Errorf("PostgreSQL has one transaction up to the end of the query; rows %v, want %v", got, [3]int{})
	}
	k.atRest()
}
