package proxy

import (
	"testing"

	"shardproxy/internal/weight"
)

func TestWorkIsWeighted(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("PREPARE remove AS DELETE FROM t WHERE user_id = 1")
	for sql, want := range map[string]int64{
		"SELECT v FROM t WHERE user_id = 1 FOR UPDATE":                  weight.Read,
		"WITH one AS (SELECT 1) UPDATE t SET v = 'x' WHERE user_id = 1": weight.Write,
		"EXECUTE remove": weight.Write,
		"BEGIN; COMMIT":  0,
	} {
		before := k.srv.Work()
		c.does(sql)
		after, onShards := k.srv.Work(), int64(0)
		for shard, cost := range after.ExecutedCost {
			onShards += cost - before.ExecutedCost[shard]
		}
		if got := after.Cost - before.Cost; got != want || onShards < want {
			t.Errorf("%s costs %d, and %d on the shards; want %d, and no less there", sql, got, onShards, want)
		}
	}
}
