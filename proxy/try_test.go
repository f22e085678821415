package proxy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// tryKit has pins and boards on the shards, and the same rows in one plain database. Board and pin n belong to user n/10 of users, who is on that shard:
//
//	user 0  all pins are on the user's own boards, or on none
//	user 1  pin 12 is on a board of user 2
//	user 2  pin 22 is on a board that does not exist
type tryKit struct {
	*kit
	c, plain *client
	users    *strings.Replacer // of U0, U1 and U2
	names    int
}

func newTryKit(t *testing.T) *tryKit {
	t.Helper()
	k := &tryKit{kit: newKit(t)}
	k.users = strings.NewReplacer("U0", itoa(k.keyOn(0, 0)), "U1", itoa(k.keyOn(1, 0)), "U2", itoa(k.keyOn(2, 0)))
	k.c, k.plain = k.connect(), k.directTo("postgres")
	k.plain.does("CREATE SCHEMA tries; SET search_path = tries")
	t.Cleanup(func() { k.plain.does("DROP SCHEMA tries CASCADE") })
	for _, sql := range []string{
		"CREATE TABLE shelves (id int PRIMARY KEY, user_id bigint NOT NULL, name text)",
		"CREATE TABLE boards (id int PRIMARY KEY, user_id bigint NOT NULL, shelf int, name text UNIQUE)",
		"CREATE TABLE pins (id int PRIMARY KEY, user_id bigint NOT NULL, board int, n int DEFAULT 0)",
		"CREATE TABLE labels (board int NOT NULL REFERENCES boards ON DELETE CASCADE, label text)",
		"INSERT INTO shelves VALUES (1, U0, 's1')", "INSERT INTO shelves VALUES (11, U1, 's11')", "INSERT INTO shelves VALUES (21, U2, 's21')",
		"INSERT INTO boards VALUES (1, U0, 1, 'b1'), (2, U0, NULL, 'b2')", "INSERT INTO boards VALUES (11, U1, 11, 'b11')",
		"INSERT INTO boards VALUES (21, U2, 1, 'b21')",
		"INSERT INTO pins VALUES (1, U0, 1), (2, U0, 2), (3, U0, NULL)", "INSERT INTO pins VALUES (11, U1, 11), (12, U1, 21)",
		"INSERT INTO pins VALUES (21, U2, 21), (22, U2, 99)",
		"INSERT INTO labels VALUES (1, 'a'), (1, 'b'), (21, 'c')",
	} {
		k.c.does(k.users.Replace(sql))
		k.plain.does(k.users.Replace(sql))
	}
	return k
}

// reached returns how many shards the rounds of f have used together with others, or 1.
func (k *tryKit) reached(f func()) (n int) {
	var before [kitShards]int64
	shared := func(i int) int64 { return k.srv.StatsOf(fmt.Sprint("s", i+1)).Shared.Load() }
	for i := range before {
		before[i] = shared(i)
	}
	f()
	for i := range before {
		if shared(i) > before[i] {
			n++
		}
	}
	return max(n, 1)
}

// tryProtocols are the ways to send a statement with one parameter. name is one that the session has not used yet.
var tryProtocols = map[string]func(c *client, name, sql, value string) string{
	"simple": func(c *client, _, sql, value string) string {
		return c.query(strings.ReplaceAll(sql, "$1", "'"+value+"'") + "; -- end")
	},
	"unnamed": func(c *client, _, sql, value string) string {
		return c.roundTrip(parse("", sql), bind("", "", value), &pgproto3.Describe{ObjectType: 'P'}, executeM("", 0), syncM)
	},
	"named": func(c *client, name, sql, value string) string {
		return c.roundTrip(parse(name, sql), bind("", name, value), executeM("", 0), syncM)
	},
	"in pieces": func(c *client, name, sql, value string) string {
		return c.roundTrip(parse(name, sql), bind("p", name, value), executeM("p", 100), &pgproto3.Close{ObjectType: 'P', Name: "p"}, syncM)
	},
}

// lockingSeveral matches the statements that return rows, and may lock several. They may have to run again, so they get no try if Execute limits the rows.
var lockingSeveral = regexp.MustCompile(`WHERE user_id = .* RETURNING|IN .* FOR UPDATE`)

// same runs a statement in all protocols, and compares the answers and the pins with those of the plain database. It returns the most shards that one has
// reached. With begin, each runs in a transaction that is rolled back.
func (k *tryKit) same(begin, sql, value string) (most int) {
	k.t.Helper()
	const state = "SELECT * FROM pins ORDER BY id"
	sql, value = k.users.Replace(sql), k.users.Replace(value)
	for protocol, send := range tryProtocols {
		k.names++
		var answers [2]string
		for i, c := range []*client{k.c, k.plain} {
			if begin != "" {
				c.does(begin)
			}
			reached := k.reached(func() { answers[i] = send(c, fmt.Sprint("n", k.names), sql, value) })
			if protocol != "in pieces" || !lockingSeveral.MatchString(sql) {
				most = max(most, reached)
			}
			if answers[i] += " " + c.query(state); begin != "" {
				c.does("ROLLBACK")
			}
			c.does("DEALLOCATE ALL")
		}
		if answers[0] != answers[1] {
			k.t.Errorf("%s, %s, %s with %s:\n got %s\nwant %s", protocol, begin, sql, value, answers[0], answers[1])
		}
	}
	return most
}

// joinsByID have a user as their parameter. All rows of user 0 are together.
var joinsByID = []string{
	"SELECT p.id, b.name FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = $1 ORDER BY 1",
	"SELECT p.id, b.name, s.name, l.label FROM pins p LEFT JOIN boards b ON b.id = p.board LEFT JOIN shelves s " +
		"ON s.id = b.shelf LEFT JOIN labels l ON l.board = b.id WHERE p.user_id = $1 ORDER BY 1, 4",
	"SELECT p.id, x.data::text FROM pins p LEFT JOIN LATERAL (SELECT json_build_array(b.name) AS data " +
		"FROM (SELECT * FROM boards b WHERE b.id = p.board LIMIT 1) b) x ON true WHERE p.user_id = $1 ORDER BY 1",
	"SELECT id, (SELECT name FROM boards WHERE id = pins.board) FROM pins WHERE user_id = $1 AND n >= 0 AND id <> -4 ORDER BY 1 DESC LIMIT 2",
	"SELECT count(*) FROM pins p WHERE user_id = $1 AND NOT EXISTS (SELECT FROM boards b WHERE b.id = p.board)",
	"SELECT name FROM boards WHERE id IN (SELECT board FROM pins WHERE user_id = $1) ORDER BY 1",
	"SELECT 1 WHERE EXISTS (SELECT FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = $1 AND b.name = 'b' || 21)",
	"WITH mine AS (SELECT * FROM pins WHERE user_id = $1::bigint) SELECT b.name, count(*) FROM mine JOIN boards b ON b.id = mine.board GROUP BY 1 ORDER BY 1",
	"UPDATE pins SET n = n + 1 FROM boards b WHERE b.id = pins.board AND pins.user_id = $1 AND b.name <> ''",
	"UPDATE pins SET n = n + 1 WHERE user_id = $1 AND (board IS NULL OR true) AND NOT EXISTS (SELECT FROM boards b WHERE b.id = pins.board) RETURNING id",
	"WITH u (b) AS (UPDATE pins SET n = n + 1 WHERE user_id = $1 RETURNING board) SELECT count(*) FROM u JOIN boards ON boards.id = u.b",
}

// byID have the id of a pin as their parameter.
var byID = []string{
	"SELECT * FROM pins WHERE id = $1 LIMIT 1",
	"SELECT count(*) FROM pins WHERE id = $1",
	"SELECT id FROM pins WHERE id IN ($1, $1) FOR UPDATE",
	"SELECT p.id, b.name FROM pins p LEFT JOIN boards b ON b.id = p.board WHERE p.id = $1",
	"UPDATE pins SET n = n + 1 WHERE id = $1 RETURNING n",
	"UPDATE pins SET n = n + 1, user_id = U0 WHERE id = $1 AND id < 10",
}

// TestTriesAreExact has rows that are together, apart and missing. In the end the second shard has outdated copies of the rows of the first.
func TestTriesAreExact(t *testing.T) {
	k := newTryKit(t)
	for _, begin := range []string{"", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"} {
		for _, of := range []struct{ statements, values []string }{{joinsByID, []string{"U0", "U1", "U2"}}, {byID, []string{"1", "12", "99"}}} {
			for _, sql := range of.statements {
				for i, value := range of.values {
					if n := k.same(begin, sql, value); i == 0 && n != 1 {
						t.Errorf("%s, %s with %s has reached %d shards, want 1", begin, sql, value, n)
					}
				}
			}
		}
	}
	for _, value := range []string{"U0", "U1", "U2"} {
		k.same("BEGIN", "DELETE FROM pins USING boards b WHERE b.id = pins.board AND pins.user_id = $1 AND b.shelf = 1 RETURNING pins.user_id", value)
		k.same("BEGIN", "UPDATE pins SET user_id = $1 WHERE id = 11", value)
	}
	k.same("", "DELETE FROM pins WHERE id = $1 RETURNING id", "3")

	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	k.ask(1,
		k.users.Replace("SET session_replication_role = replica; SET shardproxy.move = 'copy'; INSERT INTO boards VALUES (21, U0, NULL, 'outdated'); SELECT 1"))
	for _, sql := range joinsByID {
		k.same("", sql, "U1")
	}
}

// TestTryOfOutdatedShard has another proxy move and delete the rows that this one remembers.
func TestTryOfOutdatedShard(t *testing.T) {
	k := newTryKit(t)
	other, to := k.beside(func(*cluster.Config) {}).connect(), 0
	for protocol, send := range tryProtocols {
		for _, sql := range []string{
			"SELECT id FROM pins WHERE id = $1", "UPDATE pins SET n = 1 WHERE id = $1 RETURNING id", "DELETE FROM pins WHERE id = $1 RETURNING id",
		} {
			k.c.does(k.users.Replace("INSERT INTO pins VALUES (50, U0)"))
			to = 1 + to%2
			other.does("UPDATE pins SET user_id = " + itoa(k.keyOn(to, 0)) + " WHERE id = 50")
			k.names++
			if got := send(k.c, fmt.Sprint("n", k.names), sql, "50"); strings.Count(got, "D:50 C:") != 1 ||
				strings.Count(got, "2 ") > 1 || strings.Count(got, "T ") > 2 {
				t.Errorf("%s: %s = %s, want the row once", protocol, sql, got)
			}
			other.does("DELETE FROM pins WHERE id = 50")
		}
	}
	k.atRest()
}

// TestTryInPipeline: a miss neither commits nor loses the work of earlier statements, and an error has the position in the client's text.
func TestTryInPipeline(t *testing.T) {
	k := newTryKit(t)
	u0, u1 := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	const wrong = "SELECT 'é', b.nothing FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = $1"
	for _, messages := range [][]pgproto3.FrontendMessage{
		join(run("UPDATE pins SET n = 7 WHERE user_id = $1", u1), run(joinsByID[8], u1), run("SELECT 1 / (n - 8) FROM pins WHERE id = $1", "11")),
		join(run("UPDATE pins SET n = 7 WHERE user_id = $1", u1), run(joinsByID[8], u0), run(joinsByID[8], u1)),
		{parse("", joinsByID[0]), bind("", "", u0), executeM("", 1), executeM("", 0), syncM},
		join(run(wrong, u0)),
		join(run("SELECT * FROM pins ORDER BY id")),
	} {
		if got, want := k.c.roundTrip(messages...), k.plain.roundTrip(messages...); got != want || k.c.position != k.plain.position {
			t.Errorf("%v:\n got %s at %d\nwant %s at %d", messages[0], got, k.c.position, want, k.plain.position)
		}
	}
	got := k.c.query("EXPLAIN (SHARDPROXY) " + joinsByID[0])
	if !strings.Contains(got, "First: the shard of its key alone") {
		t.Errorf("EXPLAIN = %s, want the try", got)
	}
}

// TestTryOfChangedRow lets a write in WITH wait for a row that then refers to another shard.
func TestTryOfChangedRow(t *testing.T) {
	k := newTryKit(t)
	other := k.connect()
	other.does("BEGIN; UPDATE pins SET board = 21 WHERE id = 1")
	k.c.send(&pgproto3.Query{String: strings.Replace(joinsByID[10], "$1", itoa(k.keyOn(0, 0)), 1)})
	waitFor(t, "the UPDATE waits", func() bool { return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted") > 0 })
	other.does("COMMIT")
	if got := k.c.answer("Z"); !strings.HasSuffix(got, "E:40001 Z:I") {
		t.Errorf("the statement gave %s, want 40001", got)
	}
}

// TestTryFiresTriggerOnce: a DELETE that a trigger turns into an UPDATE counts no row, and is no miss.
func TestTryFiresTriggerOnce(t *testing.T) {
	k := newTryKit(t)
	k.c.does("CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE pins SET n = n + 1 WHERE user_id = OLD.user_id AND id = OLD.id; " +
		"RETURN NULL; END'")
	k.c.does("CREATE TRIGGER keep BEFORE DELETE ON pins FOR EACH ROW EXECUTE FUNCTION keep()")
	k.c.want("DELETE FROM pins WHERE id = 1", "C:DELETE 0 Z:I")
	k.c.want("SELECT n FROM pins WHERE id = 1", "T D:1 C:SELECT 1 Z:I")
}

// TestTryUnderFewRights: the condition reads only columns and rows that the statement may read.
func TestTryUnderFewRights(t *testing.T) {
	k := newTryKit(t)
	k.c.does("GRANT SELECT (user_id, board) ON pins TO plain")
	k.c.does("GRANT SELECT (id, name) ON boards TO plain")
	c, sql := k.connectAs("plain"), k.users.Replace("SELECT b.name FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = U0 ORDER BY 1")
	if n := k.reached(func() { c.want(sql, "T D:b1 D:b2 C:SELECT 2 Z:I") }); n != 1 {
		t.Errorf("the join reached %d shards, want 1", n)
	}
	k.c.does("CREATE POLICY first ON boards USING (id <> 2)")
	k.c.does("ALTER TABLE boards ENABLE ROW LEVEL SECURITY")
	c.want(sql, "T D:b1 C:SELECT 1 Z:I")
}

// TestLookUpAboveReadCommitted finds rows with a proxy that remembers none, under a limit that refuses a statement on all shards.
func TestLookUpAboveReadCommitted(t *testing.T) {
	k := newTryKit(t)
	for _, sql := range []string{
		"SELECT id FROM pins WHERE id = 21 LIMIT 1", "SELECT id FROM pins WHERE id IN (21, 98)", "UPDATE pins SET n = 1 WHERE id = 21 RETURNING id",
	} {
		c := k.beside(func(c *cluster.Config) { c.Scatters.Shards = 2 }).connect()
		c.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
		c.does(k.users.Replace("SELECT FROM pins WHERE user_id = U0"))
		if got := c.query(sql); !strings.Contains(got, "D:21 C:") {
			t.Errorf("%s = %s, want the row", sql, got)
		}
		c.does("ROLLBACK")
	}
	for _, user := range slices.Repeat([]string{"U0", "U1", "U2"}, 2) { // a row that the transaction has seen stays visible, wherever its entry was
		k.c.does(k.users.Replace("INSERT INTO pins VALUES (60, " + user + ")"))
		c := k.beside(func(*cluster.Config) {}).connect()
		c.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
		c.does(k.users.Replace("SELECT FROM pins WHERE user_id IN (" + user + ", U1)"))
		k.c.does("DELETE FROM pins WHERE id = 60")
		c.want("SELECT id FROM pins WHERE id = 60 LIMIT 1", "T D:60 C:SELECT 1 Z:T")
		c.want("SELECT count(*) FROM pins WHERE id IN (60, 61)", "T D:1 C:SELECT 1 Z:T")
		c.want("SELECT count(*) FROM pins WHERE id = 61", "T D:0 C:SELECT 1 Z:T")
		c.does("ROLLBACK")
	}
}

// TestTryOfSeveralIDs looks up one of the ids, with a proxy that remembers none.
func TestTryOfSeveralIDs(t *testing.T) {
	k := newTryKit(t)
	for _, c := range []*client{k.c, k.plain} {
		c.does(k.users.Replace("INSERT INTO pins SELECT i, U2 FROM generate_series(100, 130) i"))
	}
	var ids []string
	for i := range int64(31) {
		ids = append(ids, itoa(100+i))
	}
	sql := "SELECT count(*) FROM pins WHERE id = ANY ('{" + strings.Join(ids, ",") + "}')"
	if n := k.reached(func() { k.c.want(sql, "T D:31 C:SELECT 1 Z:I") }); n != 1 {
		t.Errorf("the proxy that has written the rows reached %d shards, want 1", n)
	}
	k.kit = k.beside(func(*cluster.Config) {})
	k.c = k.connect()
	if n := k.reached(func() { k.c.want(sql, "T D:31 C:SELECT 1 Z:I") }); n > 2 {
		t.Errorf("another proxy reached %d shards, want at most 2", n)
	}
	for _, list := range []string{"{1,2,NULL}", "{1,12}", "{99,1}", "{}"} {
		k.same("", "SELECT id FROM pins WHERE id = ANY ($1) ORDER BY 1", list)
	}
}

// TestTryOfChildren joins parents with the rows that refer to them. Only pin 11 has a like of another user.
func TestTryOfChildren(t *testing.T) {
	k := newTryKit(t)
	for _, sql := range []string{
		"CREATE TABLE likes (user_id bigint NOT NULL, pin int REFERENCES pins, n int)",
		"INSERT INTO likes VALUES (U0, 1, 1), (U0, 2, 2)", "INSERT INTO likes VALUES (U1, 11, 3)", "INSERT INTO likes VALUES (U2, 11, 4)",
	} {
		k.c.does(k.users.Replace(sql))
		k.plain.does(k.users.Replace(sql))
	}
	for sql, values := range map[string][]string{
		"SELECT p.id, l.n FROM pins p LEFT JOIN likes l ON l.pin = p.id WHERE p.user_id = $1 ORDER BY 1, 2": {"U0", "U1"},
		"UPDATE likes SET n = likes.n FROM pins WHERE pin = pins.id AND pins.user_id = $1":                  {"U0", "U1"},
		"SELECT id, (SELECT sum(n) FROM likes WHERE pin = pins.id) FROM pins WHERE id = $1":                 {"1", "11"},
		"SELECT n FROM likes WHERE pin = ANY ($1) ORDER BY 1":                                               {"{1,2,3}", "{1,11}", "{11}", "{1,99}"},
		"SELECT count(*) FROM likes WHERE pin = $1":                                                         {"1", "11"},
	} {
		for i, value := range values {
			if n := k.same("", sql, value); i == 0 && n != 1 {
				t.Errorf("%s with %s has reached %d shards, want 1", sql, value, n)
			}
		}
	}
}

// TestRoundRunsAgainAfterAMiss holds that a write whose try has missed can still run again, here with a newer schema.
func TestRoundRunsAgainAfterAMiss(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.beside(func(*cluster.Config) {}).connect()
	moveTo := func(shard int) string {
		return "UPDATE projects SET user_id = " + itoa(k.keyOn(shard, 0)) + " WHERE id = 1"
	}
	c.does("CREATE TABLE projects (id serial PRIMARY KEY, user_id int NOT NULL, team int)")
	c.does("INSERT INTO projects VALUES (1, " + itoa(k.keyOn(0, 0)) + ")")
	other.does("CREATE TABLE tracks (project int NOT NULL REFERENCES projects ON DELETE CASCADE)")
	other.does(moveTo(1))
	c.want(moveTo(2), "C:UPDATE 1 Z:I")
}

// TestStatementsFindTheShardsOfTheirValues has statements whose shards follow from arrays, from other rows, or from the arms of an OR. All rows of user 0
// are on its shard, so for that user no other shard may read a table.
func TestStatementsFindTheShardsOfTheirValues(t *testing.T) {
	k := newTryKit(t)
	const (
		mine  = "SELECT p.id FROM pins p JOIN boards b ON b.id = p.board WHERE p.user_id = $1 AND b.name <> '' ORDER BY 1 LIMIT 5"
		board = "SELECT board FROM pins WHERE user_id = $1 ORDER BY 1 LIMIT 5"
	)
	scansElsewhere := func() (answers string) {
		for shard := 2; shard <= kitShards; shard++ {
			answers += k.c.query(fmt.Sprintf("/* shardproxy: shard=s%d */ SELECT sum(seq_scan + coalesce(idx_scan, 0)) "+
				"FROM pg_stat_xact_user_tables WHERE schemaname = 'public'", shard))
		}
		return answers
	}
	for _, sql := range []string{
		"UPDATE pins SET n = n + 1 WHERE id IN (" + mine + ")",
		"DELETE FROM pins WHERE id IN (" + mine + ")",
		"DELETE FROM pins USING (" + mine + ") x WHERE x.id = pins.id",
		"DELETE FROM labels WHERE EXISTS (SELECT FROM (" + board + ") x WHERE x.board = labels.board)",
		"UPDATE pins SET n = (SELECT count(*) FROM boards b WHERE b.id = pins.id) WHERE id IN (1, 2) AND $1::int8 IS NOT NULL",
		"WITH gone AS (DELETE FROM pins WHERE user_id = $1 RETURNING board) UPDATE boards SET shelf = 0 WHERE id IN (SELECT board FROM gone)",
		"WITH new AS (INSERT INTO pins VALUES (70, $1, 2) RETURNING *) SELECT new.id, b.name FROM new JOIN boards b ON b.id = new.board",
		"UPDATE pins SET n = x.n FROM unnest('{1, NULL, 2}'::int[], ARRAY[$1]::int8[]) x(id, n) WHERE pins.id = x.id",
		"SELECT id FROM pins WHERE user_id IN (SELECT unnest(ARRAY[$1]::int8[])) ORDER BY 1",
		"SELECT id FROM boards WHERE name = 'b2' OR id = 1 OR user_id = $1 ORDER BY 1",
		"UPDATE pins SET n = 5 WHERE id = 2 OR user_id = $1 AND board > 1",
		"SELECT id FROM boards WHERE id IN (" + board + ") OR user_id = $1 ORDER BY 1",
	} {
		for _, user := range []string{"U0", "U1", "U2"} {
			k.same("BEGIN", sql, user)
		}
		k.same("BEGIN ISOLATION LEVEL REPEATABLE READ", sql, "U1")
		k.c.does("BEGIN")
		before := scansElsewhere()
		k.c.does(k.users.Replace(strings.ReplaceAll(sql, "$1", "U0")))
		if after := scansElsewhere(); after != before {
			t.Errorf("%s: the scans on other shards are %s, want %s as before", sql, after, before)
		}
		k.c.does("ROLLBACK")
	}
	c := k.beside(func(c *cluster.Config) { c.Scatters.Shards = 2 }).connect()
	c.want("WITH gone AS (DELETE FROM pins WHERE n < 0 RETURNING board) SELECT count(*) FROM gone", "E:42501 Z:I")
}

// TestKeyChangesInWith: no shard may try such an UPDATE, as its row may belong to another shard afterwards.
func TestKeyChangesInWith(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE boards (id int PRIMARY KEY, user_id int NOT NULL)")
	c.does("CREATE TABLE pins (board int NOT NULL REFERENCES boards ON DELETE CASCADE)")
	c.does(fmt.Sprintf("INSERT INTO boards VALUES (1, %d), (2, %d); INSERT INTO pins VALUES (1)", k.keyOn(0, 0), k.keyOn(1, 0)))
	for _, update := range []string{"pins SET board = 2 WHERE board = 1", fmt.Sprintf("boards SET user_id = %d WHERE id = 1", k.keyOn(2, 0))} {
		if got := c.value("WITH w AS (UPDATE " + update + " RETURNING 7) SELECT * FROM w"); got != "7" {
			t.Errorf("UPDATE %s within WITH gives %s, want one row", update, got)
		}
	}
}
