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
func (s *Backends) askFence(l *Lane, last *backend.Lease) (*backend.Lease, error) {
	pool := l.Conn.Pool()
	defer pool.Renewed()
	at, outside := time.Now(), !l.Begun && l.Synced
	if l.Conn.Status == 'E' {
		return &backend.Lease{At: at}, nil // the transaction has failed there: only its end can follow
	}
	view := last != nil && last.View
	if last == nil || !last.Fenced || !view && s.Cluster.Snapshot().Schema.Levels.Needed > 0 {
		rows, err := s.answers.Run(l, fence.IsInstalled)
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
	rows, err := s.answers.Run(l, fence.ReadEpoch(view))
	var server *ServerError
	if errors.As(err, &server) {
		pool.SetLease(nil)
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s cannot be read: %s", s.ShardName(l.Shard), server.Message).
			WithHint("shardctl fence check tells what is wrong with it.")
	}
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) != 3 {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s is empty", s.ShardName(l.Shard)).
			WithHint("shardctl fence install mends it.")
	}
	if refusal := s.Cluster.Level.Note(topology.ParseLevels(rows[0][2])); refusal != nil {
		pool.SetLease(nil)
		return nil, refusal
	}
	lease := &backend.Lease{At: at, Fenced: true, View: view, Epoch: topology.Epoch(ParseUint(rows[0][0]))}
	if outside || rows[0][1] == "read committed" {
		if before := pool.Lease(); before != nil && before.Epoch > lease.Epoch { // the epoch went back: a dump may have been restored on the server. New connections are checked for that
			s.Cluster.Pools.Reconnect(func(p *backend.Pool) bool { return p.Shard() == pool.Shard() })
		}
		pool.SetLease(lease)
	}
	return lease, nil
}

// noteFenced is called after the fence of a shard has refused a write of an older map. It returns a *StaleError if the statement can run
// again: see MayRepeat.
func (s *Answers) noteFenced(l *Lane) error {
	l.Conn.Pool().SetLease(nil) // so that the next statement asks the shard
	l.Conn.Epoch = 0
	if stale := (&StaleError{shard: s.ShardName(l.Shard), ours: s.stampEpoch()}); s.MayRepeat(stale) {
		return stale
	}
	return nil
}

// Missed gives the error by which an INSERT … ON CONFLICT runs again that did not meet the row which it was sent to, or met
// one that it was not sent to. It is nil if the statement cannot run again.
func (s *Conversation) Missed() error {
	s.Client.TakeBack(s.Stmt.Unanswered)
	if again := (&StaleError{ours: s.Routes.Snap.Epoch, undone: s.Stmt.Marks > 0}); s.MayRepeat(again) {
		return again
	}
	return nil
}

// HeldKeys returns router.Held if a statement for all keys must wait for the end of a hold.
func (s *Planner) HeldKeys() error {
	if s.Stmt.Snap.AnyHeld() && !s.IgnoresHold {
		return router.Held
	}
	return nil
}

// CheckEpochs calls checkEpoch for all shards of a statement whose lease is recent. The other shards are asked when the statement
// takes a backend on them.
func (s *Conversation) CheckEpochs(shards []topology.ShardID) error {
	now := time.Now()
	for _, shard := range shards {
		to := s.Routes.To[shard].Load()
		if to == nil {
			continue
		}
		lease := to.Pool.Lease()
		if leaseAge(lease, now) > topology.LeaseTime {
			continue
		}
		if stale := s.checkEpoch(shard, lease); stale != nil {
			stale.Early = true
			return stale
		}
	}
	return nil
}

// stampEpoch returns the epoch that is set on the session's backends. A statement that did not wait for the end of a hold keeps the epoch of the
// map with the hold, even if the next map arrives meanwhile.
func (s *Conversation) stampEpoch() topology.Epoch {
	if s.IgnoresHold {
		return s.Routes.Snap.Epoch
	}
	return s.Cluster.InForce.StampOf(s.Routes.Snap)
}

// movingSetting is set with each epoch. It arms the fence of tables whose rows are co-located with others, if the lane's shard has copies of rows or is about to.
func (s *Conversation) movingSetting(l *Lane) string {
	if snap := s.Routes.Snap; snap.AnyHeld() || len(snap.ForeignOf(s.Cluster.Snapshot(), l.Shard)) > 0 {
		return globalindex.MovingSetting + " = 'on'"
	}
	return globalindex.MovingSetting + " = ''"
}

// checkEpoch returns an error if the shard is fenced for a later map than the session's.
func (s *Conversation) checkEpoch(shard topology.ShardID, lease *backend.Lease) *StaleError {
	if ours := s.stampEpoch(); lease.Epoch > ours {
		s.Cluster.InForce.Heard(lease.Epoch)
		return &StaleError{shard: s.ShardName(shard), fence: lease.Epoch, ours: ours}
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
