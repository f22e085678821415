package upgrade

import (
	"cmp"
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
	FileMap   bool          // the map is in a configuration file, so nothing shows which map and which rules the earlier proxies had
	New       bool          // the cluster has never served, so no application expects the placements of earlier versions: it gets topology.Levels.ByOwners
}

// Upgrade locks older proxies out, and then gives the shards all that this program installs. Without force, the error is an *OlderProxiesError while such
// proxies run, and nothing has changed. progress becomes the Builder's Progress for this call.
func (u *Upgrader) Upgrade(ctx context.Context, force bool, progress func(string)) ([]globalindex.Result, error) {
	builder := *u.Builder
	builder.Progress = progress
	found, err := u.survey(ctx)
	if err != nil {
		return nil, err
	}
	if found.lowest.Needed < topology.KnownLevel && !force {
		if err := u.Proxies.RefuseOlder(ctx); err != nil {
			return nil, err
		}
	}
	if found.complete() && !found.lowest.UpgradeAvailable() {
		return builder.Build(ctx, globalindex.Every)
	}
	if err := u.begin(ctx, &found, force, progress); err != nil {
		return nil, err
	}
	results, err := builder.Build(ctx, globalindex.Every)
	if err == nil && !u.New {
		err = builder.Renew(ctx)
	}
	if err == nil && found.complete() { // older proxies have worked with these fences until now
		err = u.installFences(ctx, progress)
	}
	if err != nil {
		return nil, err
	}
	return results, u.raise(ctx, newest(u.New))
}

// ErrMoving says that an upgrade cannot begin. An older proxy may be running the moves, and a cutover keeps the fences from being renewed.
var ErrMoving = errors.New("the upgrade cannot begin while key ranges are moving")

// begin returns when all shards have fences, and no older proxy serves any more.
func (u *Upgrader) begin(ctx context.Context, found *survey, force bool, progress func(string)) error {
	switch {
	case !found.complete():
		if err := u.preflight(ctx, force); err != nil {
			return err
		}
		if err := u.installFences(ctx, progress); err != nil {
			return err
		}
	case !found.highest.UpgradeAvailable():
		return nil // an earlier upgrade has done so. A shard from an older backup keeps its Needed, by which proxies recognize it
	case !found.begun() && len(u.Map().Moving()) > 0:
		return ErrMoving
	default:
		if err := u.Preflight(ctx); err != nil {
			return err
		}
	}
	if err := u.raise(ctx, topology.Levels{Needed: topology.KnownLevel}); err != nil || u.New {
		return err
	}
	return sleep.For(ctx, u.LeaseTime) // also if no older proxy was found: one may be cut off from gossip and catalog
}

// BuildIndexes builds the missing global indexes. It is Upgrade, except that a cluster which older proxies can serve keeps its level and its functions.
func (u *Upgrader) BuildIndexes(ctx context.Context, progress func(string)) ([]globalindex.Result, error) {
	found, err := u.survey(ctx)
	if err != nil {
		return nil, err
	}
	if !found.complete() || found.begun() {
		return u.Upgrade(ctx, false, progress)
	}
	builder := *u.Builder
	builder.Progress, builder.KeepFunctions = progress, true
	return builder.Build(ctx, globalindex.Every)
}

func newest(byOwners bool) topology.Levels {
	return topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel, ByOwners: byOwners}
}

// BeginAdoption gives the only shard the newest level, and leaves its tables as they are: see topology.Levels.Adopting.
func (u *Upgrader) BeginAdoption(ctx context.Context) error {
	st := fence.StateOf(u.Map(), 0)
	if err := u.change(ctx, func(query inspect.Query) error { return fence.BeginAdoption(ctx, query, st) }); err != nil {
		return err
	}
	if err := u.InstallFunctions(ctx); err != nil {
		return err
	}
	return u.raise(ctx, newest(false))
}

// ErrCutover says that fences cannot be installed at the moment.
var ErrCutover = errors.New("key ranges are being cut over, and their shards do not own yet what the map says: try again")

// installFences gives all shards and tables the fences that they lack. progress may be nil.
func (u *Upgrader) installFences(ctx context.Context, progress func(string)) error {
	snap := u.Map()
	if snap.AnyHeld() {
		return ErrCutover
	}
	err := u.change(ctx, func(query inspect.Query) error { return fence.ResetInstalled(ctx, query, len(snap.Shards) == 1) })
	if err != nil {
		return err
	}
	onShard := func(ctx context.Context, shard topology.ShardID, f func(inspect.Query) error) error {
		return u.OnShard(ctx, snap.Shards[shard].Name, f)
	}
	for _, r := range fence.InstallAll(ctx, snap, onShard) {
		for _, p := range r.Problems {
			if progress != nil {
				progress("the fence of shard " + r.Shard + " is not complete: " + p.String())
			}
		}
		err = cmp.Or(err, r.Err)
	}
	return err
}

// ErrUpgradeDue says that the shards do not have the feature level for what was asked.
var ErrUpgradeDue = errors.New("the cluster does not have the newest feature level")

// PlaceByOwners sets topology.Levels.ByOwners on all shards. No existing table changes its placement by that.
func (u *Upgrader) PlaceByOwners(ctx context.Context, on bool) error {
	found, err := u.survey(ctx)
	if err != nil {
		return err
	}
	if found.unfenced || on && !found.complete() {
		return ErrUpgradeDue
	}
	return u.change(ctx, func(query inspect.Query) error { return fence.SetByOwners(ctx, query, on) })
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
