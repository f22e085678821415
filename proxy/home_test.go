package proxy

import (
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestFinalStepsAreSpread: the final step of a known query runs on one shard after another, unless the query depends on the server.
func TestFinalStepsAreSpread(t *testing.T) {
	k := filled(t, 2)
	k.withColours()
	for sql, want := range map[string]int{
		"SELECT (SELECT name FROM colours) FROM t HAVING count(*) = count(v)":         kitShards,
		"SELECT (SELECT name FROM colours) FROM t HAVING count(*) < pg_backend_pid()": 1,
	} {
		c := k.connect()
		c.does(sql)
		used := make(map[string]bool)
		for range kitShards {
			used[c.value(sql)] = true
		}
		if len(used) != want {
			t.Errorf("%s: the final steps of %d runs ran on the shards %v, want %d", sql, kitShards, used, want)
		}
	}
}

// withColours makes a reference table whose copies differ: each has the number of its shard.
func (k *kit) withColours() {
	k.connect().does("CREATE TABLE colours (name text)")
	for shard := range kitShards {
		k.ask(shard, fmt.Sprintf("SET session_replication_role = replica; INSERT INTO colours VALUES ('%d'); RESET session_replication_role", shard))
	}
}

// TestNewHomeShowsNoLess: a write of a reference table is committed on the old home, and only prepared on the new one.
func TestNewHomeShowsNoLess(t *testing.T) {
	k := newKit(t)
	k.withColours()
	writer, reader := k.connect(), k.connect()
	shardOfNext := func() string {
		reader.does("BEGIN")
		defer reader.does("COMMIT")
		return reader.value("SELECT name FROM colours")
	}
	const served = 9 // transactions of one home: the one that arrives, and eight more
	for i, last := 0, []string{}; !slices.Equal(last, append([]string{"0"}, slices.Repeat([]string{"1"}, served)...)); i++ {
		if i > 2*served*kitShards {
			t.Fatalf("the last transactions ran on the shards %v, want one on shard 0 and then all of shard 1", last)
		}
		last = append(last[max(0, len(last)-served):], shardOfNext())
	}
	writer.does("BEGIN")
	writer.does("INSERT INTO colours VALUES ('red')")
	finish := k.halfCommitted(writer, 2)

	reader.does("BEGIN ISOLATION LEVEL REPEATABLE READ")
	reader.send(&pgproto3.Query{String: "SELECT name FROM colours WHERE name = 'red'"})
	k.awaitAdvisoryWait()
	finish()

	if got, want := reader.answer("Z"), "T D:red C:SELECT 1 Z:T"; got != want {
		t.Errorf("on its new home the session gets %s, want %s", got, want)
	}
}

// TestHomeStaysWithItsOIDs: drivers look up the OIDs of types once, and decode the columns of later answers by them.
func TestHomeStaysWithItsOIDs(t *testing.T) {
	k := newKit(t)
	k.connect().does("CREATE TYPE mood AS ENUM ('glad'); CREATE TABLE moods (m mood); INSERT INTO moods VALUES ('glad')")
	for _, sql := range []string{
		"SELECT oid FROM pg_type WHERE typname = 'mood'", "SELECT enumtypid FROM pg_enum", "SELECT 'mood'::regtype::oid", "SELECT to_regtype('mood')::oid",
	} {
		c := k.connect()
		want := c.value(sql)
		for range 10 {
			c.does("BEGIN")
			if got := c.value("SELECT pg_typeof(m)::oid FROM moods"); got != want {
				t.Errorf("%s has given %s, and then the type has OID %s", sql, want, got)
			}
			c.does("COMMIT")
		}
	}
}

// TestHomeMoves: transactions that begin with a reference table use all shards in turn.
func TestHomeMoves(t *testing.T) {
	k := newKit(t)
	k.withColours()
	c := k.connect()
	seen := make(map[string]int)
	for range 9 * kitShards {
		c.does("BEGIN")
		first := c.value("SELECT name FROM colours")
		if second := c.value("SELECT name FROM colours"); second != first {
			t.Errorf("a transaction reads a reference table on shard %s and then on shard %s", first, second)
		}
		c.does("COMMIT")
		seen[first]++
	}
	for shard := range kitShards {
		if n := seen[fmt.Sprint(shard)]; n < 8 {
			t.Errorf("shard %d has served %d transactions, want at least 8: %v", shard, n, seen)
		}
	}
}
