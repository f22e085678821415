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

// Watch takes a shard out of the map if it stays joining because the proxy that added it was killed. It ends a handover likewise.
// It runs until ctx ends. Every proxy runs it, and the first one changes the map.
func (j *Joiner) Watch(ctx context.Context) error {
	var since time.Time
	var was topology.Node
	var fenced fencedAhead
	for range sleep.Ticks(ctx, watchEvery) {
		j.watchHandover(ctx, &fenced)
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

// fencedAhead says since when a fence waits for an epoch.
type fencedAhead struct {
	epoch topology.Epoch
	since time.Time
}

func (j *Joiner) watchHandover(ctx context.Context, fenced *fencedAhead) {
	snap, epoch := j.Keeper.Snapshot(), j.Ahead()
	switch {
	case epoch != fenced.epoch:
		*fenced = fencedAhead{epoch, time.Now()}
	case epoch == snap.Epoch+1 && snap.MayHandOver(0) && time.Since(fenced.since) > abandonedAt:
		err := j.abandonHandover(ctx, snap.Shards[0].Name, catalog.Actor{User: "shardproxy", From: "the removal of the first shard was left unfinished"})
		j.Log.Warn("the removal of the first shard was left unfinished, and is taken back", "error", err)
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
