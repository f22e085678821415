package proxy

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
)

// counted returns the counters of each shard: rounds alone, rounds with others, and errors by cause.
func (k *kit) counted() (list []string) {
	for _, shard := range k.srv.Snapshot().Shards {
		s, alone := k.srv.StatsOf(shard.Name), int64(0)
		for _, n := range s.Alone.Counts() {
			alone += n
		}
		list = append(list, fmt.Sprint(alone, s.Shared.Load(), s.Errors[cluster.FaultStatement].Load(),
			s.Errors[cluster.FaultLost].Load(), s.Errors[cluster.FaultNoConnection].Load()))
	}
	return list
}

func TestStatsOfShards(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max, c.Pools.Wait = 1, 50*time.Millisecond })
	c := k.connect()
	a, b := itoa(k.keyOn(0, 1)), itoa(k.keyOn(1, 1))
	want := func(after string, want ...string) {
		t.Helper()
		if got := k.counted(); !slices.Equal(got, want) {
			t.Fatalf("the counters after %s = %q, want %q", after, got, want)
		}
	}
	c.query("SELECT v FROM t WHERE user_id = " + a)
	c.roundTrip(join(run(insertT, b, "x"), run("SELECT v FROM t WHERE user_id = $1", b))...)
	want("a round on s1 and one on s2", "1 0 0 0 0", "1 0 0 0 0", "0 0 0 0 0")
	c.query("SELECT v FROM t ORDER BY user_id")
	want("a scatter", "1 1 0 0 0", "1 1 0 0 0", "0 1 0 0 0")
	c.roundTrip(join(run(insertT, b, "x"))...)
	want("a duplicate key", "1 1 0 0 0", "2 1 1 0 0", "0 1 0 0 0")
	c.query("BEGIN")
	c.query("SELECT v FROM t WHERE user_id = " + a)
	c.query("SELECT v FROM t WHERE user_id = " + b)
	want("two rounds of a transaction", "2 1 0 0 0", "3 1 1 0 0", "0 1 0 0 0")
	k.connect().query("SELECT v FROM t WHERE user_id = " + a)
	want("a wait in vain", "2 1 0 0 1", "3 1 1 0 0", "0 1 0 0 0")
	for _, want := range []cluster.Usage{{Setting: "pool.size_max", Used: 1, Most: 1}, {Setting: "listen.max_clients", Used: 2, Most: 1000}} {
		if got := k.srv.Usage(); !slices.Contains(got, want) {
			t.Errorf("Usage() = %v, want %v in it", got, want)
		}
	}
	k.ask(1, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() "+
		"AND state = 'idle in transaction' AND query LIKE 'SELECT v FROM t%'")
	c.query("SELECT v FROM t WHERE user_id = " + b)
	if got := k.srv.StatsOf("s2").Errors[cluster.FaultLost].Load(); got != 1 {
		t.Errorf("s2 has lost %d connections, want 1", got)
	}
}

func TestUsageOfUsers(t *testing.T) {
	k := newKit(t)
	k.connect()
	k.connect()
	k.connectAs("two")
	if got, want := k.srv.Usage(), (cluster.Usage{Setting: "users.max_connections", Used: 1, Most: 2}); !slices.Contains(got, want) {
		t.Errorf("Usage() = %v, want %v in it", got, want)
	}
}

func TestPreparedSeen(t *testing.T) {
	k := newKit(t)
	k.connect().query("SELECT v FROM t") // recovery only looks at shards in use
	look := func() transaction.Seen {
		if err := k.srv.Recovery.Recover(t.Context(), k.srv.Snapshot(), &k.srv.Snapshot().Shards[1]); err != nil {
			t.Fatal(err)
		}
		return k.srv.PreparedSeen()
	}
	const gid = "'shardproxy:kit:gone:ab:s2'" // of an unknown shard, so that recovery leaves it
	k.pg.Exec(t, shardDatabases()[1], "BEGIN; PREPARE TRANSACTION "+gid)
	waitFor(t, "a prepared transaction is seen with its age", func() bool { s := look(); return s.Count == 1 && s.Oldest > 0 })
	k.pg.Exec(t, shardDatabases()[1], "ROLLBACK PREPARED "+gid)
	waitFor(t, "it is forgotten", func() bool { return look() == transaction.Seen{} })
}
