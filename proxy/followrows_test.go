package proxy

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/cluster"
)

// albumKit has albums with songs and their spins on the shards, and in one plain database. U0, U1 and U2 in a statement are users of the three shards.
type albumKit struct {
	*kit
	users   *strings.Replacer
	watcher *client // of pg_locks
}

var albumRows = []string{
	"DELETE FROM marks", "DELETE FROM fans", "DELETE FROM albums",
	"INSERT INTO albums VALUES (1, U1, 'a1'), (2, U1, 'a2'), (8, U2, 'a8'), (9, U0, 'a9')",
	"INSERT INTO songs VALUES (1, 1), (2, 1), (3, 2), (9, 9)", "INSERT INTO spins VALUES (1), (1), (3)",
}

const albumState = "SELECT (SELECT string_agg(a::text, '' ORDER BY id) FROM albums a), (SELECT string_agg(s::text, '' ORDER BY id) FROM songs s)," +
	" (SELECT string_agg(p::text, '' ORDER BY song_id) FROM spins p), (SELECT count(*) FROM marks)"

func newAlbumKit(t *testing.T) *albumKit {
	t.Helper()
	k := &albumKit{kit: newKit(t)}
	k.users = strings.NewReplacer("U0", itoa(k.keyOn(0, 0)), "U1", itoa(k.keyOn(1, 0)), "U2", itoa(k.keyOn(2, 0)))
	k.watcher = k.directTo("postgres")
	k.watcher.does("CREATE SCHEMA albums")
	t.Cleanup(func() { k.watcher.does("DROP SCHEMA albums CASCADE") })
	for _, c := range []*client{k.connect(), k.plain()} {
		k.do(c, "CREATE TABLE albums (id int PRIMARY KEY, user_id bigint NOT NULL, name text UNIQUE, n int NOT NULL DEFAULT 0)",
			"CREATE TABLE songs (id int PRIMARY KEY, album_id int NOT NULL REFERENCES albums ON DELETE CASCADE, n int NOT NULL DEFAULT 0)",
			"CREATE TABLE spins (song_id int NOT NULL REFERENCES songs ON DELETE CASCADE, n int NOT NULL DEFAULT 0)",
			"CREATE TABLE marks (user_id bigint PRIMARY KEY, song_id int NOT NULL REFERENCES songs)",
			"CREATE TABLE fans (user_id bigint NOT NULL, album int)",
			"CREATE FUNCTION count_fan() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE albums SET n = n + 1 WHERE id = NEW.album; RETURN NULL; END $$",
			"CREATE TRIGGER count_fan AFTER INSERT ON fans FOR EACH ROW EXECUTE FUNCTION count_fan()")
		k.do(c, albumRows...)
	}
	return k
}

// second is another proxy, behind the same middlemen.
func (k *albumKit) second() *kit { return k.beside(func(*cluster.Config) {}) }

func (k *albumKit) plain() *client {
	c := k.directTo("postgres")
	c.does("SET search_path = albums")
	return c
}

func (k *albumKit) do(c *client, statements ...string) {
	k.t.Helper()
	for _, sql := range statements {
		c.does(k.users.Replace(sql))
	}
}

// behind sends messages, and calls release when a backend waits for a lock or a cut, or the answer has come. It returns the answer.
func (k *albumKit) behind(c *client, messages []pgproto3.FrontendMessage, release func()) (answer string, waited bool) {
	k.t.Helper()
	c.send(messages...)
	answered := make(chan string, 1)
	go func() { answered <- c.answer("Z") }()
	waitFor(k.t, "a backend waits for a lock", func() bool {
		waited = k.watcher.value("SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted) "+
			"OR EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')") == "t"
		return waited || len(answered) > 0
	})
	release()
	return <-answered, waited
}

// askings are the ways in which a client can send a statement.
var askings = []struct {
	name     string
	begins   bool
	messages func(sql string) []pgproto3.FrontendMessage
}{
	{"simple", false, asQuery},
	{"extended", false, asPipeline},
	{"simple in a transaction", true, asQuery},
	{"extended in a transaction", true, asPipeline},
	{"behind a write, with a named portal and Flush", false, func(sql string) []pgproto3.FrontendMessage {
		return join(run("UPDATE songs SET n = n + 10 WHERE id = 9"),
			[]pgproto3.FrontendMessage{parse("", sql), bind("p", ""), flushM, executeM("p", 0)})
	}},
}

func asQuery(sql string) []pgproto3.FrontendMessage {
	return []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}
}

func asPipeline(sql string) []pgproto3.FrontendMessage {
	return []pgproto3.FrontendMessage{parse("", sql), bind("", ""), &pgproto3.Describe{ObjectType: 'P'}, executeM("", 0), syncM}
}

// TestRowsAreFollowed has one kit for its parts, because the upgrade takes long. The first two need tables whose rows have never moved.
func TestRowsAreFollowed(t *testing.T) {
	k := newAlbumKit(t)
	for i, part := range []func(){k.costs, k.cannotFollow, k.writeFollows, k.halfCommittedMove, k.underLoad} {
		began := time.Now()
		part()
		t.Logf("part %d took %v", i+1, time.Since(began))
	}
}

// costs counts the statements that shards get for rows that stay where they are.
func (k *albumKit) costs() {
	c := k.connect()
	for _, test := range []struct {
		sql  string
		want int64
	}{
		{"SELECT name FROM albums WHERE id = 1", 1},
		{"SELECT * FROM spins WHERE song_id = 2", 1},
		{"UPDATE albums SET n = 1 WHERE id = 1", 1},
		{"UPDATE albums SET user_id = U1, n = 1 WHERE id = 1", 4}, // with BEGIN, the report of entries, and COMMIT
		{"UPDATE songs SET n = 1 WHERE album_id = 1", 1},
		{"UPDATE albums SET n = 1 WHERE user_id = U1 AND n = 7", 1},
		{"SELECT FROM albums WHERE id = 1 FOR UPDATE", 1},
		{"UPDATE spins SET n = 1 WHERE song_id = 2", 2},
		{"UPDATE albums SET n = 1 WHERE id IN (1, 2)", 5},
	} {
		if fewest, _ := k.leastCost(func(int) { k.do(c, test.sql) }); fewest > test.want {
			k.t.Errorf("%s has cost %d statements, want at most %d", test.sql, fewest, test.want)
		}
	}
}

// writeFollows has a statement wait for rows that a client of another proxy takes to another shard. PostgreSQL shows what must come of it.
func (k *albumKit) writeFollows() {
	t := k.t
	k.do(k.connect(), albumRows...)
	const up, down, song = "UPDATE albums SET user_id = U2 WHERE id = 1", "UPDATE albums SET user_id = U0 " +
		"WHERE id = 1", "UPDATE songs SET album_id = 8, n = 5 WHERE id = 1"
	sides := [][2]*client{{k.plain(), k.plain()}, {k.second().connect(), k.connect()}}
	for _, clients := range sides {
		clients[1].does("PREPARE bump (int) AS UPDATE albums SET n = n + 1 WHERE id = $1")
	}
	for i, test := range []struct{ move, sql string }{
		{up, "UPDATE albums SET n = n + 1 WHERE id IN (1, 2)"},
		{up, "UPDATE albums SET n = n + 1 WHERE id = 1 RETURNING user_id"},
		{down, "DELETE FROM albums WHERE name = 'a1'"},
		{down, "SELECT user_id FROM albums WHERE id = 1 FOR UPDATE"},
		{up, "UPDATE albums SET n = n + 1 WHERE id = 1 AND user_id + 0 = U1"},
		{up, "UPDATE albums SET user_id = U0 WHERE id = 1"},
		{up, "UPDATE albums SET user_id = U1, n = 7 WHERE id = 1"},
		{up, "DELETE FROM songs WHERE id = 1"},
		{down, "UPDATE songs SET n = n + 1 WHERE album_id = 1"},
		{up, "UPDATE spins SET n = n + 1 WHERE song_id = 1"},
		{song, "UPDATE songs SET n = n + 1 WHERE id = 1"},
		{song, "INSERT INTO marks VALUES (U0, 1)"},
		{down, "UPDATE albums SET n = n + 1"},
		{down, "DELETE FROM spins WHERE n = 0"},
		{down, "UPDATE albums SET n = n + 1 WHERE user_id IN (U0, U1)"},
		{down, "UPDATE songs SET n = n + 1 WHERE album_id IN (1, 2, 8)"},
		{down, "SELECT id FROM albums ORDER BY id FOR UPDATE"},
		{down, "SELECT id FROM albums WHERE id < 5 ORDER BY id LIMIT 1 FOR UPDATE"},
		{up, "EXECUTE bump (1)"},
		{up, "WITH u AS (UPDATE albums SET n = n + 1 WHERE id = 1 RETURNING id) SELECT count(*) FROM u"},
		{up, "INSERT INTO fans VALUES (U0, 1)"},
	} {
		for n, asking := range askings {
			if strings.HasPrefix(test.sql, "EXECUTE") { // it is for the simple protocol
				asking.messages = asQuery
			}
			if testing.Short() && i%len(askings) != n {
				continue
			}
			var got [2]string
			for side, clients := range sides {
				mover, waiter := clients[0], clients[1]
				k.do(waiter, albumRows...)
				k.do(mover, "BEGIN", test.move)
				if asking.begins {
					k.do(waiter, "BEGIN", "UPDATE songs SET n = n + 10 WHERE id = 9")
				}
				answer, waited := k.behind(waiter, asking.messages(k.users.Replace(test.sql)), func() { mover.does("COMMIT") })
				if side == 1 && !waited {
					t.Errorf("%s, %s: it has not waited for %s", test.sql, asking.name, test.move)
				}
				if got[side] = answer; asking.begins {
					got[side] += " " + waiter.query("COMMIT")
				}
				got[side] += " " + waiter.query(albumState)
			}
			if got[1] != got[0] {
				t.Errorf("%s, %s, behind %s:\n got %s\nwant %s", test.sql, asking.name, test.move, got[1], got[0])
			}
		}
	}
	k.atRest()
}

// halfCommittedMove asks for a row while one part of its move is only prepared. Without a wait, no shard that an entry leads to may show it.
func (k *albumKit) halfCommittedMove() {
	t := k.t
	k.do(k.connect(), albumRows...)
	mover, c := k.second().connect(), k.connect()
	for i, test := range []struct{ sql, want string }{
		{"SELECT name FROM albums WHERE id = 1", "D:a1"},
		{"SELECT id FROM albums WHERE name = 'a1'", "D:1"},
		{"SELECT count(*) FROM songs WHERE album_id = 1", "D:2"},
		{"SELECT count(*) FROM albums WHERE id IN (1, 9)", "D:2"},
		{"UPDATE spins SET n = 1 WHERE song_id = 1", "C:UPDATE 2"},
		{"UPDATE albums SET n = 1", "C:UPDATE 4"},
	} {
		for n, asking := range askings[:2] {
			if testing.Short() && i%2 != n {
				continue
			}
			for _, way := range []struct{ from, to string }{{"U0", "U2"}, {"U2", "U0"}} { // the first shard decides
				k.do(c, "UPDATE albums SET user_id = "+way.from+" WHERE id = 1", test.sql)
				k.do(mover, "BEGIN", "UPDATE albums SET user_id = "+way.to+" WHERE id = 1")
				if got, _ := k.behind(c, asking.messages(test.sql), k.halfCommitted(mover, 2)); !strings.Contains(got,
					" "+test.want+" ") && !strings.HasPrefix(got, test.want+" ") {
					t.Errorf("%s, %s, from %s to %s = %s, want %s", test.sql, asking.name, way.from, way.to, got, test.want)
				}
			}
		}
	}
	k.atRest()
}

// cannotFollow moves a row of a table whose rows have never moved, after a statement has begun to change others.
func (k *albumKit) cannotFollow() {
	t := k.t
	k.do(k.connect(), albumRows...)
	holder, mover, c := k.connect(), k.connect(), k.connect()
	k.do(holder, "BEGIN", "UPDATE albums SET n = 1 WHERE id = 1")
	k.do(c, "BEGIN")
	got, _ := k.behind(c, asQuery("UPDATE albums SET n = n + 1"), func() {
		k.do(mover, "UPDATE albums SET user_id = U0 WHERE id = 8")
		k.do(holder, "COMMIT")
	})
	if want := "E:40001 Z:E"; got != want {
		t.Errorf("UPDATE = %s, want %s", got, want)
	}
	c.does("ROLLBACK")
	c.want("SELECT sum(n) FROM albums", "T D:1 C:SELECT 1 Z:I")

	// A write that is a subplan cannot be undone alone, but with its whole transaction.
	const with = "WITH u AS (UPDATE albums SET n = 0 RETURNING id) SELECT count(*) FROM u"
	for _, test := range []struct{ to, begin, sql, want string }{
		{"U0", "SELECT", with, "T D:4 C:SELECT 1 Z:I"},
		{"U2", "SELECT", "UPDATE albums SET n = (SELECT max(id) FROM songs) WHERE id < 5", "C:UPDATE 2 Z:I"},
		{"U1", "BEGIN", with, "E:40001 Z:E"},
	} {
		k.do(mover, "BEGIN", "UPDATE albums SET user_id = "+test.to+" WHERE id = 1")
		k.do(c, test.begin)
		if got, _ := k.behind(c, asQuery(test.sql), func() { mover.does("COMMIT") }); got != test.want {
			t.Errorf("%s after %s = %s, want %s", test.sql, test.begin, got, test.want)
		}
	}
	c.does("ROLLBACK")
	k.atRest()
}

// underLoad has clients of two proxies read, write and move the same rows.
func (k *albumKit) underLoad() {
	t := k.t
	k.do(k.connect(), albumRows...)
	other, random := k.second(), pgtest.Random(t)
	statements := []struct{ sql, want string }{
		{"UPDATE albums SET user_id = U0 WHERE id = 1", "C:UPDATE 1 "},
		{"UPDATE albums SET user_id = U1 WHERE id = 1", "C:UPDATE 1 "},
		{"UPDATE albums SET user_id = U2 WHERE name = 'a1'", "C:UPDATE 1 "},
		{"UPDATE albums SET n = n + 1 WHERE id = 1", "C:UPDATE 1 "},
		{"UPDATE albums SET n = n + 1 WHERE id IN (1, 2)", "C:UPDATE 2 "},
		{"UPDATE albums SET n = n + 1", "C:UPDATE 4 "},
		{"UPDATE songs SET n = n + 1 WHERE id = 1", "C:UPDATE 1 "},
		{"SELECT FROM albums WHERE name = 'a1'", "C:SELECT 1 "},
		{"SELECT FROM spins WHERE song_id = 1", "C:SELECT 2 "},
	}
	rounds := 60
	if testing.Short() {
		rounds = 20
	}
	var wg sync.WaitGroup
	var added atomic.Int64
	for i, c := range []*client{k.connect(), k.connect(), other.connect(), other.connect()} {
		wg.Go(func() {
			for range rounds {
				st := statements[random.IntN(len(statements))]
				got := c.roundTrip(askings[i%2].messages(k.users.Replace(st.sql))...)
				if !strings.Contains(got, st.want) {
					t.Errorf("%s = %s (%s), want %s", st.sql, got, c.detail, st.want)
				} else if strings.HasPrefix(st.sql, "UPDATE albums SET n") {
					added.Add(1)
				}
			}
		})
	}
	wg.Wait()
	if got, want := k.connect().value("SELECT n FROM albums WHERE id = 1"), itoa(added.Load()); got != want {
		t.Errorf("the row was updated %s times, want %s", got, want)
	}
	k.atRest()
}
