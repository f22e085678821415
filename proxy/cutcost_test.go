package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// trustCounts has the proxy rely on its counts of crossings as after many cuts, so that queries are brief on a slow machine too.
func (k *kit) trustCounts(c *client) {
	for range 5 {
		c.does("SELECT FROM t")
	}
	for _, shard := range k.srv.Snapshot().Shards {
		for range 1000 {
			k.srv.Written.On(shard.Name).EndedCrossings.Confirm()
		}
	}
}

// wantReadCost checks the statements and writes that shards get for a query, in both protocols.
func (k *kit) wantReadCost(c *client, sql string, statements, writes int64) {
	k.t.Helper()
	c.wantPipe("3 1 Z:I", &pgproto3.Close{ObjectType: 'S', Name: "read"}, parse("read", sql), syncM)
	for protocol, messages := range map[string][]pgproto3.FrontendMessage{
		"simple": {&pgproto3.Query{String: sql}}, "extended": {bind("", "read"), executeM("", 0), syncM},
	} {
		var s, w int64
		for i := 0; i < 20 && (s != statements || w != writes); i++ { // the first runs describe the query, and try one shard
			s, w = k.leastCost(func(int) { c.send(messages...); c.answer("Z") })
		}
		if s != statements || w != writes {
			k.t.Errorf("%s, %s: %d statements in %d writes, want %d in %d", sql, protocol, s, w, statements, writes)
		}
	}
}

func TestCutsTakeOneTrip(t *testing.T) {
	b := newBank(t)
	c := b.connect()
	b.trustCounts(c)
	b.wantReadCost(c, "SELECT n FROM accounts", 2*kitShards, kitShards)
	b.wantReadCost(c, "SELECT n FROM accounts ORDER BY user_id LIMIT 2 OFFSET 1", 2*kitShards, kitShards)
	b.wantReadCost(c, "SELECT sum(n) FROM accounts", 2*kitShards+1, kitShards+1)

	held := &b.srv.Stats.Cuts[cluster.CutHeld]
	before := held.Load()
	for _, sql := range []string{b.add(0, -1) + "; " + b.add(1, 1), b.add(0, -2) + "; " + b.add(1, 1) + "; " + b.add(2, 1)} {
		c.does(sql)
		c.want("SELECT sum(n) FROM accounts", "T D:0 C:SELECT 1 Z:I")
	}
	if got := held.Load() - before; got != 0 {
		t.Errorf("%d cuts have closed the gates after the proxy's own crossings, want none", got)
	}
}

// TestPlainLimits: the proxy reads integers itself, and leaves other values to a shard.
func TestPlainLimits(t *testing.T) {
	c := newBank(t).connect()
	c.wantPipe("1 Z:I", parse("page", "SELECT n FROM accounts WHERE n = $3 ORDER BY user_id LIMIT $2 OFFSET $1"), syncM)
	for _, test := range []struct {
		format int16
		limit  []byte
		want   string
	}{
		{0, []byte("2"), "C:SELECT 2"},
		{0, []byte("0"), "C:SELECT 0"},
		{0, []byte(" 3"), "C:SELECT 3"},
		{0, nil, "C:SELECT 5"},
		{0, []byte("-1"), "E:2201W"},
		{0, []byte("9223372036854775807"), "C:SELECT 5"},
		{0, []byte("9223372036854775808"), "E:22003"},
		{1, []byte{0, 0, 0, 0, 0, 0, 0, 4}, "C:SELECT 4"},
		{1, []byte{255, 0, 0, 0, 0, 0, 0, 4}, "E:2201W"},
		{1, nil, "C:SELECT 5"},
	} {
		c.send(&pgproto3.Bind{
			PreparedStatement: "page", ParameterFormatCodes: []int16{0, test.format, 0}, Parameters: [][]byte{[]byte("1"), test.limit, []byte("0")},
		}, executeM("", 0), syncM)
		if got := c.answer("Z"); !strings.HasSuffix(got, test.want+" Z:I") {
			t.Errorf("LIMIT %q = %s, want %s", test.limit, got, test.want)
		}
	}
}

// TestBriefMergeBesideAPortal: the shards still owe rows to an earlier merge.
func TestBriefMergeBesideAPortal(t *testing.T) {
	b := newBank(t)
	c := b.connect()
	b.trustCounts(c)
	const other = "SELECT 7 FROM accounts ORDER BY user_id LIMIT 2"
	c.does(other)
	c.does("BEGIN")
	c.send(parse("", "SELECT n FROM accounts ORDER BY user_id"), bind("p", ""), executeM("p", 1), &pgproto3.Flush{})
	c.answer("D:0")
	if got := c.query(other); !strings.HasSuffix(got, "T D:7 D:7 C:SELECT 2 Z:T") {
		t.Errorf("%s = %s, want two rows", other, got)
	}
	c.wantPipe("D:0 D:0 D:0 D:0 D:0 C:SELECT 5 Z:T", executeM("p", 0), syncM)
}

// TestChildrenOnTwoShards: the proxy remembers the parent's shard, and the cut proves that no child has left.
func TestChildrenOnTwoShards(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE posts (id int PRIMARY KEY, user_id bigint NOT NULL)")
	c.does("CREATE TABLE likes (user_id bigint NOT NULL, post_id int NOT NULL REFERENCES posts, n int)")
	c.does(fmt.Sprintf("INSERT INTO posts VALUES (1, %d); INSERT INTO likes VALUES (%d, 1, 1), (%d, 1, 2)", k.keyOn(2, 0), k.keyOn(0, 0), k.keyOn(1, 0)))
	other := k.beside(func(*cluster.Config) {}).connect()
	const read, both = "SELECT post_id FROM likes WHERE post_id = 1", "T D:1 D:1 C:SELECT 2 Z:I"
	k.trustCounts(c)
	k.wantReadCost(c, read, 1+2*2, 1+2)

	rule := k.mid[1].on("shardproxy_crossings", holdBack) // after the look-up
	answer := c.ask(read)
	<-rule.done
	other.does(fmt.Sprintf("UPDATE likes SET user_id = %d WHERE user_id = %d", k.keyOn(2, 1), k.keyOn(1, 0)))
	close(rule.pass)
	if got := <-answer; got != both {
		t.Errorf("while a child leaves its shard, %s = %s, want %s", read, got, both)
	}

	other.does(fmt.Sprintf("UPDATE posts SET user_id = %d", k.keyOn(1, 1)))
	c.want(read, both)
}
