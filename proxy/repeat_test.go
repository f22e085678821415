package proxy

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// TestRefusedWritesRunAgain: a write that a fence refuses, since its map has become old under way, runs by the next map where it is all
// there is of its transaction, and its client does not notice. Any other gets 40001.
func TestRefusedWritesRunAgain(t *testing.T) {
	query := func(sql string) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}
	}
	const reference = "INSERT INTO r VALUES (1, 'once')"
	for name, try := range map[string]struct {
		what  func(moved, other string) []pgproto3.FrontendMessage
		want  string
		table string
		rows  [kitShards]int
	}{
		"one shard": {
			func(moved, _ string) []pgproto3.FrontendMessage { return join(run(insertT, moved, "once")) },
			"1 2 C:INSERT 0 1 Z:I", "t",
			[kitShards]int{0, 1, 0},
		},
		"one shard, RETURNING": {
			func(moved, _ string) []pgproto3.FrontendMessage {
				return join(run(insertT+" RETURNING v", moved, "once"))
			},
			"1 2 D:once C:INSERT 0 1 Z:I", "t",
			[kitShards]int{0, 1, 0},
		},
		"two shards": {
			func(moved, other string) []pgproto3.FrontendMessage {
				return join(run("INSERT INTO t VALUES ($1, 'once'), ($2, 'once')", moved, other))
			},
			"1 2 C:INSERT 0 2 Z:I", "t",
			[kitShards]int{0, 1, 1},
		},
		"two shards, simple": {
			func(moved, other string) []pgproto3.FrontendMessage {
				return query("INSERT INTO t VALUES (" + moved + ", 'once'), (" + other + ", 'once')")
			},
			"C:INSERT 0 2 Z:I", "t",
			[kitShards]int{0, 1, 1},
		},
		"all shards": {
			func(string, string) []pgproto3.FrontendMessage { return join(run(reference)) },
			"1 2 C:INSERT 0 1 Z:I", "r",
			[kitShards]int{1, 1, 1},
		},
		"all shards, simple": {
			func(string, string) []pgproto3.FrontendMessage { return query(reference) },
			"C:INSERT 0 1 Z:I", "r",
			[kitShards]int{1, 1, 1},
		},
		"a pipeline": {
			func(moved, other string) []pgproto3.FrontendMessage {
				return join(run(insertT, other, "lost"), run(insertT, moved, "lost"))
			},
			"1 2 C:INSERT 0 1 1 2 E:40001 Z:I", "t",
			[kitShards]int{},
		},
		"several statements": {
			func(moved, other string) []pgproto3.FrontendMessage {
				return query("INSERT INTO t VALUES (" + other + ", 'lost'); INSERT INTO t VALUES (" + moved + ", 'lost')")
			},
			"C:INSERT 0 1 E:40001 Z:I", "t",
			[kitShards]int{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var told atomic.Uint64
			k := newKit(t, func(c *cluster.Config) { c.Behind = func(e topology.Epoch) { told.Store(uint64(e)) } })
			moved, other := itoa(k.keyOn(0, 0)), itoa(k.keyOn(2, 0))
			k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[:1]}}))
			k.fences(k.srv.Snapshot())
			c := k.connect()
			c.want("INSERT INTO t VALUES ("+moved+", 'before'), ("+other+", 'before')", "C:INSERT 0 2 Z:I")
			c.want("DELETE FROM t WHERE user_id IN ("+moved+", "+other+")", "C:DELETE 2 Z:I")
			c.want("UPDATE r SET v = 'none'", "C:UPDATE 0 Z:I")
			next := k.apply(k.moveOf(0, 1))
			k.fence(0, next)
			k.fence(1, next)
			k.lease(time.Now()) // so that it does not ask for the fence
			c.send(try.what(moved, other)...)
			if try.rows != [kitShards]int{} {
				waitFor(t, "the proxy asks for a later map", func() bool { return told.Load() == uint64(next.Epoch) })
				k.srv.Publish(next)
			}
			if got := c.answer("Z"); got != try.want {
				t.Errorf("%s, not %s", got, try.want)
			}
			var rows [kitShards]int
			for i := range rows {
				rows[i] = len(slices.DeleteFunc(k.ask(i, "SELECT v FROM "+try.table), func(v string) bool { return v == "" }))
			}
			if rows != try.rows {
				t.Errorf("rows on the shards: %v, not %v", rows, try.rows)
			}
			k.atRest()
		})
	}
}

// TestFenceAfterReturnedRows: a write runs again if one shard has returned its rows, and the fence of another one then refuses the rest.
func TestFenceAfterReturnedRows(t *testing.T) {
	var behind atomic.Uint64
	k := newKit(t, func(c *cluster.Config) { c.Behind = func(e topology.Epoch) { behind.Store(uint64(e)) } })
	c := k.connect()
	c.does("CREATE TABLE posts (id int PRIMARY KEY, user_id bigint NOT NULL, n int); CREATE TABLE likes (user_id bigint NOT NULL, post int REFERENCES posts)")
	near, far := itoa(k.keyOn(0, 0)), itoa(k.keyOn(2, 0))
	c.does("INSERT INTO posts VALUES (1, " + far + ", 0), (2, " + far + ", 0), (3, " + near + ", 0)")
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s3", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[2:]}}))
	const update = "UPDATE posts SET n = n + 1 RETURNING n"
	like := func(post string) string {
		return "INSERT INTO likes VALUES (" + near + ", " + post + ") RETURNING post"
	}
	for _, try := range []struct {
		messages []pgproto3.FrontendMessage
		want     string
	}{
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: like("1")}}, "T D:1 C:INSERT 0 1 Z:I"},
		{join(run(like("2"))), "1 2 D:2 C:INSERT 0 1 Z:I"},
		{[]pgproto3.FrontendMessage{&pgproto3.Query{String: update}}, "T D:1 D:1 D:1 C:UPDATE 3 Z:I"},
		{join(run(update)), "1 2 D:2 D:2 D:2 C:UPDATE 3 Z:I"},
	} {
		next := k.apply(topology.BurnEpoch{})
		k.fence(2, next)
		k.lease(time.Now()) // so that it does not ask for the fence
		c.send(try.messages...)
		waitFor(t, "the proxy asks for a later map, to answer "+try.want, func() bool { return behind.Load() == uint64(next.Epoch) })
		k.srv.Publish(next)
		if got := c.answer("Z"); got != try.want {
			t.Errorf("the answer is %s, want %s", got, try.want)
		}
	}
	c.want("SELECT post FROM likes ORDER BY 1", "T D:1 D:2 C:SELECT 2 Z:I")
}

// TestOutlastsManyMaps: a write runs in the end, however many maps follow each other before it has all its shards.
func TestOutlastsManyMaps(t *testing.T) {
	const sql = "INSERT INTO r VALUES (1, 'once')"
	for name, messages := range map[string][]pgproto3.FrontendMessage{"simple": {&pgproto3.Query{String: sql}}, "extended": join(run(sql))} {
		t.Run(name, func(t *testing.T) {
			var told atomic.Uint64
			k := newKit(t, func(c *cluster.Config) { c.Behind = func(e topology.Epoch) { told.Store(uint64(e)) } })
			k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[:1]}}))
			k.fences(k.srv.Snapshot())
			c := k.connect()
			c.want("UPDATE r SET v = 'none'", "C:UPDATE 0 Z:I")
			next := k.apply(topology.BurnEpoch{})
			k.fence(0, next)
			k.lease(time.Now()) // so that triggers refuse what follows
			c.send(messages...)
			for i := range 2 * attempt.RefusalsMax {
				waitFor(t, "the proxy asks for a later map", func() bool { return told.Load() == uint64(next.Epoch) })
				later, err := next.Apply(topology.BurnEpoch{})
				if err != nil {
					t.Fatal(err)
				}
				k.fence((i+1)%kitShards, later)
				k.srv.Publish(next)
				next = later
			}
			waitFor(t, "the proxy asks for the last map", func() bool { return told.Load() == uint64(next.Epoch) })
			k.srv.Publish(next)
			if got := c.answer("Z"); !strings.HasSuffix(got, "C:INSERT 0 1 Z:I") {
				t.Errorf(`answer("Z") = %s, want an answer that ends in C:INSERT 0 1 Z:I`, got)
			}
			for i := range kitShards {
				if got := k.ask(i, "SELECT v FROM r"); !slices.Equal(got, []string{"once"}) {
					t.Errorf("shard %d has %q, want %q", i, got, []string{"once"})
				}
			}
			k.atRest()
		})
	}
}
