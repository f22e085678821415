package fence

import (
	"context"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Proxies of level 0 know nothing of levels. But they send nothing to a shard unless they can read its fence. So from level 1 on, shardproxy.fence is a view
// that fails for their two queries: that of the read lease, and that before each change of a fence. People use the second text too, so the name of the
// application decides there. See docs/decisions/0052-the-shards-say-which-feature-level-they-need.md.
const lockOutLevelZero = `ALTER TABLE shardproxy.fence RENAME TO fence_state;
CREATE OR REPLACE FUNCTION shardproxy.refuse_old_proxy() RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF current_query() = 'SELECT epoch, pg_catalog.current_setting(''transaction_isolation'') FROM shardproxy.fence'
		OR current_query() = 'SELECT epoch, shard FROM shardproxy.fence' AND current_setting('application_name') LIKE 'shardproxy%' THEN
		RAISE object_not_in_prerequisite_state USING MESSAGE = 'this proxy is too old: the cluster has been upgraded, and needs a newer version of shardproxy';
	END IF;
	RETURN true;
END $$;
GRANT EXECUTE ON FUNCTION shardproxy.refuse_old_proxy() TO PUBLIC;
CREATE VIEW shardproxy.fence AS SELECT "only", epoch, shard FROM shardproxy.fence_state WHERE shardproxy.refuse_old_proxy();
GRANT SELECT ON shardproxy.fence TO PUBLIC`

// ReadLevels returns the feature levels of a shard. The error is ErrNotInstalled for a shard without a fence.
func ReadLevels(ctx context.Context, query inspect.Query) (topology.Levels, error) {
	h := &found{}
	err := inReadTransaction(ctx, query, func(tx *transaction) error { return h.readState(ctx, tx) })
	if err == nil && !h.installed() {
		err = ErrNotInstalled
	}
	if !h.indexSchema { // see ResetInstalled
		h.levels.Installed = 0
	}
	return h.levels, err
}

// RaiseLevels raises the feature levels of a shard. It never lowers one, and never clears ByOwners. Older proxies stop using the shard within
// topology.LeaseTime. After ErrBusy, the caller should try again.
func RaiseLevels(ctx context.Context, query inspect.Query, to topology.Levels) error {
	return changeLevels(ctx, query, func(l topology.Levels) topology.Levels {
		l.Needed, l.Installed, l.ByOwners = max(to.Needed, l.Needed), max(to.Installed, l.Installed), to.ByOwners || l.ByOwners
		return l
	})
}

// SetByOwners sets topology.Levels.ByOwners on a shard.
func SetByOwners(ctx context.Context, query inspect.Query, on bool) error {
	return changeLevels(ctx, query, func(l topology.Levels) topology.Levels {
		l.ByOwners = on
		return l
	})
}

// ResetInstalled sets the installed level of a shard to 0 where proxies would otherwise begin to serve in the middle of an upgrade. The first fence of an
// earlier version claims a level without having its functions. And a database that is being adopted has its level only as long as it is the only shard.
func ResetInstalled(ctx context.Context, query inspect.Query, onlyShard bool) error {
	return change(ctx, query, func(tx *transaction) error {
		h := &found{}
		if err := h.readState(ctx, tx); err != nil {
			return err
		}
		next := h.levels
		if !h.indexSchema || next.Adopting && !onlyShard {
			next.Installed = 0
		}
		return tx.storeLevels(ctx, h, next)
	})
}

// BeginAdoption gives a database the functions of a fence, but no triggers, and sets topology.Levels.Adopting. InstallAll ends that state.
// BeginAdoption changes nothing if a table has a fence already.
func BeginAdoption(ctx context.Context, query inspect.Query, st State) error {
	return change(ctx, query, func(tx *transaction) error {
		h, err := read(ctx, tx)
		if err != nil || h.levels.Adopting || len(h.fenced(nil)) > 0 {
			return err
		}
		if _, _, err := tx.install(ctx, &st, nil, false); err != nil {
			return err
		}
		return tx.storeLevels(ctx, h, topology.Levels{Needed: topology.KnownLevel, Adopting: true})
	})
}

func changeLevels(ctx context.Context, query inspect.Query, changed func(topology.Levels) topology.Levels) error {
	return change(ctx, query, func(tx *transaction) error {
		h := &found{}
		if err := h.readState(ctx, tx); err != nil {
			return err
		}
		if !h.installed() {
			return ErrNotInstalled
		}
		return tx.storeLevels(ctx, h, changed(h.levels))
	})
}

// storeLevels replaces the levels in h, unless they are next already.
func (tx *transaction) storeLevels(ctx context.Context, h *found, next topology.Levels) error {
	if next == h.levels {
		return nil
	}
	var statements []string
	if !h.view {
		tx.locked = []topology.TableName{{Schema: Schema, Name: "fence"}}
		statements = append(statements, lockOutLevelZero)
	}
	return tx.run(ctx, append(statements, next.StoreSQL())...)
}
