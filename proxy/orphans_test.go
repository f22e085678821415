package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"shardproxy/proxy/cluster"
)

// family is a kit with posts, and with likes by users of other shards: the foreign key of likes leads to a table of keys.
type family struct {
	*kit
	looker *client // of a shard itself
	next   int     // post of the last case
	cases  []*familyCase
}

// familyCase is a post of its own, and what clients were told of it. "" stands for what nobody has asked for.
type familyCase struct {
	name           string
	post           int
	given          int  // likes that the post has had before
	behind         bool // the like came when the post was deleted already
	repeatable     bool // see meet
	liked, deleted string
}

const (
	familyPosts = 2000
	familyLiked = 500 // the first of them
)

func newFamily(t *testing.T) *family {
	t.Helper()
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max = 25 })
	f := &family{kit: k, looker: k.direct()}
	c := k.connect()
	c.does("CREATE TABLE posts (user_id int NOT NULL, id int PRIMARY KEY)")
	c.does("CREATE TABLE likes (user_id int, post_id int REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id))")
	c.does(fmt.Sprintf("INSERT INTO posts SELECT (ARRAY[%d, %d, %d])[1 + i %% 3], i FROM generate_series(1, %d) i",
		f.user(0), f.user(1), f.user(2), familyPosts))
	return f
}

// user gives a user of a shard.
func (f *family) user(shard int) int64 { return f.keyOn(shard%kitShards, 0) }

// like is an INSERT for a user who is on the shard behind that of the post, or on the one after that.
func (f *family) like(at *familyCase, behind int) string {
	return fmt.Sprintf("INSERT INTO likes VALUES (%d, %d)", f.user(at.post+behind), at.post)
}

func (at *familyCase) remove() string { return fmt.Sprintf("DELETE FROM posts WHERE id = %d", at.post) }

// eachStep calls run until each step on each shard has gone wrong in each way. A step is what the proxy sends to a shard at a time.
func (f *family) eachStep(name string, run func(at *familyCase)) {
	f.t.Helper()
	for shard, m := range f.mid {
		for _, harm := range []struct {
			name string
			act  harm
			all  bool // the connections to all shards break, as when a proxy dies
		}{{"cut before", cutBefore, false}, {"cut behind", cutAfter, false}, {"all cut behind", cutAfter, true}} {
			if harm.all && shard > 0 { // the first shard has a part in each step
				continue
			}
			for step, more := 0, true; more; step++ {
				f.next++
				at := &familyCase{name: fmt.Sprintf("%s, %s step %d on shard %d", name, harm.name, step, shard+1), post: f.next, repeatable: step%2 == 1}
				if at.post > familyPosts {
					f.t.Fatalf("%s: the steps have no end", at.name)
				}
				f.cases = append(f.cases, at)
				var others []*middleman
				if harm.all {
					others = slices.Concat(f.mid[:shard], f.mid[shard+1:])
				}
				r := m.atStep(step, harm.act, others)
				run(at)
				more = m.disarm(r)
			}
		}
	}
}

// finish ends a transaction after the answer to its only statement.
func finish(c *client, got string) string {
	if strings.Contains(got, "E:") {
		c.query("ROLLBACK")
		return "ROLLBACK " + got
	}
	return c.query("COMMIT")
}

// meet runs a statement while another client has done the reverse in a transaction, which ends with end once the statement waits for it. At odd steps the
// statement is in a REPEATABLE READ transaction that has seen the rows as they were before.
func (f *family) meet(at *familyCase, first, second string) (one, other string) {
	f.t.Helper()
	a, b := f.connect(), f.connect()
	defer a.bye()
	defer b.bye()
	if at.repeatable {
		b.query("BEGIN ISOLATION LEVEL REPEATABLE READ")
		b.query("SELECT (SELECT count(*) FROM posts) + (SELECT count(*) FROM likes)")
	}
	a.query("BEGIN")
	one = a.query(first)
	answer := b.ask(second)
	waitFor(f.t, "the second statement", func() bool {
		return len(answer) > 0 || f.looker.value("SELECT count(*) FROM pg_locks WHERE NOT granted") != "0"
	})
	one, other = finish(a, one), <-answer
	if at.repeatable {
		other = finish(b, other)
	}
	return one, other
}

// fate of what a client has asked for.
func fate(answer string) string {
	switch {
	case answer == "", strings.HasPrefix(answer, "ROLLBACK"):
		return "undone"
	case !strings.Contains(answer, "E:") && strings.HasSuffix(answer, "Z:I"):
		return "done"
	case strings.Contains(answer, "E:08006"), strings.Contains(answer, "E:08007"):
		return "unknown"
	}
	for _, code := range []string{"40001", "40P01", "53300", "57P03"} {
		if strings.Contains(answer, "E:"+code) {
			return "undone"
		}
	}
	return "wrong"
}

// TestOrphans breaks connections at each step of statements that refer to rows of other shards, or delete such rows. They are done or undone as a whole, as the
// client was told, and no like is left without its post.
func TestOrphans(t *testing.T) {
	f := newFamily(t)
	f.connect().does(fmt.Sprintf("INSERT INTO likes SELECT (ARRAY[%d, %d, %d])[1 + (i + n) %% 3], i FROM generate_series(1, %d) i, generate_series(1, 2) n",
		f.user(0), f.user(1), f.user(2), familyLiked))
	f.eachStep("delete", func(at *familyCase) {
		c := f.connect()
		defer c.bye()
		at.given = 2
		at.deleted = c.query(at.remove())
	})
	f.next = familyLiked
	f.eachStep("first like", func(at *familyCase) {
		c := f.connect()
		defer c.bye()
		at.liked = c.query(f.like(at, 1))
	})
	f.eachStep("like while the post is deleted", func(at *familyCase) {
		at.behind = true
		at.deleted, at.liked = f.meet(at, at.remove(), f.like(at, 1))
	})
	f.eachStep("delete while the post is liked", func(at *familyCase) {
		at.liked, at.deleted = f.meet(at, f.like(at, 1), at.remove())
	})
	f.atRest()
	f.recoverAll()
	f.check()
}

// check compares the rows of all shards with what the clients were told.
func (f *family) check() {
	f.t.Helper()
	all := func(sql string) map[string]int {
		rows := make(map[string]int)
		for shard := range kitShards {
			for _, row := range f.ask(shard, sql) {
				rows[row]++
			}
		}
		return rows
	}
	posts, likes := all("SELECT id FROM posts"), all("SELECT post_id FROM likes")
	outcomes := make(map[string]int)
	for _, at := range f.cases {
		liked, deleted := fate(at.liked), fate(at.deleted)
		if deleted != "undone" && strings.Contains(at.liked, "E:23503") {
			liked = "refused"
		}
		outcomes["like "+liked+", delete "+deleted]++
		there, n := posts[fmt.Sprint(at.post)], likes[fmt.Sprint(at.post)]
		least, most := at.given, at.given
		switch liked {
		case "done":
			least, most = least+1, most+1
		case "unknown":
			most++
		}
		kept := there == 1 && deleted != "done" && least <= n && n <= most
		gone := there == 0 && deleted != "undone" && n == 0 && (!at.behind || deleted != "done" || liked != "done")
		if !kept && !gone || liked == "wrong" || deleted == "wrong" {
			f.t.Errorf("%s: the post is there %d times, with %d likes (%d before); like: %s; delete: %s", at.name, there, n, at.given, at.liked, at.deleted)
		}
	}
	f.t.Logf("%d cases: %v", len(f.cases), outcomes)
	keys, here := all("SELECT id FROM shardproxy_index.posts"), all(`SELECT id FROM shardproxy_index."posts/here"`)
	for post := range familyPosts {
		// The likes of a post are on different shards, so each has a key there, and a counterpart beside the post. A like that is undone may leave its counterpart.
		if id := fmt.Sprint(post + 1); keys[id] != likes[id] || here[id] < likes[id] || here[id] > likes[id]+posts[id] {
			f.t.Errorf("post %s has %d keys and %d counterparts, want %d of each", id, keys[id], here[id], likes[id])
		}
	}
}
