package proxy

import (
	"testing"

	"shardproxy/internal/weight"
	"shardproxy/proxy/backend"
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

func TestSharedWorkWeighsAsService(t *testing.T) {
	k := newKit(t)
	node := k.srv.Snapshot().Shards[0].Nodes[0]
	pool := k.srv.Pools.Get(backend.Key{Address: node.Address(), Database: "postgres", User: k.super, Shared: true}, "apart")
	conn, err := pool.Acquire(t.Context(), new(backend.Waiter))
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Release(conn)
	if _, err := conn.Rows(t.Context(), "SELECT"); err != nil {
		t.Fatal(err)
	}
	counted := map[string][2]int64{}
	k.srv.Pools.EachCompleted(func(shard string, statements, cost int64) { counted[shard] = [2]int64{statements, cost} })
	if got, want := counted["apart"], [2]int64{1, weight.Service}; got != want {
		t.Errorf("statements and cost = %v, want %v", got, want)
	}
}
