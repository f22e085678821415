package globalindex

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"shardproxy/internal/progress"
	"shardproxy/internal/waves"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// OnEach runs f on all shards, on several at a time. The first shard comes last:
// the proxies read its schema and its feature level, and must not know of what other shards lack.
func (b *Builder) OnEach(ctx context.Context, f func(query inspect.Query) error) error {
	snap := b.Map()
	return b.eachShard(ctx, snap, func(shard topology.ShardID) error { return b.OnShard(ctx, snap.Shards[shard].Name, f) })
}

// eachShard is OnEach without the connection.
func (b *Builder) eachShard(ctx context.Context, snap *topology.Snapshot, f func(topology.ShardID) error) error {
	var others []topology.ShardID
	for shard := len(snap.Shards) - 1; shard > 0; shard-- {
		others = append(others, topology.ShardID(shard))
	}
	done := progress.Count(ctx, "shards in this step", len(snap.Shards))
	named := func(shard topology.ShardID) error {
		if err := f(shard); err != nil {
			return fmt.Errorf("shard %s: %w", snap.Shards[shard].Name, err)
		}
		done()
		return nil
	}
	if err := b.inWaves(ctx, snap, others, named); err != nil {
		return err
	}
	return named(0)
}

// byOwners divides entries into batches of at most fillRows, each for at most fillOwners shards.
func byOwners(snap *topology.Snapshot, entries []string) (batches [][]string) {
	groups := make([][]string, len(snap.Shards)/fillOwners+1)
	for _, e := range entries {
		group := snap.Owner(topology.HashInt(placeOf(e))) / fillOwners
		groups[group] = append(groups[group], e)
	}
	for _, group := range groups {
		batches = slices.AppendSeq(batches, slices.Chunk(group, fillRows))
	}
	return batches
}

// askOwners runs a query about their entries on some shards, on several at a time. It passes the rows of one shard after the other to take.
func (b *Builder) askOwners(
	ctx context.Context, snap *topology.Snapshot, entries map[topology.ShardID][]string, sql func([]string) string, take func([][]string),
) error {
	var mu sync.Mutex
	return b.inWaves(ctx, snap, slices.Collect(maps.Keys(entries)), func(owner topology.ShardID) error {
		return b.OnShard(ctx, snap.Shards[owner].Name, func(query inspect.Query) error {
			rows, err := query(ctx, sql(entries[owner]))
			mu.Lock()
			defer mu.Unlock()
			take(rows)
			return err
		})
	})
}

func (b *Builder) inWaves(ctx context.Context, snap *topology.Snapshot, shards []topology.ShardID, f func(topology.ShardID) error) error {
	server := func(shard topology.ShardID) string { return snap.Shards[shard].Nodes[0].Address() }
	return waves.Each(ctx, b.Width, shards, server, func(_ context.Context, shard topology.ShardID) error { return f(shard) })
}
