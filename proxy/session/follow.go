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
func (s *planner) mustKeepMap() bool {
	begun, busy := s.underWay()
	return busy || begun != nil && !s.backends.readsCommitted(begun)
}

// underWay gives a backend of the open transaction, nil if there is none. busy means that the session can use no other
// map now: a pipeline is running, or the transaction has failed or has changed the schema.
func (s *planner) underWay() (begun *lane, busy bool) {
	for _, l := range s.lanes {
		if l.pending() || !l.synced {
			return nil, true
		}
		if l.begun {
			begun = l
		}
	}
	return begun, begun != nil && (s.tx.Failed || s.tx.own != nil)
}

// settlePipeline ends a running pipeline without committing its work: the work becomes part of a transaction, which may
// then change to a newer map.
func (s *planner) settlePipeline() error {
	err := s.answers.receiveAll()
	if err == nil {
		err = s.control.keepPipelineOpen()
	}
	if err != nil {
		return err
	}
	for _, l := range s.lanes {
		l.sync()
	}
	return s.answers.receiveAll()
}

// readsCommitted reports whether the open transaction is READ COMMITTED. It asks the backend, because settings of the
// server may decide that.
func (s *backends) readsCommitted(l *lane) bool {
	if s.tx.isolation == "" {
		rows, err := s.answers.run(l, "SHOW transaction_isolation")
		if err != nil || len(rows) != 1 {
			s.tx.unreported = err
			return false
		}
		s.tx.isolation = rows[0][0]
	}
	return s.tx.isolation == "read committed"
}

// canFollow reports whether the session may change to the map next.
func (s *planner) canFollow(next *topology.Snapshot) bool {
	begun, busy := s.underWay()
	if busy || s.leavesOut(next) || begun != nil && !s.backends.readsCommitted(begun) && (next.AnyHeld() || !next.SameOwners(s.routes.Snap)) {
		return false
	}
	return !slices.ContainsFunc(s.lanes, func(l *lane) bool {
		if !l.begun {
			return false
		}
		name := s.shardName(l.shard)
		_, there := next.ShardByName(name)
		return !there || l.wrote && !s.routes.Snap.Keeps(l.shard, next) || next.Loses(name) && s.backends.locks(l)
	})
}

// locksWhereHeld reports whether a cutover is waiting for the open transaction to end. Such a transaction must not wait
// for the cutover.
func (s *planner) locksWhereHeld() bool {
	return slices.ContainsFunc(s.lanes, func(l *lane) bool {
		return l.begun && s.routes.Snap.Loses(s.shardName(l.shard)) && s.backends.locks(l)
	})
}

// locks reports whether the fence of a shard would wait for the open transaction. It would if the transaction has
// written there, or has locked tables as a write does. Parse, Describe and EXPLAIN of a write lock tables, too, which
// only the shard knows: it is asked.
func (s *backends) locks(l *lane) bool {
	if !l.wrote && !l.locks {
		rows, err := s.answers.run(l, locksSQL)
		if err != nil {
			s.tx.unreported = err
		}
		l.locks = err != nil || len(rows) > 0
	}
	return l.wrote || l.locks
}

// locksSQL gives a row if the transaction has a lock that conflicts with the fence's. It names its operators in full,
// so that no search_path can change its meaning.
const locksSQL = "SELECT mode FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()" +
	" AND locktype OPERATOR(pg_catalog.=) 'relation' AND mode OPERATOR(pg_catalog.<>) 'AccessShareLock' AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c" +
	" WHERE c.oid OPERATOR(pg_catalog.=) relation AND c.relkind OPERATOR(pg_catalog.=) 'S') LIMIT 1"

// adoptMap changes the session to the newest map. It is false if the session must keep its map. The numbers of shards
// belong to one map, so everything that refers to a shard is found again by the shard's name.
func (s *planner) adoptMap() bool {
	routes := s.cluster.RoutesFor(s.user)
	if !s.canFollow(routes.Snap) {
		return false
	}
	old, now := s.routes.Snap, routes.Snap
	if !s.routes.Replicated || !slices.EqualFunc(old.Shards, now.Shards, func(a, b topology.Shard) bool { return a.Name == b.Name }) {
		s.reads.seen.noteAll(len(now.Shards), s.cluster.MomentOf(time.Now())) // its entries belong to the old numbers of shards
	}
	s.routes = routes
	if s.stmt.snap != nil { // a statement that has waited for this map halfway goes on by it
		s.stmt.snap = now.WithSchema(s.stmt.snap.Schema)
	}
	s.ignoresHold = false                   // it was about a hold in the old map
	for name, shard := range s.tx.cursors { // cursors WITH HOLD outlive their transaction
		id, ok := now.ShardByName(old.Shards[shard].Name)
		if !ok {
			delete(s.tx.cursors, name)
			continue
		}
		s.tx.cursors[name] = id
	}
	s.names.portal.rename(old, now)
	for _, at := range s.names.portals {
		at.rename(old, now)
	}
	for _, l := range slices.Clone(s.lanes) {
		name := old.Shards[l.shard].Name
		id, ok := now.ShardByName(name)
		if !ok {
			if l.pinned || l.keeps != 0 {
				s.orphaned = name
			}
			l.conn.Broken = true
			s.inUse.drop(l)
			continue
		}
		s.presence.mu.Lock()
		l.shard = id
		s.presence.mu.Unlock()
		l.stamped = 0 // so that stamp runs again, even if the epoch is the same
	}
	if s.parameters.bound == unbound {
		return true
	}
	kind, of, _ := strings.Cut(s.parameters.boundBy, " ")
	if kind == "key" {
		s.parameters.bound = now.Owner(shardkey.OfHint(router.Hint{Key: of}))
		return true
	}
	id, ok := now.ShardByName(of)
	if !ok {
		s.orphaned = of
		return true
	}
	s.parameters.bound = id
	return true
}

// adoptLatestMap moves the session to the newest map, if its transaction allows that, and returns the snapshot to plan with. Backends on shards that
// have left the map are closed.
func (s *planner) adoptLatestMap() *topology.Snapshot {
	latest := s.cluster.Snapshot()
	if latest.Epoch != s.routes.Snap.Epoch {
		if s.adoptMap() {
			latest = s.cluster.Snapshot()
		}
		if latest.Epoch != s.routes.Snap.Epoch {
			latest = s.routes.Snap.WithSchema(latest.Schema)
		}
	}
	if s.tx.own != nil {
		return s.tx.own
	}
	return latest
}
