package session

import (
	"errors"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/shard/fence"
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

// askFence asks the lane's shard for the epoch of its fence. If the transaction there reads by an old snapshot, the answer is used only
// for this transaction. last is the earlier answer, nil if there is none.
func (s *backends) askFence(l *lane, last *backend.Lease) (*backend.Lease, error) {
	pool := l.conn.Pool()
	defer pool.Renewed()
	at, outside := time.Now(), !l.begun && l.synced
	if l.conn.Status == 'E' {
		return &backend.Lease{At: at}, nil // the transaction has failed there: only its end can follow
	}
	view := last != nil && last.View
	if last == nil || !last.Fenced || !view && s.cluster.Snapshot().Schema.Levels.Needed > 0 {
		rows, err := s.answers.run(l, fence.IsInstalled)
		if err != nil {
			return nil, err
		}
		if len(rows) == 0 || rows[0][0] != "t" {
			lease := &backend.Lease{At: at}
			pool.SetLease(lease)
			return lease, nil
		}
		view = rows[0][1] == "t"
	}
	rows, err := s.answers.run(l, fence.ReadEpoch(view))
	var server *serverError
	if errors.As(err, &server) {
		pool.SetLease(nil)
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s cannot be read: %s", s.shardName(l.shard), server.Message).
			WithHint("shardctl fence check tells what is wrong with it.")
	}
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) != 3 {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s is empty", s.shardName(l.shard)).
			WithHint("shardctl fence install mends it.")
	}
	if refusal := s.cluster.Level.Note(topology.ParseLevels(rows[0][2])); refusal != nil {
		pool.SetLease(nil)
		return nil, refusal
	}
	lease := &backend.Lease{At: at, Fenced: true, View: view, Epoch: topology.Epoch(parseUint(rows[0][0]))}
	if outside || rows[0][1] == "read committed" {
		if before := pool.Lease(); before != nil && before.Epoch > lease.Epoch {
			// The epoch went back: a dump may have been restored on the server. New connections are checked for that.
			s.cluster.Pools.Reconnect(func(p *backend.Pool) bool { return p.Shard() == pool.Shard() })
		}
		pool.SetLease(lease)
	}
	return lease, nil
}

// noteFenced is called after the fence of a shard has refused a write of an older map. It returns a *staleError if the statement can run
// again: see mayRepeat.
func (s *answers) noteFenced(l *lane) error {
	l.conn.Pool().SetLease(nil) // so that the next statement asks the shard
	l.conn.Epoch = 0
	// Another shard may have returned its rows already. EXPLAIN, which notes no tables, has not called beginAnswer.
	if s.stmt.attempt.onlyStatement && s.stmt.attempt.ownsBlock && len(s.stmt.tables) > 0 {
		s.retractAnswer()
	}
	if stale := (&staleError{shard: s.shardName(l.shard), ours: s.stampEpoch()}); s.mayRepeat(stale) {
		return stale
	}
	return nil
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
	if n := &s.tx.snapshots; n.frozen && n.begun {
		return nil
	}
	now := time.Now()
	for _, shard := range shards {
		to := s.routes.To[shard].Load()
		if to == nil {
			continue
		}
		lease := to.Pool.Lease()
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

// stampEpoch returns the epoch that is set on the session's backends. A statement that did not wait for the end of a hold keeps the epoch of the
// map with the hold, even if the next map arrives meanwhile.
func (s *conversation) stampEpoch() topology.Epoch {
	if s.ignoresHold {
		return s.routes.Snap.Epoch
	}
	return s.cluster.InForce.StampOf(s.routes.Snap)
}

// movingSetting is set with each epoch.
// It arms the fence of tables whose rows are co-located with others, if the lane's shard has copies of rows or is about to.
func (s *conversation) movingSetting(l *lane) string {
	if snap := s.routes.Snap; snap.AnyHeld() || len(snap.ForeignOf(s.cluster.Snapshot(), l.shard)) > 0 {
		return globalindex.MovingSetting + " = 'on'"
	}
	return globalindex.MovingSetting + " = ''"
}

// checkEpoch returns an error if the shard is fenced for a later map than the session's.
func (s *conversation) checkEpoch(shard topology.ShardID, lease *backend.Lease) *staleError {
	if ours := s.stampEpoch(); lease.Epoch > ours {
		s.cluster.InForce.Heard(lease.Epoch)
		return &staleError{shard: s.shardName(shard), fence: lease.Epoch, ours: ours}
	}
	return nil
}

// leaseAge returns how long ago the node was asked. It is the longest duration if it never was.
func leaseAge(lease *backend.Lease, now time.Time) time.Duration {
	if lease == nil {
		return 1<<63 - 1
	}
	return now.Sub(lease.At)
}
