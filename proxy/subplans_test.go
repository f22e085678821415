package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// newBoard has a post on each shard, with the number of that shard from 1 as its id. A like of the first shard's user refers to each post.
func newBoard(t *testing.T) *kit {
	t.Helper()
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE posts (id int PRIMARY KEY, user_id bigint NOT NULL, n int NOT NULL DEFAULT 0)")
	c.does("CREATE TABLE likes (user_id bigint NOT NULL, post_id int NOT NULL REFERENCES posts, n int NOT NULL DEFAULT 0); INSERT INTO r VALUES (1, '0')")
	for shard := range kitShards {
		c.does(fmt.Sprintf("INSERT INTO posts VALUES (%d, %d); INSERT INTO likes VALUES (%d, %[1]d)", shard+1, k.keyOn(shard, 0), k.keyOn(0, 1)))
	}
	return k
}

// likedPosts counts the likes of one user that differ from their post, or lack it. It reads the likes first, and then finds the posts by their entries.
func (k *kit) likedPosts() string {
	return fmt.Sprintf("SELECT count(*) FILTER (WHERE l.n IS DISTINCT FROM p.n) FROM likes l LEFT JOIN posts p ON p.id = l.post_id WHERE l.user_id = %d",
		k.keyOn(0, 1))
}

func changeBoth(post int) string {
	return fmt.Sprintf("UPDATE likes SET n = n + 1 WHERE post_id = %d; UPDATE posts SET n = n + 1 WHERE id = %[1]d", post)
}

func deleteBoth(post int) string {
	return fmt.Sprintf("DELETE FROM likes WHERE post_id = %d; DELETE FROM posts WHERE id = %[1]d", post)
}

// between commits a transaction when the reader has sent a shard a text, and before that shard gets it. It returns the reader's answer.
func (k *kit) between(shard int, text, write string, reader *client, messages ...pgproto3.FrontendMessage) string {
	k.t.Helper()
	rule := k.mid[shard].on(text, holdBack)
	reader.send(messages...)
	<-rule.done
	k.connect().does(write)
	close(rule.pass)
	return reader.answer("Z")
}

// TestStepsSeeTransactionsWhole commits a transaction between two steps of a statement.
func TestStepsSeeTransactionsWhole(t *testing.T) {
	k := newBoard(t)
	c := k.connect()
	for _, sent := range []func(sql string) []pgproto3.FrontendMessage{
		func(sql string) []pgproto3.FrontendMessage {
			return []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}
		},
		func(sql string) []pgproto3.FrontendMessage {
			return []pgproto3.FrontendMessage{parse("", sql), bind("", ""), &pgproto3.Describe{ObjectType: 'P'}, executeM("", 0), syncM}
		},
	} {
		for post := 1; post <= kitShards; post++ { // the first post is on the shard of the likes
			write := changeBoth(post)
			if got := k.between(0, `{"`, write, c, sent(k.likedPosts())...); !strings.HasSuffix(got, "T D:0 C:SELECT 1 Z:I") {
				t.Errorf("a join beside %s = %s, want 0", write, got)
			}
		}
	}
	k.atRest()
}

// TestJoinsUnderWrites reads joins through one proxy, while another one changes, deletes and inserts posts together with their likes.
func TestJoinsUnderWrites(t *testing.T) {
	k := newBoard(t)
	other := k.beside(func(*cluster.Config) {})
	var done atomic.Bool
	var wg sync.WaitGroup
	for post := 1; post <= kitShards; post++ {
		c, random := other.connect(), rand.New(rand.NewPCG(uint64(post), 36))
		wg.Go(func() {
			for id := post; !done.Load(); {
				sql := changeBoth(id)
				if random.IntN(2) == 0 {
					sql = deleteBoth(id) + fmt.Sprintf("; INSERT INTO posts VALUES (%d, %d); INSERT INTO likes VALUES (%d, %[1]d)",
						id+kitShards, k.keyOn(post-1, 0), k.keyOn(0, 1))
					id += kitShards
				}
				if got := c.query(sql); strings.Contains(got, "E:") {
					t.Errorf("%s = %s, want success", sql, got)
					return
				}
			}
		})
	}
	counter := other.connect()
	counter.does(fmt.Sprintf("INSERT INTO t VALUES (%d, '0')", k.keyOn(1, 0)))
	wg.Go(func() {
		for !done.Load() {
			if got := counter.query(fmt.Sprintf("UPDATE r SET v = v::int + 1; UPDATE t SET v = v::int + 1 WHERE user_id = %d",
				k.keyOn(1, 0))); strings.Contains(got, "E:") {
				t.Errorf("a write of a reference table and a sharded one = %s, want success", got)
				return
			}
		}
	})
	const sums = "SELECT (SELECT sum(n) FROM likes) - (SELECT sum(n) FROM posts)"
	reader := k.connect()
	for range 25 {
		reader.want(k.likedPosts(), "T D:0 C:SELECT 1 Z:I")
		reader.wantPipe("1 2 D:0 C:SELECT 1 Z:I", join(run(k.likedPosts()))...)
		reader.want("SELECT (SELECT sum(v::int) FROM t) - v::int FROM r WHERE id = 1", "T D:0 C:SELECT 1 Z:I")
		reader.want("BEGIN; "+sums+"; COMMIT", "C:BEGIN T D:0 C:SELECT 1 C:COMMIT Z:I")
	}
	done.Store(true)
	wg.Wait()
	t.Logf("attempts at a cut: %v", k.srv.Counters().Cuts)
}

// TestRepeatableReadFindsParents: the entry by which a transaction finds a parent may be older or newer than the snapshot that has the child.
func TestRepeatableReadFindsParents(t *testing.T) {
	k := newBoard(t)
	c, writer := k.connect(), k.connect()
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; "
	found := func(id int) {
		t.Helper()
		if got := c.query(fmt.Sprintf("SELECT id FROM posts WHERE id = %d", id)); !strings.Contains(got, "SELECT 1") && !strings.Contains(got, "E:40001") {
			t.Errorf("the post of a like that the transaction has seen = %s, want the row or 40001", got)
		}
		c.does("ROLLBACK")
	}
	for id := 10; id < 16; id++ { // their entries are on all shards
		like := fmt.Sprintf("SELECT post_id FROM likes WHERE user_id = %d AND post_id = %d%s", k.keyOn(0, 1), id, strings.Repeat(" AND true", id))
		c.does(begin + fmt.Sprintf("SELECT FROM t WHERE user_id = %d%s", k.keyOn(1, 0), strings.Repeat(" AND true", id)))
		writer.does(fmt.Sprintf("INSERT INTO posts VALUES (%d, %d)", id, k.keyOn(2, 0)))
		writer.does(fmt.Sprintf("INSERT INTO likes VALUES (%d, %d)", k.keyOn(0, 1), id))
		c.want(like, fmt.Sprintf("T D:%d C:SELECT 1 Z:T", id))
		found(id)

		c.does(begin + like)
		writer.does(deleteBoth(id))
		found(id)
	}
}
