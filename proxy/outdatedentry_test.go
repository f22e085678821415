package proxy

import (
	"slices"
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestOutdatedEntryHidesNoRow has a post go from the first shard to the second, while its new entry on the third shard is only prepared. So each look-up
// leads to a shard that no longer has the post.
func TestOutdatedEntryHidesNoRow(t *testing.T) {
	k := newAlbumKit(t)
	c, mover := k.connect(), k.second().connect()
	k.do(c, "CREATE TABLE posts (id int PRIMARY KEY, user_id bigint NOT NULL)", "CREATE TABLE copied (user_id bigint, id int)",
		"CREATE TABLE votes (user_id bigint NOT NULL, post_id int NOT NULL REFERENCES posts, n int)",
		"INSERT INTO posts SELECT generate_series(1, 20), U0")
	id := k.ask(2, "SELECT min(id) FROM shardproxy_index.posts_pkey")[0]
	k.do(c, "INSERT INTO votes VALUES (U0, "+id+"), (U1, "+id+"), (U2, "+id+")")
	const repeatable = "BEGIN ISOLATION LEVEL REPEATABLE READ"
	for i, test := range []struct{ sql, want string }{
		{"SELECT FROM votes WHERE post_id = ID", "C:SELECT 3"},
		{"UPDATE votes SET n = 1 WHERE post_id = ID", "C:UPDATE 3"},
		{"SELECT FROM posts WHERE id = ID", "C:SELECT 1"},
		{"SELECT FROM votes v JOIN posts p ON p.id = v.post_id WHERE v.user_id = U2", "C:SELECT 1"},
		{"SELECT FROM votes v JOIN posts p ON p.id = v.post_id WHERE p.id = ID", "C:SELECT 3"},
		{"INSERT INTO copied SELECT user_id, id FROM posts WHERE id = ID", "C:INSERT 0 1"},
		{"INSERT INTO copied SELECT U2, id FROM posts WHERE id = ID", "C:INSERT 0 1"},
		{"UPDATE votes SET n = 2 WHERE user_id = U2 AND post_id + 0 = (SELECT id FROM posts WHERE id = ID)", "C:UPDATE 1"},
		{"WITH p AS (SELECT id FROM posts WHERE id = ID), v AS (UPDATE votes SET n = 3 WHERE user_id = U2) SELECT FROM p", "C:SELECT 1"},
		{"COPY (SELECT id FROM posts WHERE id = ID) TO STDOUT", "C:COPY 1"},
	} {
		for n, begin := range []string{"SELECT", "BEGIN", repeatable} {
			k.do(c, "UPDATE posts SET user_id = U0 WHERE id = "+id, begin)
			k.do(mover, "BEGIN", "UPDATE posts SET user_id = U1 WHERE id = "+id)
			sql, asking := k.users.Replace(strings.ReplaceAll(test.sql, "ID", id)), askings[(i+n)%2]
			if got, _ := k.behind(c, asking.messages(sql), k.halfCommitted(mover, 2)); !strings.Contains(got, test.want+" ") {
				t.Errorf("%s, %s, after %s = %s (%s), want %s", sql, asking.name, begin, got, c.detail, test.want)
			}
			c.query("ROLLBACK")
		}
	}

	for _, asking := range askings[:2] { // a cursor cannot be declared again
		declare := "DECLARE one CURSOR FOR SELECT id FROM posts WHERE id = " + id
		k.do(c, "UPDATE posts SET user_id = U0 WHERE id = "+id, "BEGIN")
		k.do(mover, "BEGIN", "UPDATE posts SET user_id = U1 WHERE id = "+id)
		if got, _ := k.behind(c, asking.messages(declare), k.halfCommitted(mover, 2)); !strings.HasSuffix(got, "E:40001 Z:E") {
			t.Errorf("%s, %s = %s, want 40001", declare, asking.name, got)
		}
		k.do(c, "ROLLBACK", "BEGIN")
		c.roundTrip(asking.messages(declare)...)
		c.want("FETCH ALL one", "T D:"+id+" C:FETCH 1 Z:T")
		c.does("COMMIT")
	}

	// Here the post is on both shards, or on none, until the third shard commits.
	for _, way := range [][2]string{{"U0", "U2"}, {"U2", "U0"}} {
		k.do(c, "UPDATE posts SET user_id = "+way[0]+" WHERE id = "+id)
		k.do(mover, "BEGIN", "UPDATE posts SET user_id = "+way[1]+" WHERE id = "+id)
		if got, _ := k.behind(c, asQuery("INSERT INTO copied SELECT user_id, id FROM posts"), k.halfCommitted(mover, 2)); got != "C:INSERT 0 20 Z:I" {
			t.Errorf("the copy of all posts, beside a move from %s to %s = %s, want 20 rows", way[0], way[1], got)
		}
	}
	k.atRest()
}

// TestParentMeetsCopiesOfItsCounterparts hands a post to a shard that has outdated copies from a move, which the mover then deletes.
func TestParentMeetsCopiesOfItsCounterparts(t *testing.T) {
	k := newAlbumKit(t)
	c := k.connect()
	k.do(c, "CREATE TABLE posts (id int PRIMARY KEY, user_id bigint NOT NULL)", "CREATE TABLE votes (user_id bigint NOT NULL, post_id int REFERENCES posts)",
		"INSERT INTO posts VALUES (1, U0), (2, U0)", "INSERT INTO votes VALUES (U2, 1), (U2, 2)")
	const here = `shardproxy_index."posts/here"`
	asMover := func(sql string) {
		k.ask(1, "SET session_replication_role = replica; "+k.users.Replace(sql)+"; SELECT 1")
	}
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	counterparts := k.ask(0, "SELECT h::text FROM "+here+" h")
	asMover("INSERT INTO posts VALUES (1, U0); INSERT INTO " + here + " VALUES " + strings.Join(counterparts, ", ")) // the mover has left post 2 out

	k.do(c, "UPDATE posts SET user_id = U2", "UPDATE posts SET user_id = U1 WHERE id = 1")
	c.fails(k.users.Replace("UPDATE posts SET user_id = U1 WHERE id = 2"), "40001")
	asMover("DELETE FROM " + here + " WHERE shardproxy_key = U0")
	k.do(c, "UPDATE posts SET user_id = U1 WHERE id = 2")

	if got := k.ask(1, "SELECT id FROM "+here+" ORDER BY id"); !slices.Equal(got, []string{"1", "2"}) {
		t.Errorf("the posts with counterparts are %v, want 1 and 2", got)
	}
	c.fails("DELETE FROM posts WHERE id = 1", "23503")
	c.want(k.users.Replace("UPDATE posts SET user_id = U2"), "C:UPDATE 2 Z:I")
	k.atRest()
}
