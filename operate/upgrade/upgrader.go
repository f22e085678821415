package upgrade

import (
	"context"
	"errors"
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
	return results, u.raise(ctx, newest)
}

var newest = topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel}

// StartAtNewest gives the newest level to a cluster that has just got its first fences, and so has nothing to upgrade. While older proxies run, the error is
// an *OlderProxiesError, and the cluster stays at level 0.
func (u *Upgrader) StartAtNewest(ctx context.Context) error {
	if err := u.Proxies.RefuseOlder(ctx); err != nil {
		return err
	}
	return u.raise(ctx, newest)
}

// lowestLevels returns the lowest levels of all shards. They differ after an interrupted upgrade, or the restore of an older backup.
func (u *Upgrader) lowestLevels(ctx context.Context) (topology.Levels, error) {
	lowest := newest
	err := u.OnEach(ctx, func(query inspect.Query) error {
		l, err := fence.ReadLevels(ctx, query)
		lowest = topology.Levels{Needed: min(lowest.Needed, l.Needed), Installed: min(lowest.Installed, l.Installed)}
		return err
	})
	return lowest, err
}

// raise raises the levels of all shards, and tells the proxies.
func (u *Upgrader) raise(ctx context.Context, to topology.Levels) error {
	defer u.Changed(ctx)
	return u.OnEach(ctx, func(query inspect.Query) error {
		for end := time.Now().Add(busyTime); ; {
			err := fence.RaiseLevels(ctx, query, to)
			if !errors.Is(err, fence.ErrBusy) || time.Now().After(end) || sleep.For(ctx, busyPause) != nil {
				return err
			}
		}
	})
}
