package proxy

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// TestLookUpInOneSnapshot changes unique values behind a transaction that has already seen the rows.
func TestLookUpInOneSnapshot(t *testing.T) {
	k := newKit(t)
	a, b := k.connect(), k.connect()
	a.want("CREATE TABLE logins (user_id bigint PRIMARY KEY, email text UNIQUE)", "C:CREATE TABLE Z:I")
	key := itoa(k.keyOn(0, 0))
	a.want("INSERT INTO logins VALUES ("+key+", 'e0')", "C:INSERT 0 1 Z:I")
	for i := range int64(8) { // some of the entries are on another shard than the row
		old := "e" + itoa(i)
		a.want("BEGIN ISOLATION LEVEL "+[]string{"REPEATABLE READ", "SERIALIZABLE"}[i%2], "C:BEGIN Z:T")
		a.want("SELECT email FROM logins WHERE user_id = "+key, "T D:"+old+" C:SELECT 1 Z:T")
		b.want("UPDATE logins SET email = 'e"+itoa(i+1)+"' WHERE user_id = "+key, "C:UPDATE 1 Z:I")
		a.want("SELECT email FROM logins WHERE email = '"+old+"'", "T D:"+old+" C:SELECT 1 Z:T")
		a.wantPipe("1 2 D:"+old+" C:SELECT 1 Z:T", join(run("SELECT email FROM logins WHERE email = $1", old))...)
		a.want("DELETE FROM logins WHERE email = '"+old+"'", "E:40001 Z:E")
		a.want("ROLLBACK", "C:ROLLBACK Z:I")
	}
}

// TestLookUpAsksOneShard finds rows under a limit that refuses a statement on several shards.
func TestLookUpAsksOneShard(t *testing.T) {
	c := newKit(t).beside(func(c *cluster.Config) { c.Scatters.Shards = 1 }).connect()
	for _, sql := range []string{
		"CREATE TABLE members (user_id bigint PRIMARY KEY, email varchar(40), nick text, gone date, " +
			"born date UNIQUE, token bytea UNIQUE, team int, number int, UNIQUE (team, number))",
		"CREATE UNIQUE INDEX members_email ON members (lower(email))",
		"CREATE UNIQUE INDEX members_nick ON members (nick) WHERE gone IS NULL",
		"INSERT INTO members VALUES (7, 'Ann@x', 'ann', NULL, '2000-01-02', 'abc', 1, 2)",
	} {
		if got := c.query(sql); strings.Contains(got, "E:") {
			t.Fatalf("%s: %s", sql, got)
		}
	}
	c.want("SELECT user_id FROM members WHERE nick = 'ann'", "E:42501 Z:I")
	c.want("SELECT user_id FROM members WHERE born = 'never'", "E:22007 Z:I")
	for _, test := range []struct{ where, value, index string }{
		{"lower(email) = $1", "ann@x", "members_email"},
		{"lower(m.email) = lower($1)", "ANN@x", "members_email"},
		{"nick = $1 AND gone IS NULL", "ann", "members_nick"},
		{"born = $1", "Jan 2, 2000", "members_born_key"},
		{"born = ANY ($1)", "{2000-01-02,2000-01-03,NULL}", "members_born_key"},
		{"token IN ($1, 'x')", `\x616263`, "members_token_key"},
		{"team IN (1, 3) AND number IN (4, $1)", "2", "members_team_number_key"},
	} {
		sql := "SELECT user_id FROM members m WHERE " + test.where
		c.wantPipe("1 2 D:7 C:SELECT 1 Z:I", join(run(sql, test.value))...)
		c.want(strings.Replace(sql, "$1", "'"+test.value+"'", 1), "T D:7 C:SELECT 1 Z:I")
		if got := c.query("EXPLAIN (SHARDPROXY) " + sql); !strings.Contains(got, "Shards: found by global index "+test.index) {
			t.Errorf("EXPLAIN of %s = %s, want index %s", sql, got, test.index)
		}
	}
}

// beginWithEntries begins a transaction that writes its entries itself, and so commits in two phases.
const beginWithEntries = "BEGIN ISOLATION LEVEL SERIALIZABLE; "

// TestLookUpBesideLateCommit commits an entry between the read that misses it and the question for prepared transactions.
func TestLookUpBesideLateCommit(t *testing.T) {
	k := newKit(t)
	writer, reader := k.connect(), k.beside(func(*cluster.Config) {}).connect() // the writer's proxy needs no look-up
	id := int64(1)
	for k.srv.Snapshot().Owner(topology.HashInt(topology.HashInt(id).Signed())) != 1 { // its entry is on the second shard
		id++
	}
	writer.does("CREATE TABLE tickets (id bigint PRIMARY KEY, user_id bigint NOT NULL)")
	reader.does("SELECT id FROM tickets WHERE id = 0")
	writer.does(beginWithEntries + "INSERT INTO tickets VALUES (" + itoa(id) + ", " + itoa(k.keyOn(2, 0)) + ")")
	finish := k.halfCommitted(writer, 1)
	question := k.mid[1].on("'100 ms'", holdBack)
	reader.send(&pgproto3.Query{String: "DELETE FROM tickets WHERE id = " + itoa(id)})
	<-question.done
	finish()
	close(question.pass)
	if got := reader.answer("Z"); got != "C:DELETE 1 Z:I" {
		t.Errorf("DELETE = %s, want C:DELETE 1 Z:I", got)
	}
	k.atRest()
}

// TestLookUpOfRowThatWasSeen: a client has seen a row whose entry is only prepared, and asks for it by its id at once.
func TestLookUpOfRowThatWasSeen(t *testing.T) {
	k := newKit(t)
	writer, reader := k.connect(), k.beside(func(*cluster.Config) {}).connect() // the writer's proxy needs no look-up
	id := int64(1)
	for k.srv.Snapshot().Owner(topology.HashInt(topology.HashInt(id).Signed())) != 1 { // its entry is on the second shard
		id++
	}
	writer.does("CREATE TABLE tickets (id bigint PRIMARY KEY, user_id bigint NOT NULL)")
	reader.does("SELECT id FROM tickets WHERE id = 0")
	writer.does(beginWithEntries + "INSERT INTO tickets VALUES (" + itoa(id) + ", " + itoa(k.keyOn(2, 0)) + ")")
	finish := k.halfCommitted(writer, 1)
	reader.want("SELECT id FROM tickets WHERE id = "+itoa(id), "T D:"+itoa(id)+" C:SELECT 1 Z:I")
	finish()
	k.atRest()
}

// TestEntryNewerThanTheSnapshot deletes a row whose entry the transaction does not see. The entry would stay for ever.
func TestEntryNewerThanTheSnapshot(t *testing.T) {
	k := newKit(t)
	writer, c := k.connect(), k.connect()
	id := int64(1)
	for k.srv.Snapshot().Owner(topology.HashInt(topology.HashInt(id).Signed())) != 1 {
		id++
	}
	writer.does("CREATE TABLE tickets (id bigint PRIMARY KEY, user_id bigint NOT NULL)")
	c.does("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM tickets WHERE user_id = " + itoa(k.keyOn(1, 0)))
	writer.does("INSERT INTO tickets VALUES (" + itoa(id) + ", " + itoa(k.keyOn(2, 0)) + ")")
	c.want("DELETE FROM tickets WHERE user_id = "+itoa(k.keyOn(2, 0)), "E:40001 Z:E")
	c.does("ROLLBACK")
	k.wantEntriesRight()
}

// TestJoinPassesValuesOn joins to a table that has more rows than a statement may gather.
func TestJoinPassesValuesOn(t *testing.T) {
	k := newKit(t).beside(func(c *cluster.Config) { c.FinishRows = 10 })
	c := k.connect()
	c.want("CREATE TABLE writers (user_id bigint PRIMARY KEY, email text UNIQUE, name text)", "C:CREATE TABLE Z:I")
	c.want("CREATE TABLE notes (user_id bigint PRIMARY KEY, author text, editor int)", "C:CREATE TABLE Z:I")
	for i := range int64(12) {
		c.want(strings.ReplaceAll("INSERT INTO writers VALUES (?, 'e?', 'e?')", "?", itoa(i)), "C:INSERT 0 1 Z:I")
	}
	c.want("INSERT INTO notes VALUES (3, 'e5', 5)", "C:INSERT 0 1 Z:I")
	for _, from := range []string{
		"notes n JOIN writers w ON w.email = n.author WHERE n.user_id = $1",
		"notes n LEFT JOIN writers w ON w.user_id = n.editor WHERE n.user_id = $1",
		"writers w, notes n WHERE w.name = n.author AND n.user_id = $1",
		"writers w WHERE email IN (SELECT author FROM notes WHERE user_id = $1)",
		"writers w WHERE email = (SELECT author FROM notes WHERE user_id = $1)",
		"writers w WHERE EXISTS (SELECT * FROM notes n WHERE n.author = w.email AND n.user_id = $1)",
		"notes n LEFT JOIN LATERAL (SELECT x.user_id FROM (SELECT * FROM writers x WHERE x.email = n.author LIMIT 1) x) w ON true WHERE n.user_id = $1",
		"(SELECT * FROM notes WHERE user_id = $1 LIMIT 5) n JOIN (SELECT name, max(user_id) AS user_id FROM writers GROUP BY name) w ON w.name = n.author",
		"(SELECT (SELECT user_id FROM writers WHERE email = author) AS user_id FROM notes WHERE user_id = $1) w",
	} {
		sql := "SELECT w.user_id FROM " + from
		for range 2 { // the second time the types are known
			c.wantPipe("1 2 D:5 C:SELECT 1 Z:I", join(run(sql, "3"))...)
			c.want(strings.Replace(sql, "$1", "3", 1), "T D:5 C:SELECT 1 Z:I")
		}
	}
	const want = "rows with the values of part 1, found by global index writers_email_key"
	if got := c.query("EXPLAIN (SHARDPROXY) SELECT 1 FROM notes n JOIN writers w ON w.email = n.author WHERE n.user_id = 3"); !strings.Contains(got, want) {
		t.Errorf("EXPLAIN = %s, want %s", got, want)
	}
}

// TestRelatedRowsNeedOnlyTheirShards loads related rows under limits that refuse a statement on further shards, and the gathering of a large column.
func TestRelatedRowsNeedOnlyTheirShards(t *testing.T) {
	k := newKit(t)
	c, payee, artist := k.connect(), itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	c.does("CREATE TABLE songs (id int PRIMARY KEY, user_id bigint NOT NULL, title text, lyrics text)")
	c.does("CREATE TABLE payouts (user_id bigint NOT NULL, id int, song_id int)")
	c.does("INSERT INTO songs VALUES (7, " + artist + ", 'seven', repeat('la', 100000))")
	c.does("INSERT INTO payouts VALUES (" + payee + ", 1, 7), (" + payee + ", 2, NULL), (" + payee + ", 3, 8)")
	for _, test := range []struct {
		name, rest, want string
		shards           int
	}{
		{"a song of another shard", "AND p.id = 1", "seven", 2},
		{"no value", "AND p.id = 2", "none", 1},
		{"a value without a song", "AND p.id = 3", "none", 1},
		{"a song behind the limit", "ORDER BY p.id DESC LIMIT 1", "none", 1},
	} {
		t.Run(test.name, func(*testing.T) {
			limited := k.beside(func(c *cluster.Config) { c.Scatters.Shards, c.FinishBytes = test.shards, 100_000 }).connect()
			limited.want("SELECT coalesce(x.title, 'none') FROM payouts p LEFT JOIN LATERAL (SELECT * FROM songs s WHERE s.id = p.song_id LIMIT 1) x ON true"+
				" WHERE p.user_id = "+payee+" "+test.rest, "T D:"+test.want+" C:SELECT 1 Z:I")
		})
	}
}

// TestLookUpOfRepeatedValues finds rows by an index that is not unique, under a limit that refuses a statement on all shards.
func TestLookUpOfRepeatedValues(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.does("CREATE TABLE orders (user_id bigint, at timestamptz, code text, note text, PRIMARY KEY (user_id, at))")
	c.does("INSERT INTO orders VALUES (" + a + ", '2001-01-01', 'x'), (" + a + ", '2001-01-02', 'x'), (" + b +
		", '2001-01-01', 'x'), (" + b + ", '2001-01-02', NULL)")
	c.does("SET timezone = 'Asia/Tokyo'")
	c.does("CREATE INDEX CONCURRENTLY orders_code_shardproxy ON orders (code)")
	c.does("CREATE INDEX orders_note_shardproxy ON orders (lower(note))")
	narrow := k.beside(func(c *cluster.Config) { c.Scatters.Shards = 2 }).connect()
	narrow.want("SELECT count(*) FROM orders WHERE code = 'x'", "T D:3 C:SELECT 1 Z:I")
	narrow.want("UPDATE orders SET at = at + '1 hour', note = 'Y' WHERE code = 'x'", "C:UPDATE 3 Z:I")
	c.want("DELETE FROM orders WHERE user_id = "+a+" AND at < '2001-01-02'", "C:DELETE 1 Z:I")
	c.want("INSERT INTO orders VALUES ("+b+", '2001-01-05', 'x') ON CONFLICT DO NOTHING", "C:INSERT 0 1 Z:I")
	narrow.want("SELECT count(*) FROM orders WHERE code = 'x'", "T D:3 C:SELECT 1 Z:I")
	narrow.want("SELECT count(*) FROM orders WHERE lower(note) = 'y'", "T D:2 C:SELECT 1 Z:I")
	check := func(indexes int) {
		t.Helper()
		found, err := k.srv.Uniques().Check(t.Context())
		if err != nil || len(found) != indexes || slices.ContainsFunc(found, func(d globalindex.Difference) bool { return d.Err != nil || d.Differs() }) {
			t.Errorf("Check() = %+v, %v, want %d indexes whose entries agree with the rows", found, err, indexes)
		}
	}
	check(2)
	c.does("ALTER TABLE orders RENAME at TO placed")
	c.does("ALTER INDEX orders_note_shardproxy RENAME TO orders_note")
	c.does("UPDATE orders SET placed = placed + '1 hour'")
	check(1)
	c.does("ALTER TABLE orders DROP CONSTRAINT orders_pkey")
	c.want("SELECT count(*) FROM orders WHERE code = 'x'", "T D:3 C:SELECT 1 Z:I")
	check(0)
	if got := k.ask(0, "SELECT tablename FROM pg_tables WHERE schemaname = 'shardproxy_index'"); len(got) > 0 {
		t.Errorf("the shard still has the entries %v, want none", got)
	}
}

// TestLookUpAtExecute: the entries that Bind has looked up are gone when Execute comes in a later round. COPY of a write looks up, too.
func TestLookUpAtExecute(t *testing.T) {
	k := newKit(t)
	c, a, b := k.connect(), itoa(k.keyOn(0, 0)), itoa(k.keyOn(2, 0))
	c.does("CREATE TABLE members (user_id bigint, email text UNIQUE)")
	c.does("INSERT INTO members VALUES (" + itoa(k.keyOn(1, 0)) + ", 'ann')")
	insert := "INSERT INTO members VALUES (" + a + ", 'ann'), (" + b + ", 'bob') ON CONFLICT (email) DO NOTHING"
	c.want("BEGIN", "C:BEGIN Z:T")
	c.wantPipe("1 2 Z:T", &pgproto3.Parse{Name: "s", Query: insert}, &pgproto3.Bind{DestinationPortal: "p", PreparedStatement: "s"}, &pgproto3.Sync{})
	c.wantPipe("C:INSERT 0 1 Z:T", &pgproto3.Execute{Portal: "p"}, &pgproto3.Sync{})
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := c.roundTrip(join(run("COPY (" + insert + " RETURNING email) TO STDOUT"))...); !strings.HasSuffix(got, "C:COPY 1 Z:I") {
		t.Errorf("COPY of the INSERT = %s, want C:COPY 1 Z:I at its end", got)
	}
	c.want("SELECT email FROM members ORDER BY 1", "T D:ann D:bob C:SELECT 2 Z:I")
	k.atRest()
}
