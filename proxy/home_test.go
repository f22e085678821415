package proxy

import (
	"fmt"
	"testing"
)

// TestFinalStepsAreSpread: each session has the final step of a known query run on its own home.
func TestFinalStepsAreSpread(t *testing.T) {
	k := filled(t, 2)
	const sql = "SELECT pg_catalog.pg_backend_pid() FROM t HAVING count(*) > 0"
	k.connect().does(sql)
	used := make(map[int]bool)
	for range kitShards {
		pid := k.connect().value(sql)
		for shard := range kitShards {
			if k.count(shard, "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND pid = "+pid) == 1 {
				used[shard] = true
			}
		}
	}
	if len(used) != kitShards {
		t.Errorf("the final steps of %d sessions ran on the shards %v, want all", kitShards, used)
	}
}

// TestHomeMoves: transactions that begin with a reference table use all shards in turn.
func TestHomeMoves(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE colours (name text)")
	for shard := range kitShards {
		k.ask(shard, fmt.Sprintf("SET session_replication_role = replica; INSERT INTO colours VALUES ('%d'); RESET session_replication_role", shard))
	}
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
