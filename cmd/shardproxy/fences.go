package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// fences manages the fences of all shards of the proxy's present map, for the console.
type fences struct{ *service }

// Install installs the fences. A cluster that had none needs proxies of this feature level from then on, and its upgrade is due.
func (f fences) Install(ctx context.Context) []fence.Result {
	isNew := f.isNew(ctx, f.server.Snapshot())
	results := f.installAll(ctx)
	if isNew && !slices.ContainsFunc(results, func(r fence.Result) bool { return r.Err != nil }) {
		u := f.upgrader()
		use, err := f.earlierUse(ctx)
		u.New = err == nil && use == "" || len(f.server.Snapshot().Shards) == 1 // one shard with rows is a database that is being adopted
		if err := u.Begin(ctx); err != nil {
			f.log.Warn("the cluster does not have the newest feature level; shardctl upgrade raises it", "error", err)
		}
	}
	return results
}

var errCutover = errors.New("key ranges are being cut over, and their shards do not own yet what the map says: try again")

// installAll installs the fences. Afterwards it makes the proxies read the schema, so that they also fence tables that are created later.
func (f fences) installAll(ctx context.Context) []fence.Result {
	snap := f.server.Snapshot()
	for end := time.Now().Add(fenceHoldTime); snap.AnyHeld() && time.Now().Before(end) && ctx.Err() == nil; snap = f.server.Snapshot() {
		_ = sleep.For(ctx, fenceHoldAgain)
	}
	if snap.AnyHeld() {
		return []fence.Result{{Shard: "all", Err: errCutover}}
	}
	results := fence.InstallAll(ctx, snap, f.onShard(snap))
	f.server.SchemaChanged()
	if f.keeper != nil {
		f.keeper.SchemaChanged()
	}
	return results
}

// isNew reports whether the cluster is new: its first shard has neither a fence nor global indexes. The map cannot tell, as it may have no schema yet.
func (f fences) isNew(ctx context.Context, snap *topology.Snapshot) bool {
	var rows [][]string
	err := f.onShard(snap)(ctx, 0, func(query inspect.Query) (err error) {
		rows, err = query(ctx, fence.IsInstalled+", pg_catalog.to_regnamespace('"+topology.IndexSchema+"') IS NOT NULL")
		return err
	})
	return err == nil && !slices.Contains(rows[0], "t")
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
