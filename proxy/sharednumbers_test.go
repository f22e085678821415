package proxy

import (
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// asking sends a query on a new connection, and returns once its request for numbers is in a line.
func (k *kit) asking(user, sql string) *client {
	k.t.Helper()
	c := k.connectAs(user)
	requests := k.srv.Stats.NumberRequests.Load()
	c.send(&pgproto3.Query{String: sql})
	waitFor(k.t, "the session asks for numbers", func() bool { return k.srv.Stats.NumberRequests.Load() > requests })
	return c
}

// together has the queries ask for their numbers while another request of the user is under way. So they share the next statement.
// The sequence ahead must exist.
func (k *kit) together(user string, queries ...string) (clients []*client) {
	k.t.Helper()
	rule := k.mid[0].on("nextval", holdBack)
	defer close(rule.pass)
	k.asking(user, "SELECT nextval('ahead')")
	<-rule.done
	for _, sql := range queries {
		clients = append(clients, k.asking(user, sql))
	}
	return clients
}

func wantAnswers(t *testing.T, clients []*client, want ...string) {
	t.Helper()
	for i, c := range clients {
		if got := c.answer("Z"); got != want[i] {
			t.Errorf("session %d: %s, want %s", i, got, want[i])
		}
	}
}

func number(n any) string { return fmt.Sprintf("T D:%v C:SELECT 1 Z:I", n) }

// TestNumbersShareAStatement: sessions that wait get their numbers from one statement, also those of different sequences.
func TestNumbersShareAStatement(t *testing.T) {
	k := newKit(t)
	k.connect().does("CREATE TABLE a (user_id int, id serial); CREATE TABLE b (user_id int, id int GENERATED ALWAYS AS IDENTITY); " +
		"CREATE SEQUENCE c CACHE 10; CREATE SEQUENCE ahead")
	var queries, want []string
	for i := 1; i <= 5; i++ {
		queries = append(queries, "INSERT INTO a VALUES (1) RETURNING id", "INSERT INTO b VALUES (2), (2) RETURNING id", "SELECT nextval('c')")
		want = append(want, fmt.Sprintf("T D:%d C:INSERT 0 1 Z:I", i), fmt.Sprintf("T D:%d D:%d C:INSERT 0 2 Z:I", 2*i-1, 2*i), number(10*i-9))
	}
	wantAnswers(t, k.together("app", queries...), want...)
	if got := k.srv.Stats.NumberStatements.Load(); got != 2 {
		t.Errorf("%d statements for one request and then %d, want 2", got, len(queries))
	}
}

// TestNumbersBesideErrors: a sequence that fails costs the other sessions of its statement no number.
func TestNumbersBesideErrors(t *testing.T) {
	k := newKit(t)
	k.connect().does(`CREATE SEQUENCE good; CREATE SEQUENCE short MAXVALUE 2; CREATE SEQUENCE round MAXVALUE 2 CYCLE; ` +
		`CREATE SEQUENCE closed; CREATE SEQUENCE updated;
		CREATE SEQUENCE gone; CREATE SEQUENCE swapped; CREATE SEQUENCE ahead; GRANT USAGE ON ahead, good, short, round TO plain; ` +
		`GRANT UPDATE ON updated TO plain`)
	k.ask(0, "DROP SEQUENCE gone, swapped; CREATE TABLE swapped ()") // the proxy does not know
	next := func(names ...string) (queries []string) {
		for _, name := range names {
			queries = append(queries, "SELECT nextval('"+name+"')")
		}
		return queries
	}
	wantAnswers(t, k.together("plain", next("good", "short", "short", "short", "round", "round", "round", "closed", "updated", "gone", "good")...),
		number(1), number(1), number(2), "E:2200H Z:I", number(1), number(2), number(1), "E:42501 Z:I", number(1), "E:42P01 Z:I", number(2))
	wantAnswers(t, k.together("plain", next("good", "swapped", "good")...), number(3), "E:42809 Z:I", number(4)) // the whole statement fails for a table

	c := k.connectAs("plain")
	c.does("SET ROLE lent")
	c.want("SELECT nextval('good')", "E:42501 Z:I")
}

// TestNumbersBesideALock: more sessions wait for a locked sequence than the pool has connections, and the others go on.
func TestNumbersBesideALock(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE SEQUENCE free; CREATE SEQUENCE locked; CREATE SEQUENCE ahead")
	c.want("BEGIN; ALTER SEQUENCE locked RESTART 100", "C:BEGIN C:ALTER SEQUENCE Z:T")
	const locked = "SELECT nextval('locked')"
	waiting := k.together("app", "SELECT nextval('free')", locked, locked, "SELECT nextval('free')")
	wantAnswers(t, []*client{waiting[0], waiting[3]}, number(1), number(2))
	waiting = waiting[1:3]
	for range 5 {
		waiting = append(waiting, k.asking("app", locked))
	}
	k.connect().want("SELECT nextval('free')", number(3))
	k.cancel(waiting[0])
	wantAnswers(t, waiting[:1], "E:57014 Z:I")
	c.want("COMMIT", "C:COMMIT Z:I")
	var got []string
	for _, w := range waiting[1:] {
		got = append(got, w.answer("Z"))
	}
	slices.Sort(got)
	for i := range got {
		if got[i] != number(100+i) {
			t.Errorf("answers after the lock: %q, want the numbers from 100", got)
			break
		}
	}

	c.want("BEGIN; DROP SEQUENCE locked", "C:BEGIN C:DROP SEQUENCE Z:T")
	waiting = []*client{k.asking("app", locked)}
	waitFor(t, "a backend waits for the lock", func() bool { return k.running("SELECT pg_catalog.pg_sequence_last_value") == 1 })
	k.cancel(waiting[0])
	wantAnswers(t, waiting, "E:57014 Z:I")
	waitFor(t, "no backend waits for a session that has left", func() bool { return k.running("SELECT pg_catalog.pg_sequence_last_value") == 0 })
	waiting = []*client{k.asking("app", locked)}
	c.want("COMMIT", "C:COMMIT Z:I")
	wantAnswers(t, waiting, "E:42P01 Z:I")
}

// TestBlocksNeedNoRoundTrip: with CACHE, most numbers come from the session's block. Privileges still count.
func TestBlocksNeedNoRoundTrip(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE SEQUENCE s CACHE 100")
	for i := 1; i <= 300; i++ {
		c.want("SELECT nextval('s')", number(i))
	}
	if got := k.srv.Stats.NumberRequests.Load(); got > 150 { // 3, and one for each lease that has run out
		t.Errorf("%d requests for 300 numbers in blocks of 100, want few", got)
	}

	c.does("GRANT USAGE ON s TO plain")
	plain := k.connectAs("plain")
	plain.want("SELECT nextval('s')", number(301))
	plain.does("SET ROLE lent")
	plain.want("SELECT nextval('s')", "E:42501 Z:I")
	plain.does("RESET ROLE")
	plain.want("SELECT nextval('s')", number(302))
	c.does("REVOKE USAGE ON s FROM plain")
	plain.want("SELECT nextval('s')", "E:42501 Z:I")
}

// TestBlocksEnd: a block ends with its sequence's version, through a proxy that hears no news of the change.
func TestBlocksEnd(t *testing.T) {
	k := newKit(t)
	const create = "CREATE TABLE b (user_id int, id int GENERATED ALWAYS AS IDENTITY (CACHE 50))"
	other := k.beside(func(*cluster.Config) {}).connect()
	other.does(create)
	c := k.connect()
	inserts := func(ids ...int) {
		t.Helper()
		for _, id := range ids {
			c.want("INSERT INTO b VALUES (1) RETURNING id", fmt.Sprintf("T D:%d C:INSERT 0 1 Z:I", id))
		}
	}
	inserts(1, 2)
	other.does("TRUNCATE b RESTART IDENTITY")
	inserts(1, 2)
	other.does("ALTER TABLE b ALTER id RESTART 500")
	inserts(500, 501)
	other.does("DROP TABLE b; " + create)
	inserts(1, 2)
	other.does("ALTER TABLE b ADD v text")
	inserts(3)
}
