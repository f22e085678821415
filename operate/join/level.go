package join

import (
	"context"
	"errors"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
)

// refuseUpgrade returns an error if an upgrade is under way, or has run since the schema was read. That upgrade could miss the new shard.
func (a *addition) refuseUpgrade(ctx context.Context) error {
	levels, err := fence.ReadLevels(ctx, a.old.query)
	if err != nil {
		return failed("the feature level of shard "+a.old.name+" cannot be read", err)
	}
	if levels.UpgradeBegun() || levels.Installed != a.schema.Levels.Installed {
		return refuse(notInState, "Let shardctl upgrade come to its end, then repeat this.", "the upgrade to feature level %d has begun", levels.Needed)
	}
	return nil
}

// lookAtLevel finds out whether the backup is from before the last upgrade. A backup of a still lower level is left to shardctl upgrade.
func (r *restoration) lookAtLevel(ctx context.Context) error {
	levels, err := fence.ReadLevels(ctx, r.new.query)
	if err != nil && !errors.Is(err, fence.ErrNotInstalled) {
		return err
	}
	if r.outdated = !levels.UpgradeDue() && levels.Installed < r.schema.Levels.Installed; r.outdated {
		r.tell(RestoreCopied, "feature level", -1, "the backup has level %d, and gets the functions of level %d", levels.Installed, topology.KnownLevel)
	}
	return nil
}

// upgradeMayMend reports whether a difference is in a function, a trigger or a part of a table of shardproxy. upgradeShard compares again.
func upgradeMayMend(d fingerprint.Difference) bool {
	return d.Kind != "table" && strings.Contains(d.Name, "shardproxy_")
}

// upgradeShard gives an outdated shard the functions and triggers of the others. setFence then raises its level.
func (r *restoration) upgradeShard(ctx context.Context) error {
	if !r.outdated {
		return nil
	}
	if err := globalindex.Install(ctx, r.new.query); err != nil {
		return err
	}
	if err := globalindex.RenewShard(ctx, r.new.query, func() topology.KeyRules { return r.snap.Rules }); err != nil {
		return err
	}
	differences, err := r.differences(ctx, nil)
	if err == nil && len(differences) > 0 {
		return r.refuseSchema(differences)
	}
	return err
}
