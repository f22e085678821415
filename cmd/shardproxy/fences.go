package main

import (
	"context"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/operate/upgrade"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// fences manages the fences of all shards of the proxy's present map, for the console.
type fences struct{ *service }

// Install installs the fences. Afterwards it makes the proxies read the schema, so that they also fence tables that are created later.
func (f fences) Install(ctx context.Context) []fence.Result {
	snap := f.server.Snapshot()
	for end := time.Now().Add(fenceHoldTime); snap.AnyHeld() && time.Now().Before(end) && ctx.Err() == nil; snap = f.server.Snapshot() {
		_ = sleep.For(ctx, fenceHoldAgain)
	}
	if snap.AnyHeld() {
		return []fence.Result{{Shard: "all", Err: upgrade.ErrCutover}}
	}
	results := fence.InstallAll(ctx, snap, f.onShard(snap))
	f.server.SchemaChanged()
	if f.keeper != nil {
		f.keeper.SchemaChanged()
	}
	return results
}

// Check compares the fences with the map.
func (f fences) Check(ctx context.Context) []fence.Result {
	snap := f.server.Snapshot()
	return fence.CheckAll(ctx, snap, f.onShard(snap))
}

// onShard asks the primaries of the map snap, even if a newer map comes meanwhile, in which a shard's number may mean
// another shard.
func (f fences) onShard(snap *topology.Snapshot) fence.OnShard {
	return func(ctx context.Context, shard topology.ShardID, run func(inspect.Query) error) error {
		return f.server.OnNode(ctx, snap.Shards[shard].Nodes[0], run)
	}
}

// fenceHoldTime is how long Install waits for a cutover to end. A cutover without problems takes less.
const (
	fenceHoldTime  = 10 * time.Second
	fenceHoldAgain = 50 * time.Millisecond
)
