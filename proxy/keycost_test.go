package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/shard/globalindex"
)

// like returns the INSERT of a like by the nth user of the second shard. After withLikes, post 3 is on the third shard.
func (k *kit) like(user, post int) string {
	return fmt.Sprintf("INSERT INTO likes VALUES (%d, %d)", k.keyOn(1, user), post)
}

func TestReferencesToAnotherShardAreCheap(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.withLikes(c)
	for _, encoding := range []string{"UTF8", "LATIN1"} {
		c.does("BEGIN; SET LOCAL client_encoding = " + encoding)
		var own int64
		for range 2 { // a statement that has lately referred to another shard takes a savepoint
			own, _ = k.leastCost(func(int) { c.does(k.like(0, 2)) })
		}
		// One call on each of the two shards, on each the wait for prepared parts, and the counterpart.
		if first, _ := k.leastCost(func(run int) { c.does(k.like(run, 3)) }); first > own+5 {
			t.Errorf("%s: a new reference to another shard is %d statements, want at most %d", encoding, first, own+5)
		}
		if again, _ := k.leastCost(func(run int) { c.does(k.like(run, 3)) }); again != own {
			t.Errorf("%s: the same reference again is %d statements, want %d", encoding, again, own)
		}
		c.does("ROLLBACK")
	}
}

// TestReferenceBehindChangedParent repeats a reference after the transaction has lost the lock or the counterpart of the first one.
func TestReferenceBehindChangedParent(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.withLikes(c)
	like, post := k.like(0, 3), fmt.Sprintf("INSERT INTO posts VALUES (3, %d)", k.keyOn(2, 0))
	for _, between := range []string{
		"ROLLBACK TO s",
		"ROLLBACK AND CHAIN",
		"DELETE FROM posts WHERE id = 3; " + post,
		"TRUNCATE posts CASCADE; " + post,
		"DELETE FROM likes; UPDATE posts SET id = 4 WHERE id = 3; " + post,
		"UPDATE posts SET user_id = " + itoa(k.keyOn(0, 0)),
	} {
		c.does("DELETE FROM posts; " + post)
		for _, sql := range []string{"BEGIN; SAVEPOINT s", like, between, k.like(1, 3), like, "COMMIT"} {
			c.does(sql)
		}
		const counterparts = `SELECT 1 FROM shardproxy_index."posts/here" WHERE id = 3`
		if n := k.count(0, counterparts) + k.count(2, counterparts); n != 2 {
			t.Errorf("after %s, the post has %d counterparts, want 2", between, n)
		}
	}
	c.does("BEGIN; " + like + "; DELETE FROM posts")
	c.want(like, "E:23503 Z:E")
}

func TestOnlyAWriteOfTheParentsShardTakesTwoPhases(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	k.withLikes(c)
	like, update := k.like(0, 3), fmt.Sprintf("WITH w AS (UPDATE posts SET id = id WHERE user_id = %d) SELECT", k.keyOn(2, 0))
	for _, test := range []struct {
		sql      string
		prepares bool
	}{
		{like, false},
		{"BEGIN; " + like + "; COMMIT", false},
		{like + "; " + k.like(1, 3), false},
		{k.like(2, 3) + "; " + like, false},
		{"BEGIN ISOLATION LEVEL REPEATABLE READ; " + like + "; COMMIT", false},
		{"BEGIN ISOLATION LEVEL REPEATABLE READ; " + k.like(3, 3) + "; COMMIT", true},
		{like + "; " + update, true},
		{update + "; " + like, true},
	} {
		if got := k.sends("PREPARE TRANSACTION", func() { c.does(test.sql) }); got != test.prepares {
			t.Errorf("%s commits in two phases: %t, want %t", test.sql, got, test.prepares)
		}
	}
	c.does("BEGIN; " + like)
	other.want("SELECT FROM posts WHERE id = 3 FOR UPDATE SKIP LOCKED", "T C:SELECT 0 Z:I")
	c.does("COMMIT")
	k.atRest()
}

// TestLostLockOfAParent: the parent's shard loses the lock, and the parent is deleted, before the child's shard gets the key.
func TestLostLockOfAParent(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	k.withLikes(c)
	likes := k.like(0, 3) + ", (" + itoa(k.keyOn(1, 0)) + ", 3)" // one row would take its key first
	c.does(likes)
	rule := k.mid[1].on("check_keys(true)", holdBack)
	c.send(&pgproto3.Query{String: likes})
	<-rule.done
	k.ask(2, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'")
	other.does("DELETE FROM posts WHERE id = 3")
	close(rule.pass)
	if got, n := c.answer("Z"), k.count(1, "SELECT 1 FROM likes WHERE post_id = 3"); !strings.Contains(got, "E:") || n != 0 {
		t.Errorf("the INSERT gives %s and leaves %d likes, want an error and none", got, n)
	}
}

func TestForeignKeyHasTwoTriggers(t *testing.T) {
	k := newKit(t)
	k.withLikes(k.connect())
	const triggers = "SELECT 1 FROM pg_trigger WHERE tgrelid = 'likes'::regclass AND tgname ~ 'shardproxy_refer'"
	if n := k.count(0, triggers); n != 2 {
		t.Errorf("a new table has %d triggers for its foreign key, want 2", n)
	}
	for _, event := range []string{"insert", "update"} { // as at feature level 6
		k.ask(0, "CREATE TRIGGER shardproxy_refer_"+event+" AFTER "+event+" ON likes EXECUTE FUNCTION shardproxy_index.tell_wanted_keys()")
	}
	k.ask(0, globalindex.ArmKeys(k.srv.Snapshot().Schema.Referrers("posts")[0].Table))
	if n := k.count(0, triggers); n != 2 {
		t.Errorf("an older table keeps %d triggers for its foreign key, want 2", n)
	}
}
