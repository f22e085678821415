package cluster

import (
	"context"
	"math"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// WideLimits bound the transactions that borrow their connections. 0 means no limit.
type WideLimits struct {
	Transactions int // at the same time
	PerServer    int // connections that all of them together may borrow from one server
}

// NarrowMost is how many backends a transaction may have without being wide. It is a fraction of all, so that a few transactions cannot take them all.
func (l *Live) NarrowMost() int {
	if l.Pools.Total <= 0 {
		return math.MaxInt
	}
	return max(1, l.Pools.Total/4)
}

// WideMost returns how many wide transactions may run at the same time. Each may come to need all shards of the server that has the most.
func (s *Cluster) WideMost(live *Live) int {
	most := live.Wide.Transactions
	if live.Wide.PerServer == 0 {
		return most
	}
	shards := make(map[string]int)
	for _, shard := range s.Snapshot().Shards {
		server := shard.Nodes[0].Address()
		shards[server]++
		most = min(most, max(1, live.Wide.PerServer/shards[server]))
	}
	return most
}

// BlocksOthers reports whether any process waits for a lock of a process on a shard's primary. The result is false if the shard does not answer.
func (s *Cluster) BlocksOthers(ctx context.Context, shard *topology.Shard, pid uint32) (blocks bool) {
	_ = s.Service.On(ctx, shard, func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, "SELECT 1 FROM pg_catalog.pg_locks WHERE NOT granted AND $1 = ANY (pg_catalog.pg_blocking_pids(pid)) LIMIT 1",
			strconv.FormatUint(uint64(pid), 10))
		blocks = len(rows) > 0
		return err
	})
	return blocks
}
