package branch

import (
	"slices"

	"shardproxy/topology"
	"shardproxy/wire"
)

// A shard that is being added is in the map as joining, from before its reference tables get their last rows. A statement that
// must run on every shard waits until the new one is like the others:
//
//	BEGIN; UPDATE … (one shard) ──► runs        UPDATE plans … (all shards) ──► waits ──► active: runs there too
//
// So a transaction that began with this map can keep it when the shard becomes active. One that began before changes to this map if it can
// (see canFollow); if not, the fence of the shard from which the rows are copied refuses its writes. A transaction that has written on all
// shards keeps its map, and that fence waits for it to end.

// ErrJoining is the error of a statement for all shards while one of them is joining. The statement is planned again
// once the shard has joined.
var ErrJoining error = wire.Errorf(wire.CodeCannotConnectNow, "a shard is being added, and is not ready for what all shards must do").
	WithHint("Try again. SHOW SHARDS tells which one is joining. If it stays so, repeat shardctl shard add, or give it up by shardctl shard remove.")

// AllShards gives the shards for a statement that must run on every shard. A shard that is joining in the session's map
// counts if it has become active since, and not if its addition was given up. Until either happens the error is
// ErrJoining.
func (s *Map) AllShards() ([]topology.ShardID, error) {
	s.stmt.Shards = s.stmt.Shards[:0]
	for i := range s.stmt.Snap.Shards {
		if shard := &s.stmt.Snap.Shards[i]; shard.State == topology.ShardJoining {
			latest := s.cluster.Snapshot()
			id, there := latest.ShardByName(shard.Name)
			same := there && latest.Shards[id].Nodes[0] == shard.Nodes[0]
			switch is := there && latest.Shards[id].State == topology.ShardJoining; {
			case !there || is && !same:
				continue
			case is:
				return nil, ErrJoining
			case !same: // it is active, but its primary is another node than in the session's map
				return nil, wire.Errorf(wire.CodeSerializationFailure, "shard %s has another primary than when the transaction began", shard.Name).
					WithHint("Run the transaction again.")
			}
		}
		s.stmt.Shards = append(s.stmt.Shards, topology.ShardID(i))
	}
	s.tx.Planned = s.tx.Planned || !s.tx.Everywhere
	s.tx.Everywhere, s.tx.KeysOnly = true, false
	return s.stmt.Shards, nil
}

// leavesOut reports whether a map has a shard that lacks what the open transaction has done on all shards.
func (s *Map) leavesOut(next *topology.Snapshot) bool {
	return s.tx.Open && s.tx.Everywhere && !s.tx.Planned && slices.ContainsFunc(next.Shards, func(shard topology.Shard) bool {
		_, there := s.client.Routes.Snap.ShardByName(shard.Name)
		return !there
	})
}

// EveryShard returns all shards that may own keys: those that are not joining.
func (s *Map) EveryShard() []topology.ShardID {
	s.stmt.Shards = s.stmt.Shards[:0]
	for i := range s.stmt.Snap.Shards {
		if s.stmt.Snap.Shards[i].State != topology.ShardJoining {
			s.stmt.Shards = append(s.stmt.Shards, topology.ShardID(i))
		}
	}
	return s.stmt.Shards
}

// AllShardsForKeys is AllShards for a change of a table of keys, which cannot create or alter a sequence.
func (s *Map) AllShardsForKeys() ([]topology.ShardID, error) {
	defer func(only bool) { s.tx.KeysOnly = only }(!s.tx.Everywhere || s.tx.KeysOnly)
	return s.AllShards()
}
