package globalindex

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// placeNulls prepares the shards for rows without a shard key, before the first global index says that all proxies know
// them. Such rows may be there already, from before the tables were sharded. Statements look
// for them on one shard from now on, so it is an error if another one has some.
func (b *Builder) placeNulls(ctx context.Context) error {
	schema, err := b.schema(ctx)
	if err != nil || schema.HasIndexSchema() {
		return err
	}
	snap := b.Map()
	if err := b.checkNulls(ctx, snap, schema); err != nil {
		return err
	}
	return b.eachShard(ctx, snap, func(id topology.ShardID) error {
		st := fence.StateOf(snap, id)
		st.PlacesNull = true
		return b.OnShard(ctx, st.Shard, func(query inspect.Query) error {
			return patiently(ctx, func() error { return fence.Install(ctx, query, st, nil) })
		})
	})
}

// checkNulls returns an error if rows without a shard key are, or could stay, on another shard than that of topology.NullKey.
func (b *Builder) checkNulls(ctx context.Context, snap *topology.Snapshot, schema *topology.Schema) error {
	if len(snap.Moving()) > 0 {
		return errors.New("key ranges are moving, and rows without a shard key would stay behind; repeat the command when the moves have ended")
	}
	home := snap.Owner(topology.NullKey)
	return b.eachShard(ctx, snap, func(id topology.ShardID) error {
		if id == home {
			return nil
		}
		return b.OnShard(ctx, snap.Shards[id].Name, func(query inspect.Query) error {
			for _, t := range schema.Tables {
				if !t.HashedRoot() || t.Columns[t.Key].NotNull {
					continue
				}
				rows, err := query(ctx, "SELECT true FROM "+t.SQL()+" WHERE "+topology.Identifier(t.KeyColumn())+" IS NULL LIMIT 1")
				if err != nil {
					return err
				}
				if len(rows) > 0 {
					return fmt.Errorf("table %v has rows without a shard key, which belong on shard %s from now on: "+
						"the manual (docs/reference/versions.md) says how to bring them there", t, snap.Shards[home].Name)
				}
			}
			return nil
		})
	})
}
