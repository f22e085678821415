package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

func readLevels(ctx context.Context, query inspect.Query, v *visit) error {
	levels, err := fence.ReadLevels(ctx, query)
	switch {
	case errors.Is(err, fence.ErrNotInstalled):
	case err == nil || levels.Check() != nil:
		v.levels = &levels
	default:
		return err
	}
	v.viewsMadeFor, err = globalindex.ViewsMadeFor(ctx, query)
	return err
}

// judgeLevels compares the feature levels of the shards with that of this proxy.
func (x *examination) judgeLevels(shards []shardVisit) {
	upgraded := slices.ContainsFunc(shards, func(s shardVisit) bool { return s.primary.levels != nil && !s.primary.levels.UpgradeAvailable() })
	for i := range shards {
		p := &shards[i].primary
		switch name, levels := shards[i].Name, p.levels; {
		case levels == nil: // checkFences or checkPrimaries tells why
		case levels.Check() != nil:
			x.notes.add(checkLevel, Error, name, levels.Check().Error(), "Replace it by a newer version.")
		case levels.UpgradeDue(), upgraded && levels.Needed < topology.KnownLevel:
			x.notes.add(checkLevel, Warning, name,
				fmt.Sprintf("an upgrade is due: the shard has feature level %d, this proxy %d", levels.Installed, topology.KnownLevel),
				"When all proxies have this version: shardctl upgrade.")
		case levels.UpgradeBegun():
			x.notes.add(checkLevel, Warning, name, fmt.Sprintf("the upgrade to feature level %d has begun, and has not ended", levels.Needed),
				"Unless it is still running, repeat shardctl upgrade.")
		case p.viewsMadeFor != 0 && majorOf(p.viewsMadeFor) != majorOf(p.version):
			x.notes.add(checkLevel, Warning, name,
				fmt.Sprintf("an upgrade is due: the views of the system catalogs were made for PostgreSQL %d", majorOf(p.viewsMadeFor)),
				"shardctl upgrade makes them anew.")
		case levels.UpgradeAvailable():
			x.notes.add(checkLevel, Warning, name,
				fmt.Sprintf("an upgrade is available: the shard has feature level %d, this proxy %d", levels.Installed, topology.KnownLevel),
				"When all proxies have this version, and you will not go back: shardctl upgrade. Clients work meanwhile.")
		default:
			x.notes.ok(checkLevel, "the shards have the level of this proxy")
		}
	}
}
