package branch

import (
	"strconv"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/replicas"
	"shardproxy/shard/globalindex"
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

// NoteFenced is called after the fence of a shard has refused a write of an older map. It returns an *attempt.StaleError if the statement can run
// again: see attempt.Statement.MayRepeat.
func (s *Map) NoteFenced(b *Branch) error {
	b.Conn.Pool().SetLease(nil) // so that the next statement asks the shard
	b.Conn.Epoch = 0
	// Another shard may have returned its rows already. EXPLAIN, which notes no tables, has not called BeginAnswer.
	if s.stmt.Attempt.OnlyStatement && s.stmt.Attempt.OwnsBlock && len(s.stmt.Tables) > 0 {
		s.stmt.RetractAnswer()
	}
	if stale := (&attempt.StaleError{Shard: s.client.ShardName(b.Shard), Ours: s.client.StampEpoch()}); s.stmt.MayRepeat(stale) {
		return stale
	}
	return nil
}

// CheckEpochs calls checkEpoch for all shards of a statement whose lease is recent. The other shards are asked when the statement
// takes a backend on them.
func (s *Map) CheckEpochs(shards []topology.ShardID) error {
	if n := &s.tx.Snapshots; n.frozen && n.Begun {
		return nil
	}
	now := time.Now()
	for _, shard := range shards {
		to := s.client.Routes.To[shard].Load()
		if to == nil {
			continue
		}
		lease := to.Pool.Lease()
		if replicas.LeaseAge(lease, now) > topology.LeaseTime {
			continue
		}
		if stale := s.checkEpoch(shard, lease); stale != nil {
			stale.Early = true
			return stale
		}
	}
	return nil
}

// movingSetting is set with each epoch.
// It arms the fence of tables whose rows are co-located with others, if the branch's shard has copies of rows or is about to.
func (s *Map) movingSetting(b *Branch) string {
	if snap := s.client.Routes.Snap; snap.AnyHeld() || len(snap.ForeignOf(s.cluster.Snapshot(), b.Shard)) > 0 {
		return globalindex.MovingSetting + " = 'on'"
	}
	return globalindex.MovingSetting + " = ''"
}

// checkEpoch returns an error if the shard is fenced for a later map than the session's.
func (s *Map) checkEpoch(shard topology.ShardID, lease *backend.Lease) *attempt.StaleError {
	if ours := s.client.StampEpoch(); lease.Epoch > ours {
		s.cluster.InForce.Heard(lease.Epoch)
		return &attempt.StaleError{Shard: s.client.ShardName(shard), Fence: lease.Epoch, Ours: ours}
	}
	return nil
}

// stamp sets the epoch of the session's map on the branch's backend. It returns an attempt.StaleError if the shard is fenced for a later map.
func (s *Map) stamp(b *Branch) error {
	if b.Node != nil {
		return nil // a replica cannot write, and its primary was asked when the replica was chosen
	}
	if b.agrees && s.tx.Snapshots.frozen {
		return nil
	}
	pool := b.Conn.Pool()
	lease := pool.Lease()
	outside := !b.Begun && b.Synced
	most := topology.LeaseTime
	if s.client.Routes.Snap.MayHandOver(b.Shard) {
		most = topology.HandoverLeaseTime
	}
	renewAfter := most * 9 / 10 // late, because each of many shards gets only a few statements for one lease
	if s.tx.Open {              // its later statements should not have to ask
		renewAfter = most / 2
	}
	if age := replicas.LeaseAge(lease, time.Now()); age > most || age > renewAfter && outside && pool.Renew() {
		var err error
		if lease, err = s.askFence(b, lease); err != nil {
			return err
		}
	}
	if stale := s.checkEpoch(b.Shard, lease); stale != nil {
		return stale
	}
	switch epoch := s.client.StampEpoch(); { // SET leaves in one write with the next message
	case outside && b.Conn.Epoch != epoch:
		b.Query("SET shardproxy.epoch = "+strconv.FormatUint(uint64(epoch), 10)+"; SET "+s.movingSetting(b), lane.QueryHidden)
		b.Conn.Epoch = epoch
	case b.Begun && b.stamped != epoch && !s.tx.Failed:
		// Messages may have gone out since the last Sync, such as the Close of a portal: see lane.Lane.Run.
		synced := b.Synced
		b.Execute("SET LOCAL shardproxy.epoch = " + strconv.FormatUint(uint64(epoch), 10)) // a simple Query would end the client's unnamed portal
		b.Execute("SET LOCAL " + s.movingSetting(b))
		if b.Wrote {
			// A backend that holds its table locks may use prepared statements with the old definition of the fence.
			// To look up a table by name makes it read the new one.
			b.Execute("SELECT FROM pg_catalog.pg_class LIMIT 0")
		}
		if synced {
			b.Sync()
		}
		b.stamped = epoch
	}
	return nil
}

// askFence asks the branch's shard for the epoch of its fence. If the transaction there reads by an old snapshot, the answer is used only
// for this transaction. last is the earlier answer, nil if there is none.
func (s *Map) askFence(b *Branch, last *backend.Lease) (*backend.Lease, error) {
	pool := b.Conn.Pool()
	defer pool.Renewed()
	outside := !b.Begun && b.Synced
	if b.Conn.Status == 'E' {
		return &backend.Lease{At: time.Now()}, nil // the transaction has failed there: only its end can follow
	}
	lease, latest, err := s.cluster.Level.ReadLease(s.client.ShardName(b.Shard), last != nil, outside, b.Run)
	if server, ok := err.(*lane.ServerError); ok {
		err = wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s cannot be read: %s", s.client.ShardName(b.Shard), server.Message).
			WithHint("shardctl fence check tells what is wrong with it.")
	}
	if _, refused := err.(*wire.Error); refused {
		pool.SetLease(nil)
	}
	if err != nil {
		return nil, err
	}
	if latest {
		if before := pool.Lease(); before != nil && before.Epoch > lease.Epoch {
			// The epoch went back: a dump may have been restored on the server. New connections are checked for that.
			s.cluster.Pools.Reconnect(func(p *backend.Pool) bool { return p.Shard() == pool.Shard() })
		}
		pool.SetLease(lease)
	}
	return lease, nil
}
