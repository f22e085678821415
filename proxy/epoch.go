package proxy

import (
	"errors"
	"fmt"
	"time"

	"shardproxy/backend"
	"shardproxy/fence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Each shard decides by its fence which maps may still be used for it. The fence holds an epoch: older maps are wrong about the
// keys that the shard owns. For writes, the proxy sets the epoch of its map on each backend, and the fence's triggers compare the two.
// For reads, the proxy asks for the fence's epoch at least once in topology.LeaseTime:
//
//	session ──SET shardproxy.epoch──► backend ──triggers──► 40001 for what is written by an older map
//	   └──────lease: fence.epoch ≤ ours, asked at most topology.LeaseTime ago──► else nothing is read or written
//
// So a proxy without news from the catalog or its peers learns from the shards themselves that its map is outdated for them. It goes on
// working with all other shards.

// askFence asks the lane's shard for the epoch of its fence. If the transaction there reads by an old snapshot, the answer is used only
// for this transaction.
func (s *backends) askFence(l *lane, fenced bool) (*backend.Lease, error) {
	pool := l.be.Pool()
	defer pool.Renewed()
	at, outside := time.Now(), !l.begun && l.synced
	if l.be.Status == 'E' {
		return &backend.Lease{At: at}, nil // the transaction has failed there: only its end can follow
	}
	if !fenced {
		rows, err := s.answers.run(l, fence.IsInstalled)
		if err != nil {
			return nil, err
		}
		if len(rows) == 0 || rows[0][0] != "t" {
			lease := &backend.Lease{At: at}
			pool.SetLease(lease)
			return lease, nil
		}
	}
	rows, err := s.answers.run(l, fence.ReadEpoch)
	var server *serverError
	if errors.As(err, &server) {
		pool.SetLease(nil)
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s cannot be read: %s", s.shardName(l.shard), server.Message).
			WithHint("shardctl fence check tells what is wrong with it.")
	}
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) != 2 {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s is empty", s.shardName(l.shard)).
			WithHint("shardctl fence install mends it.")
	}
	lease := &backend.Lease{At: at, Fenced: true, Epoch: topology.Epoch(parseUint(rows[0][0]))}
	if outside || rows[0][1] == "read committed" {
		if before := pool.Lease(); before != nil && before.Epoch > lease.Epoch { // the epoch went back: a dump may have been restored on the server. New connections are checked for that
			s.cluster.pools.Reconnect(func(p *backend.Pool) bool { return p.Shard() == pool.Shard() })
		}
		pool.SetLease(lease)
	}
	return lease, nil
}

// noteFenced is called after the fence of a shard has refused a write of an older map. It returns a *staleError if the statement can run
// again: see mayRepeat.
func (s *answers) noteFenced(l *lane) error {
	l.be.Pool().SetLease(nil) // so that the next statement asks the shard
	l.be.Epoch = 0
	if stale := (&staleError{shard: s.shardName(l.shard), ours: s.stampEpoch()}); s.mayRepeat(stale) {
		return stale
	}
	return nil
}

// missed gives the error by which an INSERT … ON CONFLICT runs again that did not meet the row which it was sent to, or met
// one that it was not sent to. It is nil if the statement cannot run again.
func (s *conversation) missed() error {
	s.client.TakeBack(s.stmt.unanswered)
	if again := (&staleError{ours: s.routes.snap.Epoch, undone: s.stmt.marks}); s.mayRepeat(again) {
		return again
	}
	return nil
}

// LeaseInfo is what the proxy knows of the fence of one pool's node.
type LeaseInfo struct {
	Key       backend.Key
	Fenced    bool
	Fence     topology.Epoch
	Confirmed time.Time // when the node was asked; zero for never
	Stale     bool      // the fence is for a later map than this proxy has
}

// Leases returns what the proxy knows of the fences, for each pool of sessions.
func (s *Cluster) Leases() []LeaseInfo {
	ours := s.inForce.stampOf(s.Snapshot())
	var list []LeaseInfo
	for _, p := range s.pools.All() {
		info := LeaseInfo{Key: p.Key()}
		if lease := p.Lease(); lease != nil {
			info.Fenced, info.Fence, info.Confirmed, info.Stale = lease.Fenced, lease.Epoch, lease.At, lease.Epoch > ours
		}
		list = append(list, info)
	}
	return list
}

// staleError: a shard refuses the map that a statement was planned with. The statement has done nothing on that shard.
type staleError struct {
	shard string
	fence topology.Epoch // epoch of the fence; 0: not known, as a trigger has refused the write
	ours  topology.Epoch
	early bool // the statement was not sent to any shard

	freed  bool // a copy was removed that was in the way: see answers.clearWay
	undone bool // the shards have returned to a savepoint, so that the transaction goes on: see several.marked
}

func isUndone(err error) bool {
	stale, ok := err.(*staleError)
	return ok && stale.undone
}

func (e *staleError) Error() string {
	return fmt.Sprintf("shard %s takes no work planned with epoch %d of the topology any more: it is at epoch %d", e.shard, e.ours, e.fence)
}

// forClient returns the error that the client gets. In a transaction it is 40001: the transaction cannot move to the newer map, but can run again.
func (e *staleError) forClient(inTransaction bool) *wire.Error {
	if inTransaction {
		return wire.Errorf(wire.CodeSerializationFailure, "%v", e).WithHint("Key ranges have moved since the transaction began: run it again.")
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "%v", e).
		WithHint("This proxy does not hear of changes of the topology, from the catalog or from its peers. Another one may.")
}

// heldKeys returns router.Held if a statement for all keys must wait for the end of a hold.
func (s *planner) heldKeys() error {
	if s.stmt.snap.AnyHeld() && !s.ignoresHold {
		return router.Held
	}
	return nil
}

// checkEpochs calls checkEpoch for all shards of a statement whose lease is recent. The other shards are asked when the statement
// takes a backend on them.
func (s *conversation) checkEpochs(shards []topology.ShardID) error {
	now := time.Now()
	for _, shard := range shards {
		to := s.routes.to[shard].Load()
		if to == nil {
			continue
		}
		lease := to.pool.Lease()
		if leaseAge(lease, now) > topology.LeaseTime {
			continue
		}
		if stale := s.checkEpoch(shard, lease); stale != nil {
			stale.early = true
			return stale
		}
	}
	return nil
}
