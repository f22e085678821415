package cluster

import (
	"context"
	"errors"

	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology/inspect"
)

// proveShard compares the database of a shard with the map: see backend.Proof. The map is read first. If a cutover
// happens in between, the database is newer than the map, and never seems to be older.
func (f *InForce) proveShard(ctx context.Context, shard string, query inspect.Query) (p backend.Proof, err error) {
	snap := f.Load()
	id, there := snap.ShardByName(shard)
	if !there {
		return p, nil
	}
	last, err := fence.LastRestore(ctx, query)
	if err != nil {
		return p, err
	}
	p.RestoreEpoch = last.Epoch
	if last.Epoch > 0 && !last.Ended {
		p.Behind = "it is being brought back; repeat shardctl shard restore " + shard + " if that has ended too early"
		return p, nil
	}
	st, fenced, err := fence.Read(ctx, query)
	if err != nil || !fenced || st.Shard != shard {
		return p, err
	}
	p.Fence = st.Epoch
	if behind := fence.BehindMap(snap, id, st); behind != nil {
		p.Behind = behind.Error()
	}
	return p, nil
}

// KeptOut gives an error if this proxy knows that a shard was restored from an older backup, so that nothing may run
// there.
func (s *Cluster) KeptOut(shard string) error {
	snap := s.Snapshot()
	if id, there := snap.ShardByName(shard); there {
		return s.Watch.KeptOut(&snap.Shards[id])
	}
	return nil
}

// Examine does the same as KeptOut, but connects to the shard first, as this proxy may not have looked at it yet.
func (s *Cluster) Examine(ctx context.Context, shard string) error {
	snap := s.Snapshot()
	id, there := snap.ShardByName(shard)
	if !there {
		return nil
	}
	err := s.Service.On(ctx, &snap.Shards[id], func(c *backend.Conn) error {
		_, err := c.Rows(ctx, "SELECT 1")
		return err
	})
	if restored, ok := errors.AsType[*backend.RestoredError](err); ok {
		return restored
	}
	return s.KeptOut(shard) // other errors do not matter here: they only mean that the shard does not answer
}
