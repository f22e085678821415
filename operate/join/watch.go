package join

import (
	"context"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

const (
	watchEvery  = 3 * time.Second
	abandonedAt = 15 * time.Second // more than finishTime and takeBackTime
)

// Watch takes a shard out of the map if it stays joining because the proxy that added it was killed. It runs until ctx ends. Every proxy runs it, and the
// first one changes the map.
func (j *Joiner) Watch(ctx context.Context) error {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	var since time.Time
	var was topology.Node
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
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
}

func joining(snap *topology.Snapshot) *topology.Shard {
	for i := range snap.Shards {
		if snap.Shards[i].State == topology.ShardJoining {
			return &snap.Shards[i]
		}
	}
	return nil
}
