package proxy

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/topology"
)

// leastCost runs f a few times, and returns the fewest statements and writes that the shards have got for one run. The proxy's own work only adds to them.
func (k *kit) leastCost(f func(run int)) (statements, writes int64) {
	sum := func() (statements, writes int64) {
		for _, m := range k.mid {
			statements, writes = statements+m.statements.Load(), writes+m.asked.Load()
		}
		return statements, writes
	}
	statements, writes = 1<<62, 1<<62
	for run := range 4 {
		s0, w0 := sum()
		f(run)
		s1, w1 := sum()
		statements, writes = min(statements, s1-s0), min(writes, w1-w0)
	}
	return statements, writes
}

// leastIDs is leastCost for transaction ids.
func (k *kit) leastIDs(f func()) int {
	next := func() int {
		n, _ := strconv.Atoi(k.ask(0, "SELECT pg_snapshot_xmax(pg_current_snapshot())")[0])
		return n
	}
	least := 1 << 30
	for range 3 {
		before := next()
		f()
		least = min(least, next()-before)
	}
	return least
}

// valuesOn returns numbers whose entries a shard has, if they are the only column of an index.
func (k *kit) valuesOn(shard int) (values []string) {
	for _, row := range k.ask(0, "SELECT g || ' ' || hash_record_extended(ROW(g), 8816678312871386365) FROM generate_series(1, 300) g") {
		value, text, _ := strings.Cut(row, " ")
		if place, _ := strconv.ParseInt(text, 10, 64); k.srv.Snapshot().Owner(topology.HashInt(place)) == topology.ShardID(shard) {
			values = append(values, value)
		}
	}
	return values
}

func (k *kit) wantEntriesRight() {
	k.t.Helper()
	k.srv.Entries.Sweep(k.t.Context())
	found, err := k.srv.Uniques().Check(k.t.Context())
	for _, d := range found {
		if d.Err != nil || d.Missing+d.Orphans > 0 {
			k.t.Errorf("index %s: %v, %v", d.Unique.Name, &d, d.Err)
		}
	}
	if err != nil {
		k.t.Error(err)
	}
}

func TestEntriesAreCheap(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE seats (user_id bigint NOT NULL, seat int UNIQUE)")
	c.does("CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint NOT NULL)")
	c.does("CREATE TABLE likes (user_id bigint NOT NULL, post_id int REFERENCES posts)") // so that each report checks keys
	const insert = "INSERT INTO seats VALUES ($1, $2)"
	user := itoa(k.keyOn(1, 0))
	literal := func(seat string) string { return "INSERT INTO seats VALUES (" + user + ", " + seat + ")" }
	c.wantPipe("1 Z:I", parse("named", insert), syncM)
	own, away := k.valuesOn(1), k.valuesOn(0)
	for name, form := range map[string]struct {
		statements int64
		insert     func(seat string)
	}{
		"simple":  {5, func(seat string) { c.want(literal(seat), "C:INSERT 0 1 Z:I") }},
		"unnamed": {5, func(seat string) { c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run(insert, user, seat))...) }},
		"named": {5, func(seat string) {
			c.wantPipe("2 n C:INSERT 0 1 Z:I", bind("", "named", user, seat), &pgproto3.Describe{ObjectType: 'P'}, executeM("", 0), syncM)
		}},
		"block": {6, func(seat string) { c.does("BEGIN"); c.does(literal(seat)); c.does("COMMIT") }},
	} {
		statements, writes := k.leastCost(func(run int) { form.insert(own[run]) })
		if t.Logf("%s, own shard: %d statements in %d writes", name, statements, writes); statements != form.statements {
			t.Errorf("%s: an entry on the row's shard costs %d statements, want %d", name, statements, form.statements)
		}
		statements, writes = k.leastCost(func(run int) { form.insert(away[run]) })
		if t.Logf("%s, other shard: %d statements in %d writes", name, statements, writes); statements != form.statements {
			t.Errorf("%s: an entry on another shard costs %d statements, want %d", name, statements, form.statements)
		}
		own, away = own[4:], away[4:]
	}
	if statements, _ := k.leastCost(func(run int) {
		k.ask(0, "SELECT setval('posts_id_seq', "+away[run]+", false)")
		c.does("INSERT INTO posts (user_id) VALUES (" + user + ")")
	}); statements > 6 {
		t.Errorf("an INSERT with a serial id costs %d statements, want at most 6", statements)
	}
	k.wantEntriesRight()
	k.atRest()
}

func TestEntriesOnTheOwnShard(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE seats (user_id bigint NOT NULL, seat int UNIQUE, rank int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	here, there, own := itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0)), k.valuesOn(1)
	c.does("INSERT INTO seats VALUES (" + there + ", " + own[0] + ", " + own[0] + ")")

	taken := "INSERT INTO seats VALUES (" + here + ", " + own[0] + ") RETURNING seat"
	c.want(taken, "E:23505 Z:I")
	c.wantPipe("1 2 E:23505 Z:I", join(run(taken))...)
	c.wantDetail(taken, "23505", "Key (seat)=("+own[0]+") already exists.")
	c.want("BEGIN; SAVEPOINT s; "+taken, "C:BEGIN C:SAVEPOINT E:23505 Z:E")
	c.want("ROLLBACK TO s; INSERT INTO seats VALUES ("+here+", 1 / 0)", "C:ROLLBACK E:22012 Z:E")
	c.want("ROLLBACK TO s; INSERT INTO seats VALUES ("+here+", NULL, "+own[0]+")", "C:ROLLBACK C:INSERT 0 1 Z:T")
	c.wantDetail("COMMIT", "23505", "Key (rank)=("+own[0]+") already exists.")

	c.does(fmt.Sprintf("INSERT INTO seats VALUES (%s, NULL, %s), (%[1]s, NULL, %[3]s)", here, own[1], own[2]))
	c.want(fmt.Sprintf("UPDATE seats SET rank = %s + %s - rank WHERE user_id = %s", own[1], own[2], here), "C:UPDATE 2 Z:I")
	k.wantEntriesRight()
	c.want("DELETE FROM seats WHERE user_id = "+here, "C:DELETE 2 Z:I")
	k.wantEntriesRight()
	k.atRest()
}

// TestEntryOutlastsALostConnection loses a connection at each step of an INSERT.
func TestEntryOutlastsALostConnection(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE seats (user_id bigint NOT NULL, seat int UNIQUE)")
	seats := k.valuesOn(2)
	for _, step := range []struct {
		shard int
		text  string
	}{{1, "shardproxy_hints"}, {2, "ENTRY"}, {1, "COMMIT"}} {
		for _, act := range []harm{cutBefore, cutAfter} {
			r := k.mid[step.shard].on(strings.Replace(step.text, "ENTRY", ","+seats[0]+")", 1), act)
			got := c.query("INSERT INTO seats VALUES (" + itoa(k.keyOn(1, 0)) + ", " + seats[0] + ")")
			<-r.done
			waitFor(t, "what is left over ends", func() bool { return k.prepared() == 0 })
			if rows := k.count(1, "SELECT 1 FROM seats WHERE seat = "+seats[0]); (rows == 1) != (got == "C:INSERT 0 1 Z:I") {
				t.Errorf("%s, %v: %d rows after %s", step.text, act, rows, got)
			}
			seats = seats[1:]
		}
	}
	k.wantEntriesRight()

	c.does("BEGIN")
	c.does("INSERT INTO seats VALUES (" + itoa(k.keyOn(2, 0)) + ", " + seats[0] + ")")
	k.mid[2].on("COMMIT", cutAfter)
	c.want("COMMIT", "C:COMMIT Z:I") // in one phase: the report has given the transaction's id
}

// TestDeleteWaitsForAPreparedEntry deletes a row whose entry is not committed yet.
func TestDeleteWaitsForAPreparedEntry(t *testing.T) {
	k := newKit(t)
	writer, remover := k.connect(), k.connect()
	writer.does("CREATE TABLE seats (user_id bigint NOT NULL, seat int UNIQUE DEFERRABLE)")
	user := itoa(k.keyOn(1, 0))
	writer.does("BEGIN; INSERT INTO seats VALUES (" + user + ", " + k.valuesOn(2)[0] + ")")
	finish := k.halfCommitted(writer, 2)
	remover.send(&pgproto3.Query{String: "DELETE FROM seats WHERE user_id = " + user})
	k.awaitAdvisoryWait()
	finish()
	if got := remover.answer("Z"); got != "C:DELETE 1 Z:I" {
		t.Errorf("DELETE = %s, want one row", got)
	}
	k.wantEntriesRight()
}

func TestShardsWithoutChangesGetNoID(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	here, there := itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	c.does("INSERT INTO t VALUES (" + here + ", 'a')")
	for sql, want := range map[string]int{
		"UPDATE t SET v = v WHERE v = 'b'":                                        0,
		"DELETE FROM t WHERE v = 'b'":                                             0,
		"BEGIN; DELETE FROM t WHERE user_id = " + there + "; COMMIT":              0,
		"UPDATE t SET v = v WHERE v = 'a'":                                        1,
		"DELETE FROM t WHERE user_id = " + there + "; UPDATE t SET v = v":         1,
		"SELECT pg_advisory_xact_lock(1); UPDATE t SET v = v":                     1,
		"WITH w AS (UPDATE t SET v = v RETURNING 1) SELECT count(*) FROM w":       1,
		"INSERT INTO t VALUES (" + there + ", 'b'); DELETE FROM t WHERE v = 'b';": 1,
		"NOTIFY news; UPDATE t SET v = v":                                         2,
	} {
		if got := k.leastIDs(func() { c.does(sql) }); got != want {
			t.Errorf("%s uses %d transaction ids, want %d", sql, got, want)
		}
	}

	for _, first := range []string{"UPDATE t SET v = 'b' WHERE v = 'c'", "DELETE FROM t WHERE v = 'c' AND user_id = " + here} {
		c.does("BEGIN; " + first + "; UPDATE t SET v = v WHERE user_id = " + here)
		k.mid[1].on("COMMIT", cutAfter)
		c.want("COMMIT", "C:COMMIT Z:I")
	}
	k.atRest()
}

// TestLocksWithoutChangesLast holds back the last step of a commit in one phase, and of one in two.
func TestLocksWithoutChangesLast(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	for last, rows := range map[string]string{
		"COMMIT":          fmt.Sprintf("(%d)", k.keyOn(2, 0)),
		"COMMIT PREPARED": fmt.Sprintf("(%d), (%d)", k.keyOn(1, 1), k.keyOn(2, 1)),
	} {
		c.does("BEGIN; SELECT pg_advisory_xact_lock(1); INSERT INTO t VALUES " + rows)
		rule := k.mid[2].on(last, holdBack)
		c.send(&pgproto3.Query{String: "COMMIT"})
		<-rule.done
		other.want("SELECT pg_try_advisory_xact_lock(1)", "T D:f C:SELECT 1 Z:I")
		close(rule.pass)
		if got := c.answer("Z"); got != "C:COMMIT Z:I" {
			t.Errorf("COMMIT = %s, want success", got)
		}
	}
	k.atRest()
}

// TestIdentityIsAskedOnce leaves out the question for the transaction's id behind a write that is always followed by a report.
func TestIdentityIsAskedOnce(t *testing.T) {
	k := newKit(t)
	c, user := k.connect(), itoa(k.keyOn(1, 0))
	c.does("CREATE TABLE notes (id serial PRIMARY KEY, user_id bigint NOT NULL, n int)")
	c.does("INSERT INTO notes (user_id) VALUES (" + user + ")")
	both := func(int) {
		for _, sql := range []string{
			"BEGIN", "UPDATE notes SET n = 1 WHERE user_id = " + user, "DELETE FROM notes WHERE n = 0 AND user_id = " + user, "COMMIT",
		} {
			c.does(sql)
		}
	}
	first, _ := k.leastCost(both)
	for run := range 16 {
		both(run)
	}
	if later, _ := k.leastCost(both); later != first-1 {
		t.Errorf("the transaction takes %d statements at first and %d later, want one less", first, later)
	}
}
