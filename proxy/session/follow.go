package session

import (
	"slices"
	"strings"
	"time"

	"shardproxy/router"
	"shardproxy/router/shardkey"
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

// mustKeepMap reports whether the session must keep its map if the next one has other owners for some keys. That is so
// within a pipeline, and in a transaction that reads from one snapshot. It may have to ask a shard for the isolation
// level.
func (s *Planner) mustKeepMap() bool {
	begun, busy := s.underWay()
	return busy || begun != nil && !s.backends.ReadsCommitted(begun)
}

// underWay gives a backend of the open transaction, nil if there is none. busy means that the session can use no other
// map now: a pipeline is running, or the transaction has failed or has changed the schema.
func (s *Planner) underWay() (begun *Lane, busy bool) {
	for _, l := range s.Lanes {
		if l.Pending() || !l.Synced {
			return nil, true
		}
		if l.Begun {
			begun = l
		}
	}
	return begun, begun != nil && (s.Tx.Failed || s.Tx.Own != nil)
}

// settlePipeline ends a running pipeline without committing its work: the work becomes part of a transaction, which may
// then change to a newer map.
func (s *Planner) settlePipeline() error {
	err := s.answers.ReceiveAll()
	if err == nil {
		err = s.control.KeepPipelineOpen()
	}
	if err != nil {
		return err
	}
	for _, l := range s.Lanes {
		l.Sync()
	}
	return s.answers.ReceiveAll()
}

// ReadsCommitted reports whether the open transaction is READ COMMITTED. It asks the backend, because settings of the
// server may decide that.
func (s *Backends) ReadsCommitted(l *Lane) bool {
	if s.Tx.Isolation == "" {
		rows, err := s.answers.Run(l, "SHOW transaction_isolation")
		if err != nil || len(rows) != 1 {
			s.Tx.untold = err
			return false
		}
		s.Tx.Isolation = rows[0][0]
	}
	return s.Tx.Isolation == "read committed"
}

// canFollow reports whether the session may change to the map next.
func (s *Planner) canFollow(next *topology.Snapshot) bool {
	begun, busy := s.underWay()
	if busy || s.leavesOut(next) || begun != nil && !s.backends.ReadsCommitted(begun) && (next.AnyHeld() || !next.SameOwners(s.Routes.Snap)) {
		return false
	}
	return !slices.ContainsFunc(s.Lanes, func(l *Lane) bool {
		if !l.Begun {
			return false
		}
		name := s.ShardName(l.Shard)
		_, there := next.ShardByName(name)
		return !there || l.Wrote && !s.Routes.Snap.Keeps(l.Shard, next) || next.Loses(name) && s.backends.locks(l)
	})
}

// locksWhereHeld reports whether a cutover is waiting for the open transaction to end. Such a transaction must not wait
// for the cutover.
func (s *Planner) locksWhereHeld() bool {
	return slices.ContainsFunc(s.Lanes, func(l *Lane) bool {
		return l.Begun && s.Routes.Snap.Loses(s.ShardName(l.Shard)) && s.backends.locks(l)
	})
}

// locks reports whether the fence of a shard would wait for the open transaction. It would if the transaction has
// written there, or has locked tables as a write does. Parse, Describe and EXPLAIN of a write lock tables, too, which
// only the shard knows: it is asked.
func (s *Backends) locks(l *Lane) bool {
	if !l.Wrote && !l.locks {
		rows, err := s.answers.Run(l, locksSQL)
		if err != nil {
			s.Tx.untold = err
		}
		l.locks = err != nil || len(rows) > 0
	}
	return l.Wrote || l.locks
}

// locksSQL gives a row if the transaction has a lock that conflicts with the fence's. It names its operators in full,
// so that no search_path can change its meaning.
const locksSQL = "SELECT mode FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()" +
	" AND locktype OPERATOR(pg_catalog.=) 'relation' AND mode OPERATOR(pg_catalog.<>) 'AccessShareLock' LIMIT 1"

// adoptMap changes the session to the newest map. It is false if the session must keep its map. The numbers of shards
// belong to one map, so everything that refers to a shard is found again by the shard's name.
func (s *Planner) adoptMap() bool {
	routes := s.Cluster.RoutesFor(s.User)
	if !s.canFollow(routes.Snap) {
		return false
	}
	old, now := s.Routes.Snap, routes.Snap
	if !s.Routes.Replicated || !slices.EqualFunc(old.Shards, now.Shards, func(a, b topology.Shard) bool { return a.Name == b.Name }) {
		s.Reads.Seen.NoteAll(len(now.Shards), s.Cluster.MomentOf(time.Now())) // its entries belong to the old numbers of shards
	}
	s.Routes = routes
	if s.Stmt.Snap != nil { // a statement that has waited for this map halfway goes on by it
		s.Stmt.Snap = now.WithSchema(s.Stmt.Snap.Schema)
	}
	s.IgnoresHold = false                   // it was about a hold in the old map
	for name, shard := range s.Tx.Cursors { // cursors WITH HOLD outlive their transaction
		id, ok := now.ShardByName(old.Shards[shard].Name)
		if !ok {
			delete(s.Tx.Cursors, name)
			continue
		}
		s.Tx.Cursors[name] = id
	}
	s.names.Portal.rename(old, now)
	for _, at := range s.names.Portals {
		at.rename(old, now)
	}
	for _, l := range slices.Clone(s.Lanes) {
		name := old.Shards[l.Shard].Name
		id, ok := now.ShardByName(name)
		if !ok {
			s.Orphaned = name
			l.Conn.Broken = true
			s.inUse.Drop(l)
			continue
		}
		s.presence.Mu.Lock()
		l.Shard = id
		s.presence.Mu.Unlock()
		l.Stamped = 0 // so that stamp runs again, even if the epoch is the same
	}
	if s.parameters.Bound == Unbound {
		return true
	}
	kind, of, _ := strings.Cut(s.parameters.BoundBy, " ")
	if kind == "key" {
		s.parameters.Bound = now.Owner(shardkey.OfHint(router.Hint{Key: of}))
		return true
	}
	id, ok := now.ShardByName(of)
	if !ok {
		s.Orphaned = of
		return true
	}
	s.parameters.Bound = id
	return true
}

// AdoptLatestMap moves the session to the newest map, if its transaction allows that, and returns the snapshot to plan with. Backends on shards that
// have left the map are closed.
func (s *Planner) AdoptLatestMap() *topology.Snapshot {
	latest := s.Cluster.Snapshot()
	if latest.Epoch != s.Routes.Snap.Epoch {
		if s.adoptMap() {
			latest = s.Cluster.Snapshot()
		}
		if latest.Epoch != s.Routes.Snap.Epoch {
			latest = s.Routes.Snap.WithSchema(latest.Schema)
		}
	}
	if s.Tx.Own != nil {
		return s.Tx.Own
	}
	return latest
}
