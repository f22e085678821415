package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// fences manages the fences of all shards of the proxy's present map, for the console.
type fences struct{ *service }

// Install installs the fences. Afterwards it makes the proxies read the schema, so that they also fence tables that
// are created later.
func (f fences) Install(ctx context.Context) []fence.Result {
	snap := f.server.Snapshot()
	for end := time.Now().Add(fenceHoldTime); snap.AnyHeld() && time.Now().Before(end) && ctx.Err() == nil; snap = f.server.Snapshot() {
		_ = sleep.For(ctx, fenceHoldAgain)
	}
	if snap.AnyHeld() {
		return []fence.Result{{Shard: "all", Err: errors.New("key ranges are being cut over, and their shards do not own yet what the map says: try again")}}
	}
	isNew := f.isNew(ctx, snap)
	results := fence.InstallAll(ctx, snap, f.onShard(snap))
	if isNew && !slices.ContainsFunc(results, func(r fence.Result) bool { return r.Err != nil }) {
		if err := f.upgrader().StartAtNewest(ctx); err != nil {
			f.log.Warn("the cluster does not have the newest feature level; shardctl upgrade raises it", "error", err)
		}
	}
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

// devFenceTime is how long the fences of a dev cluster may take. Even a slow machine needs less.
const devFenceTime = time.Minute

// serveFenced is serve for a dev cluster. Its shards get their fences, and its folder of an older version is upgraded, before the first client is served.
func serveFenced(ctx context.Context, file string, ready func()) error {
	return serve(ctx, file, nil, func(ctx context.Context, s *service) { s.installFences(ctx) }, ready)
}

// installFences logs problems and goes on: without fences everything works, but a proxy that is cut off could write
// by an old map.
func (s *service) installFences(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(devFenceTime))
	defer cancel()
	for _, r := range (fences{s}).Install(ctx) {
		if ctx.Err() == context.Canceled {
			return // the proxy is being stopped
		}
		if r.Err != nil {
			s.log.Warn("a shard has no fence; shardctl fence install tries again", "shard", r.Shard, "error", r.Err)
		}
		for _, p := range r.Problems {
			s.log.Warn("a fence is not complete", "shard", r.Shard, "problem", p.String(), "hint", p.Hint)
		}
	}
	results, err := s.upgrader().Upgrade(ctx, false)
	if err != nil {
		s.log.Warn("the shards lack what this version installs, such as global indexes; shardctl upgrade tries again", "error", err)
	}
	for _, r := range results {
		const each = "a unique index holds on each shard by itself; shardctl unique build says more"
		if r.Err != nil {
			s.log.Warn(each, "index", r.Unique.Name, "error", r.Err)
		} else if len(r.Problems) > 0 {
			s.log.Warn(each, "index", r.Unique.Name, "duplicates", len(r.Problems))
		}
	}
}
