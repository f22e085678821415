package upgrade

import (
	"context"
	"errors"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// A transaction that has read the fence keeps the first upgrade of a shard waiting. Statements wait behind each attempt, so there are pauses.
const (
	busyTime  = 30 * time.Second
	busyPause = 500 * time.Millisecond
)

// Upgrader upgrades the shards that its Builder reaches.
type Upgrader struct {
	*globalindex.Builder
	Proxies   Proxies
	LeaseTime time.Duration // for which an older proxy may go on serving: topology.LeaseTime
	New       bool          // the cluster has never served, so no application expects the placements of earlier versions: it gets topology.Levels.ByOwners
}

// Upgrade locks older proxies out, and then gives the shards all that this program installs. Without force, the error is an *OlderProxiesError while such
// proxies run, and nothing has changed. progress becomes the Builder's Progress for this call.
func (u *Upgrader) Upgrade(ctx context.Context, force bool, progress func(string)) ([]globalindex.Result, error) {
	builder := *u.Builder
	builder.Progress = progress
	lowest, err := u.lowestLevels(ctx)
	if err != nil {
		return nil, err
	}
	if lowest.Needed < topology.KnownLevel && !force {
		if err := u.Proxies.RefuseOlder(ctx); err != nil {
			return nil, err
		}
	}
	if !lowest.UpgradeDue() {
		return builder.Build(ctx, globalindex.Every)
	}
	if err := u.raise(ctx, topology.Levels{Needed: topology.KnownLevel}); err != nil {
		return nil, err
	}
	if err := sleep.For(ctx, u.LeaseTime); err != nil { // also if no older proxy was found: one may be cut off from gossip and catalog
		return nil, err
	}
	results, err := builder.Build(ctx, globalindex.Every)
	if err != nil {
		return nil, err
	}
	return results, u.raise(ctx, newest(u.New))
}

func newest(byOwners bool) topology.Levels {
	return topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel, ByOwners: byOwners}
}

// Begin locks older proxies out of a cluster that has just got its first fences. Proxies use no feature of a level before Upgrade has installed it.
// While older proxies run, the error is an *OlderProxiesError, and the cluster stays at level 0.
func (u *Upgrader) Begin(ctx context.Context) error {
	if err := u.Proxies.RefuseOlder(ctx); err != nil {
		return err
	}
	return u.raise(ctx, topology.Levels{Needed: topology.KnownLevel, ByOwners: u.New})
}

// ErrUpgradeDue says that the shards do not have the feature level for what was asked.
var ErrUpgradeDue = errors.New("the cluster does not have the newest feature level")

// PlaceByOwners sets topology.Levels.ByOwners on all shards. No existing table changes its placement by that.
func (u *Upgrader) PlaceByOwners(ctx context.Context, on bool) error {
	lowest, err := u.lowestLevels(ctx)
	if err != nil {
		return err
	}
	if on && lowest.Installed < topology.LevelOwners {
		return ErrUpgradeDue
	}
	return u.change(ctx, func(query inspect.Query) error { return fence.SetByOwners(ctx, query, on) })
}

// lowestLevels returns the lowest levels of all shards. They differ after an interrupted upgrade, or the restore of an older backup.
func (u *Upgrader) lowestLevels(ctx context.Context) (topology.Levels, error) {
	lowest := newest(false)
	var mu sync.Mutex
	err := u.OnEach(ctx, func(query inspect.Query) error {
		l, err := fence.ReadLevels(ctx, query)
		mu.Lock()
		defer mu.Unlock()
		lowest = topology.Levels{Needed: min(lowest.Needed, l.Needed), Installed: min(lowest.Installed, l.Installed)}
		return err
	})
	return lowest, err
}

// raise raises the levels of all shards.
func (u *Upgrader) raise(ctx context.Context, to topology.Levels) error {
	return u.change(ctx, func(query inspect.Query) error { return fence.RaiseLevels(ctx, query, to) })
}

// change changes the levels of all shards, and tells the proxies.
func (u *Upgrader) change(ctx context.Context, onShard func(inspect.Query) error) error {
	defer u.Changed(ctx)
	return u.OnEach(ctx, func(query inspect.Query) error {
		for end := time.Now().Add(busyTime); ; {
			err := onShard(query)
			if !errors.Is(err, fence.ErrBusy) || time.Now().After(end) || sleep.For(ctx, busyPause) != nil {
				return err
			}
		}
	})
}
