package join

import (
	"context"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

const (
	watchEvery  = 3 * time.Second
	abandonedAt = topology.JoinTime + time.Second // as in proxies of all versions
)

// Watch takes a shard out of the map if it stays joining because the proxy that added it was killed. It runs until ctx ends. Every proxy runs it, and the
// first one changes the map.
func (j *Joiner) Watch(ctx context.Context) error {
	var since time.Time
	var was topology.Node
	for range sleep.Ticks(ctx, watchEvery) {
		shard := joining(j.Keeper.Snapshot())
		switch {
		case shard == nil:
			since = time.Time{}
		case since.IsZero() || was != shard.Nodes[0]:
			since, was = time.Now(), shard.Nodes[0]
		case time.Since(since) > abandonedAt:
			limited, cancel := context.WithTimeout(ctx, takeBackTime)
			_, err := j.Keeper.Apply(limited, topology.RemoveShard{Name: shard.Name}, catalog.Actor{User: "shardproxy", From: "a shard was left joining"})
			cancel()
			j.Log.Warn("a shard was left joining and is taken out of the map", "shard", shard.Name, "error", err)
			if err == nil {
				j.abandon(ctx, shard)
			}
		}
	}
	return ctx.Err()
}

func joining(snap *topology.Snapshot) *topology.Shard {
	for i := range snap.Shards {
		if snap.Shards[i].State == topology.ShardJoining {
			return &snap.Shards[i]
		}
	}
	return nil
}
