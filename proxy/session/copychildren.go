package session

import (
	"context"

	"shardproxy/router"
	"shardproxy/topology"
)

// The rows of some tables are co-located with those to which they refer (topology.Colocation). Where these are has to be looked up, which the backends cannot do while they
// take the data of a COPY. So the data is cut into pieces, each of which is a COPY of its own on the shards.

// childrenBatch is how many bytes of rows are collected before their shards are looked up.
const childrenBatch = 4 << 20

// copyChildren holds rows of a COPY whose shards are not known yet.
type copyChildren struct {
	heldRows
	finder *router.Finder // nil: the key decides by itself
}

// await has a row wait until its shard is known.
func (in *copyIn) await(ctx context.Context, key topology.KeyHash, row []byte) error {
	h := &in.homes
	if h.add(key, row); len(h.data) < childrenBatch {
		return nil
	}
	return in.sendAwaited(ctx)
}

// sendAwaited finds the shards of the rows that wait, and sends them.
func (in *copyIn) sendAwaited(ctx context.Context) error {
	h, s := &in.homes, in.s
	if len(h.ends) == 0 {
		return nil
	}
	if err := in.end(); err != nil {
		return err
	}
	args := router.Args{IgnoresHold: true, Entries: &s.stmt.entries}
	owners := make([]topology.ShardID, len(h.keys))
	err := s.planner.lookedUp(ctx, func() (unknown error) {
		for i, key := range h.keys {
			found, err := h.finder.Owner(s.stmt.snap, &args, key)
			if err != nil {
				unknown = err
			}
			owners[i] = found
		}
		return unknown
	})
	if err != nil {
		return err
	}
	clear(s.stmt.entries.Known)
	return h.each(func(i int, _ topology.KeyHash, row []byte) error { return in.sendTo(ctx, owners[i], row) })
}
