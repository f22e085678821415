package branch

import (
	"cmp"
	"slices"

	"shardproxy/topology"
)

// Between two statements a transaction changes to a newer map if it cannot notice the difference. All of this must hold:
//
//   - it is READ COMMITTED: each statement sees the latest commits, so what it has read before does not bind it to a shard,
//   - the shards on which it has written or locked rows still own the same key ranges,
//   - no cutover is waiting for it to end on one of its shards,
//   - if it has done something on all shards, the newer map has no further shard.
//
// The first point does not matter if no key changes its owner, for instance when a shard is added.
//
// Any other transaction keeps its map. If it uses key ranges that have moved, it gets 40001, and the client has to run it again.

// Map decides by which map the session works, and has the fences of the shards confirm that map.
type Map struct{ *parts }

// AdoptLatest moves the session to the newest map, if its transaction allows that, and returns the snapshot to plan with. Backends on shards that
// have left the map are closed.
func (s *Map) AdoptLatest() *topology.Snapshot {
	latest := s.cluster.Snapshot()
	if latest.Epoch != s.client.Routes.Snap.Epoch {
		if s.adoptMap() {
			latest = s.cluster.Snapshot()
		}
		if latest.Epoch != s.client.Routes.Snap.Epoch {
			latest = s.client.Routes.Snap.WithSchema(latest.Schema)
		}
	}
	if s.tx.Own != nil {
		return s.tx.Own
	}
	return latest
}

// MustStay reports whether the session must keep its map if the next one has other owners for some keys. That is so
// within a pipeline, and in a transaction that reads from one snapshot. It may have to ask a shard for the isolation
// level.
func (s *Map) MustStay() bool {
	begun, busy := s.UnderWay()
	return busy || begun != nil && !s.tx.ReadsCommitted(begun)
}

// UnderWay gives a backend of the open transaction, nil if there is none. busy means that the session can use no other
// map now: a pipeline is running, or the transaction has failed or has changed the schema.
func (s *Map) UnderWay() (begun *Branch, busy bool) {
	for _, b := range s.set.All {
		if b.Pending() || !b.Synced {
			return nil, true
		}
		if b.Begun {
			begun = b
		}
	}
	return begun, begun != nil && (s.tx.Failed || s.tx.Own != nil)
}

// SettlePipeline ends a running pipeline without committing its work: the work becomes part of a transaction, which may
// then change to a newer map.
func (s *Map) SettlePipeline() error {
	err := s.set.ReceiveAll()
	if err == nil {
		err = s.tx.KeepPipelineOpen()
	}
	if err != nil {
		return err
	}
	for _, b := range s.set.All {
		b.Sync()
	}
	return s.set.ReceiveAll()
}

// canFollow reports whether the session may change to the map next.
func (s *Map) canFollow(next *topology.Snapshot) bool {
	begun, busy := s.UnderWay()
	if busy || s.leavesOut(next) || begun != nil && !s.tx.ReadsCommitted(begun) && (next.AnyHeld() || !next.SameOwners(s.client.Routes.Snap)) {
		return false
	}
	return !slices.ContainsFunc(s.set.All, func(b *Branch) bool {
		if !b.Begun {
			return false
		}
		name := s.client.ShardName(b.Shard)
		_, there := next.ShardByName(name)
		return !there || b.Wrote && !s.client.Routes.Snap.Keeps(b.Shard, next) || next.Loses(name) && s.locks(b)
	})
}

// LocksWhereHeld reports whether a cutover is waiting for the open transaction to end. Such a transaction must not wait
// for the cutover.
func (s *Map) LocksWhereHeld() bool {
	return slices.ContainsFunc(s.set.All, func(b *Branch) bool {
		return b.Begun && s.client.Routes.Snap.Loses(s.client.ShardName(b.Shard)) && s.locks(b)
	})
}

// locks reports whether the fence of a shard would wait for the open transaction. It would if the transaction has
// written there, or has locked tables as a write does. Parse, Describe and EXPLAIN of a write lock tables, too, which
// only the shard knows: it is asked.
func (s *Map) locks(b *Branch) bool {
	if !b.Wrote && !b.locks {
		rows, err := b.Run(locksSQL)
		if err != nil {
			s.tx.Unreported = err
		}
		b.locks = err != nil || len(rows) > 0
	}
	return b.Wrote || b.locks
}

// locksSQL gives a row if the transaction has a lock that conflicts with the fence's. It names its operators in full,
// so that no search_path can change its meaning.
const locksSQL = "SELECT mode FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()" +
	" AND locktype OPERATOR(pg_catalog.=) 'relation' AND mode OPERATOR(pg_catalog.<>) 'AccessShareLock' AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c" +
	" WHERE c.oid OPERATOR(pg_catalog.=) relation AND c.relkind OPERATOR(pg_catalog.=) 'S') LIMIT 1"

// adoptMap changes the session to the newest map. It is false if the session must keep its map. The numbers of shards
// belong to one map, so everything that refers to a shard is found again by the shard's name.
func (s *Map) adoptMap() bool {
	routes := s.cluster.RoutesFor(s.client.User)
	if !s.canFollow(routes.Snap) {
		return false
	}
	old, now := s.client.Routes.Snap, routes.Snap
	if !s.client.Routes.Replicated || !slices.EqualFunc(old.Shards, now.Shards, func(a, b topology.Shard) bool { return a.Name == b.Name }) {
		s.reads.NoteAllSeen(len(now.Shards)) // its entries belong to the old numbers of shards
	}
	s.client.Routes = routes
	if s.stmt.Snap != nil { // a statement that has waited for this map halfway goes on by it
		s.stmt.Snap = now.WithSchema(s.stmt.Snap.Schema)
	}
	s.client.IgnoresHold = false        // it was about a hold in the old map
	for name, c := range s.tx.Cursors { // cursors WITH HOLD outlive their transaction
		id, ok := now.ShardByName(old.Shards[c.Shard].Name)
		if !ok {
			delete(s.tx.Cursors, name)
			continue
		}
		c.Shard = id
		s.tx.Cursors[name] = c
	}
	s.set.observer.Renumbered(old, now)
	for _, on := range slices.Clone(s.set.All) {
		name := old.Shards[on.Shard].Name
		id, ok := now.ShardByName(name)
		if !ok {
			if on.Pinned || on.Keeps != 0 {
				s.set.orphaned = name
			}
			on.Conn.Broken = true
			s.set.Drop(on)
			continue
		}
		on.Shard = id
		on.stamped = 0 // so that stamp runs again, even if the epoch is the same
	}
	s.set.orphaned = cmp.Or(s.params.Rebind(now), s.set.orphaned)
	return true
}
