package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/topology"
)

// keysOn returns what the shards have in the table of keys of posts.
func (k *kit) keysOn() (list []string) {
	for shard := range kitShards {
		list = append(list, strings.Join(k.ask(shard, "SELECT id FROM shardproxy_index.posts ORDER BY 1"), ","))
	}
	return list
}

const (
	postsOfLikes = "CREATE TABLE posts (id serial PRIMARY KEY, user_id bigint NOT NULL)" // below level 2, its table of keys takes the name of its entries
	likesOfPosts = "CREATE TABLE likes (user_id bigint NOT NULL, post_id int NOT NULL REFERENCES posts ON DELETE CASCADE)"
)

// withLikes makes post n+1 for a user of shard n, and likes: each user likes the own post, and the user of shard 1 also post 1.
func (k *kit) withLikes(c *client) {
	c.does(postsOfLikes)
	c.does(likesOfPosts)
	for shard := range kitShards {
		c.does(fmt.Sprintf("INSERT INTO posts VALUES (%d, %d)", shard+1, k.keyOn(shard, 0)))
		c.does(fmt.Sprintf("INSERT INTO likes VALUES (%d, %d)", k.keyOn(shard, 0), shard+1))
	}
	c.does(fmt.Sprintf("INSERT INTO likes VALUES (%d, 1)", k.keyOn(1, 0)))
}

// wantLocalKeys checks the state after withLikes.
func (k *kit) wantLocalKeys(c *client) {
	k.t.Helper()
	if got, want := k.keysOn(), []string{"1", "1,2", "3"}; !slices.Equal(got, want) {
		k.t.Errorf("the shards have the keys %q, want %q", got, want)
	}
	for _, test := range []struct {
		sql, want string
		shards    int
	}{
		{"SELECT count(*) FROM likes WHERE post_id = 3", "1", 1},
		{"SELECT count(*) FROM likes WHERE post_id = 1", "2", 2},
		{"SELECT count(*) FROM posts p JOIN likes l ON l.post_id = p.id WHERE p.id = 2", "1", 1},
		{fmt.Sprintf("INSERT INTO likes VALUES (%d, 3)", k.keyOn(2, 1)), "INSERT 0 1", 1},
		{fmt.Sprintf("INSERT INTO likes VALUES (%d, 3)", k.keyOn(0, 0)), "INSERT 0 1", 1},
		{"DELETE FROM posts WHERE id = 1", "DELETE 1", 2},
	} {
		c.does("BEGIN")
		got := c.query(test.sql)
		if n := k.shardsLocking("likes"); !strings.Contains(got, test.want) || n != test.shards {
			k.t.Errorf("%s gives %s, and has used the likes of %d shards, want %s and %d", test.sql, got, n, test.want, test.shards)
		}
		c.does("ROLLBACK")
	}
}

func TestShardsHaveOnlyTheKeysThatTheyNeed(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.withLikes(c)
	k.wantLocalKeys(c)

	own := fmt.Sprintf("INSERT INTO likes VALUES (%d, 2)", k.keyOn(1, 1))
	for range 4 { // until the proxy has forgotten that such a statement has referred to another shard
		c.does(own)
	}
	if statements, _ := k.leastCost(func(int) { c.does(own) }); statements > 1 {
		t.Errorf("a like of a post on its own shard is %d statements, want 1", statements)
	}
	if statements, _ := k.leastCost(func(int) { c.does("SELECT * FROM likes WHERE post_id IN (2, 2)") }); statements > 1 {
		t.Errorf("the likes beside their post are read by %d statements, want 1", statements)
	}
}

func TestUpgradeMakesKeysLocal(t *testing.T) {
	k := newLevelZeroKit(t)
	k.defineAtLevelZero(k.super, postsOfLikes+";"+likesOfPosts)
	for shard := range kitShards { // the rows of withLikes
		k.writef(shard, `INSERT INTO posts VALUES (%d, %d); INSERT INTO likes VALUES (%[2]d, %[1]d);
			INSERT INTO shardproxy_index."posts/here" VALUES (%[1]d, %[2]d); INSERT INTO shardproxy_index.posts VALUES (1), (2), (3)`,
			shard+1, k.keyOn(shard, 0))
	}
	k.writef(1, "INSERT INTO likes VALUES (%d, 1)", k.keyOn(1, 0))
	if got, want := k.keysOn(), []string{"1,2,3", "1,2,3", "1,2,3"}; !slices.Equal(got, want) {
		t.Fatalf("before the upgrade the shards have the keys %q, want %q", got, want)
	}

	var progress []string
	k.upgrade(func(line string) { progress = append(progress, line) })

	if want := "foreign key likes_post_id_fkey: 4 references so far"; !strings.Contains(strings.Join(progress, "\n"), want) {
		t.Errorf("the upgrade has said %q, want %q", progress, want)
	}
	k.wantLocalKeys(k.connect())
}

// TestKeyThatOutlivedItsParent: a move leaves keys on its source, which the DELETE of their parent does not reach.
func TestKeyThatOutlivedItsParent(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.withLikes(c)
	k.ask(0, "SET session_replication_role = replica; INSERT INTO shardproxy_index.posts VALUES (3); RESET session_replication_role")
	c.does("DELETE FROM posts WHERE id = 3")

	like := fmt.Sprintf("INSERT INTO likes VALUES (%d, 3)", k.keyOn(0, 0))
	c.does("CREATE TABLE views (user_id bigint, post_id int REFERENCES posts INITIALLY DEFERRED)")
	view := strings.Replace(like, "likes", "views", 1)
	for _, sql := range []string{like, "BEGIN; " + like, view, "SELECT 1; " + view, "BEGIN; " + view + "; COMMIT"} {
		if got := c.query(sql); !strings.Contains(got, "23503") {
			t.Errorf("%s gives %s, want 23503", sql, got)
		}
		c.query("ROLLBACK")
	}

	c.does(fmt.Sprintf("INSERT INTO posts VALUES (3, %d)", k.keyOn(1, 0)))
	c.does(like)
	c.does("DELETE FROM posts WHERE id = 3")
	if n := k.count(0, "SELECT 1 FROM likes WHERE post_id = 3"); n != 0 {
		t.Errorf("%d likes have outlived their post, want none", n)
	}
}

// TestKeyThatArrivesWithACopy: while a new row looks for its parent in vain, the mover brings the parent's key with an outdated copy of another row.
func TestKeyThatArrivesWithACopy(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	k.withLikes(c)
	c.does("CREATE TABLE views (user_id bigint NOT NULL, post_id int REFERENCES posts ON DELETE CASCADE INITIALLY DEFERRED)")
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s2", Target: "s1", Ranges: k.srv.Snapshot().Ranges()[1:2]}}))
	for i, table := range []string{"likes", "views"} {
		post := 10 + i
		c.does(fmt.Sprintf("INSERT INTO posts VALUES (%d, %d)", post, k.keyOn(2, 0)))
		other.does("BEGIN")
		other.does(fmt.Sprintf("SELECT FROM posts WHERE user_id = %d FOR UPDATE", k.keyOn(2, 0)))
		c.send(&pgproto3.Query{String: fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table, k.keyOn(0, 0), post)})
		waitFor(t, "the new row waits for its parent", func() bool {
			return k.count(2, "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'") == 1
		})

		k.ask(0, fmt.Sprintf("SET session_replication_role = replica; INSERT INTO likes VALUES (%d, %d); RESET session_replication_role", k.keyOn(1, 0), post))
		other.does(fmt.Sprintf("DELETE FROM posts WHERE user_id = %d AND id = %d", k.keyOn(2, 0), post))
		other.does("COMMIT")

		if got := c.answer("Z"); !strings.Contains(got, "E:23503") {
			t.Errorf("the row of %s without a parent gets %s, want 23503", table, got)
		}
	}
}

// TestEverydayWritesNeedNoFurtherStatements counts what the shards get beside the client's own statements.
func TestEverydayWritesNeedNoFurtherStatements(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE songs (id int PRIMARY KEY, user_id bigint NOT NULL, code text, gone bool, mail text, plays int)")
	c.does("CREATE UNIQUE INDEX ON songs (code) WHERE NOT gone")
	c.does("CREATE UNIQUE INDEX ON songs (lower(mail))")
	c.does("CREATE TABLE hearings (song int NOT NULL REFERENCES songs ON DELETE CASCADE)")
	c.does(fmt.Sprintf("INSERT INTO songs VALUES (1, %d, 'a', true, 'a'), (2, %d, 'a', false, 'b')", k.keyOn(0, 0), k.keyOn(1, 0)))
	const update = "UPDATE songs SET plays = 1 WHERE id = 1"
	block := func(statements ...string) int64 {
		n, _ := k.leastCost(func(int) {
			for _, sql := range slices.Concat([]string{"BEGIN"}, statements, []string{"COMMIT"}) {
				c.does(sql)
			}
		})
		return n
	}

	if n, _ := k.leastCost(func(int) { c.does(update) }); n != 1 {
		t.Errorf("an UPDATE of a column that no index reads is %d statements, want 1", n)
	}
	if n := block(update, "INSERT INTO hearings VALUES (1)") - block(update); n != 1 {
		t.Errorf("an INSERT under the row that the transaction has just written is %d statements, want 1", n)
	}
	c.does("CREATE TABLE takes (user_id bigint NOT NULL, song int NOT NULL REFERENCES songs, name text, UNIQUE (song, name))")
	c.does(fmt.Sprintf("INSERT INTO takes VALUES (%d, 1, 'elsewhere')", k.keyOn(2, 0)))
	for _, sql := range []string{"SELECT * FROM hearings WHERE song = '2'", "SELECT * FROM takes WHERE song = 2 AND name = 'none'"} {
		if n, _ := k.leastCost(func(int) { c.does(sql) }); n != 1 {
			t.Errorf("%s, which has no row, is %d statements, want 1", sql, n)
		}
	}
	c.want("SELECT song FROM takes WHERE song = 1 AND name = 'elsewhere'", "T D:1 C:SELECT 1 Z:I")
	for _, set := range []string{"gone = false", "mail = 'B'"} {
		if got := c.query("BEGIN; UPDATE songs SET " + set + " WHERE id = 1"); !strings.Contains(got, "23505") {
			t.Errorf("SET %s gives %s, want 23505", set, got)
		}
		c.query("ROLLBACK")
	}
}

// TestFindingsBesideCopies finds rows by ids and foreign keys while the second shard has copies of the first one's rows.
func TestFindingsBesideCopies(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.withLikes(c)
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	c.does(fmt.Sprintf("INSERT INTO likes VALUES (%d, 3), (%d, 2)", k.keyOn(0, 0), k.keyOn(0, 0)))
	k.ask(1, fmt.Sprintf("SET session_replication_role = replica; SET shardproxy.move = 'copy'; "+
		"INSERT INTO posts VALUES (1, %d); INSERT INTO likes SELECT %[1]d, generate_series(1, 3); SELECT 1", k.keyOn(0, 0)))
	const rr = "BEGIN ISOLATION LEVEL REPEATABLE READ; "
	for _, begin := range []string{"BEGIN", rr + "SELECT count(*) FROM posts", rr + "SELECT FROM posts WHERE user_id = " + itoa(k.keyOn(1, 0))} {
		for sql, rows := range map[string]int{
			"SELECT 1 FROM posts WHERE id = $1":                                                                                 1,
			"SELECT count(*) FROM posts WHERE id = $1":                                                                          1,
			"SELECT (SELECT count(*) FROM posts WHERE id = $1) FROM likes WHERE post_id = $1":                                   2,
			"SELECT 1 FROM likes WHERE post_id = $1":                                                                            2,
			"UPDATE likes SET post_id = post_id WHERE post_id = $1 RETURNING 1":                                                 2,
			"SELECT 1 FROM posts p JOIN likes l ON l.post_id = p.id WHERE p.id = $1":                                            2,
			"SELECT 1 FROM posts p JOIN likes l ON l.post_id = p.id WHERE p.id = $1 AND l.user_id + 0 = " + itoa(k.keyOn(0, 0)): 1,
		} {
			for protocol, send := range tryProtocols {
				for _, post := range []string{"1", "2", "3"} {
					c.does(begin)
					if got := send(c, "n", sql, post); strings.Count(got, "D:1 ") != rows {
						t.Errorf("%s; %s with %s, %s, gives %s, want %d rows", begin, sql, post, protocol, got, rows)
					}
					c.does("ROLLBACK; DEALLOCATE ALL")
				}
			}
		}
	}
}

// TestValidateBesideDeletes checks a foreign key while parents go with their children on other shards. VALIDATE does not wait for post 1. Post 9 has come after
// its first like, which so lacks a counterpart: VALIDATE still sees that like, waits for the post, and then misses it.
func TestValidateBesideDeletes(t *testing.T) {
	k := newKit(t)
	c, deleter := k.connect(), k.connect()
	k.withLikes(c)
	const add = "ALTER TABLE likes ADD CONSTRAINT liked FOREIGN KEY (post_id) REFERENCES posts ON DELETE CASCADE NOT VALID"
	c.does("ALTER TABLE likes DROP CONSTRAINT likes_post_id_fkey")
	c.does(add)
	deleter.does("BEGIN; DELETE FROM posts WHERE id = 1")
	c.want("SET lock_timeout = '10s'; ALTER TABLE likes VALIDATE CONSTRAINT liked; RESET lock_timeout", "C:SET C:ALTER TABLE C:RESET Z:I")
	deleter.does("COMMIT")

	c.does("ALTER TABLE likes DROP CONSTRAINT liked")
	c.does(fmt.Sprintf("INSERT INTO likes VALUES (%d, 9)", k.keyOn(1, 0)))
	c.does(add)
	c.does(fmt.Sprintf("INSERT INTO posts VALUES (9, %d)", k.keyOn(0, 0)))
	deleter.does("BEGIN; DELETE FROM posts WHERE id = 9; DELETE FROM likes WHERE user_id = " + itoa(k.keyOn(1, 0)))
	c.send(&pgproto3.Query{String: "ALTER TABLE likes VALIDATE CONSTRAINT liked"})
	waitFor(t, "the parent is waited for", func() bool { return k.count(0, "SELECT 1 FROM pg_locks WHERE NOT granted") > 0 })
	deleter.does("COMMIT")
	if got, want := c.answer("Z"), "C:ALTER TABLE Z:I"; got != want {
		t.Errorf("VALIDATE = %s, want %s", got, want)
	}
}

// TestParentOfAnotherShardLeavesSchemaAlone: the first attempt of such an INSERT fails, which must not make the proxy read the schema and drop its plans.
func TestParentOfAnotherShardLeavesSchemaAlone(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.withLikes(c)
	reload := func() uint64 {
		if err := k.srv.Schema.Reload(t.Context()); err != nil {
			t.Fatal(err)
		}
		return k.srv.Schema.Wholes.Load()
	}
	before, reruns := reload(), k.srv.Stats.Rerun.Load()
	c.does(fmt.Sprintf("INSERT INTO likes VALUES (%d, 2)", k.keyOn(0, 0)))
	c.wantPipe("1 2 C:INSERT 0 1 Z:I", join(run("INSERT INTO likes (post_id, user_id) VALUES (3, $1)", itoa(k.keyOn(0, 0))))...)
	if reads, again := reload()-before-1, k.srv.Stats.Rerun.Load()-reruns; reads != 0 || again != 2 {
		t.Errorf("the schema was read %d times for %d second attempts, want 0 for 2", reads, again)
	}
}
