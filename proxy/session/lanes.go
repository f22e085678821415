package session

import (
	"context"
	"slices"
	"sync"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology/gossip"
)

// inUse makes the session's lanes, and gives their backends back to the pools.
type inUse struct {
	*conversation
	presence *presence
	quota    *quota
	replicas *replicas
	residue  *residue

	spare []*lane
}

// resetWaiter prepares presence.waiter for the next wait for a backend.
func (s *inUse) resetWaiter() {
	w := &s.presence.waiter
	w.Anew()
	w.Inside, w.Wary = len(s.lanes) > 0, s.rerun.times > 0
	w.Brief = slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun || !l.pinned })
}

func (s *inUse) newLane() *lane {
	if n := len(s.spare); n > 0 {
		l := s.spare[n-1]
		s.spare = s.spare[:n-1]
		l.clear()
		return l
	}
	return &lane{}
}

// clear resets a lane, and keeps its buffers for reuse.
func (l *lane) clear() {
	expect, parsing, keys := l.expect[:0], l.parsing[:0], l.keys
	*l = lane{}
	l.expect, l.parsing, l.keys = expect, parsing, keys
}

// drop removes a lane from the session and gives its backend back to the pool.
func (s *inUse) drop(l *lane) {
	if l.ranCode {
		s.residue.clean(l)
	}
	i := slices.Index(s.lanes, l)
	if i < 0 {
		return
	}
	s.presence.mu.Lock()
	s.lanes = slices.Delete(s.lanes, i, i+1)
	s.presence.mu.Unlock()
	s.replicas.noteSeen(l)
	if l.node != nil {
		s.replicas.noteReturned(l)
	}
	be, share, shard, stats := l.conn, l.share, l.shard, l.stats
	if l.pending() || !l.synced || l.gateKey != 0 {
		be.Broken = true // the next session must not get a backend that is at work, owes answers, or has a lock of ours
	}
	if l.tables > 0 {
		be.Broken = true // after a temporary table, no session could set temp_buffers there. And the backend would keep these buffers
	}
	if l.unreset {
		be.Settings = nil
	}
	l.clear()
	l.conn, l.shard, l.stats, l.synced = be, shard, stats, true
	if len(s.spare) < 8 {
		s.spare = append(s.spare, l)
	}
	be.Pool().Release(be)
	s.quota.releaseShare(share)
}

// cancel cancels what the session's backends run, and what the session waits for. It is called from other goroutines.
func (s *inUse) cancel(ctx context.Context) {
	s.presence.cancels.Add(1)
	s.presence.mu.Lock()
	var busy []*backend.Conn
	for _, l := range s.lanes {
		busy = append(busy, l.conn)
	}
	s.presence.cancelWait()
	s.presence.mu.Unlock()
	s.cluster.Pools.CancelWait(&s.presence.waiter)
	var wg sync.WaitGroup
	for _, be := range busy {
		wg.Go(func() {
			be.LockCancel() // not under presence.mu, because it may have to wait for another cancel of this backend
			defer be.UnlockCancel()
			if !s.has(be) {
				return
			}
			if err := be.Cancel(ctx); err != nil {
				s.logger().Warn("cancel failed", "error", err)
			}
		})
	}
	wg.Wait()
}

// has reports whether the session still uses a backend. It is called from other goroutines.
func (s *inUse) has(be *backend.Conn) bool {
	s.presence.mu.Lock()
	defer s.presence.mu.Unlock()
	return slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.conn == be })
}

// interrupt ends a session wherever it waits, and closes its connections to backends. It gives those that may still run
// something for the session, so that the caller can cancel that.
func (s *inUse) interrupt() (busy []*backend.Conn) {
	s.presence.mu.Lock()
	s.presence.cut.Store(true)
	_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0))
	_ = s.client.Conn().SetWriteDeadline(time.Now().Add(farewellTime))
	for _, l := range s.lanes {
		_ = l.conn.Stream.Conn().Close()
		if s.presence.state() == active {
			busy = append(busy, l.conn)
		}
	}
	s.presence.cancelWait()
	s.presence.mu.Unlock()
	s.cluster.Pools.CancelWait(&s.presence.waiter)
	return busy
}

// tie gives the server processes that the session uses, by which proxies find deadlocks between them. It is called from
// other goroutines.
func (s *inUse) tie() gossip.Tie {
	t := gossip.Tie{Session: s.key.PID}
	if !s.presence.defines.Load() {
		t.Session |= gossip.GivesWayFirst
	}
	s.presence.mu.Lock()
	defer s.presence.mu.Unlock()
	for _, l := range s.lanes {
		t.Processes = append(t.Processes, gossip.Process{Address: l.conn.Pool().Key().Address, PID: l.conn.Key.PID})
	}
	return t
}

// releaseLanes gives back the backends that are neither in a transaction nor pinned.
func (s *control) releaseLanes() {
	if s.tx.Open {
		s.rollbackElsewhere()
		return
	}
	if slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.gateKey != 0 }) {
		s.openCommitGates()
	}
	s.residue.settle()
	s.temporary.settle()
	s.clock = clock{}
	s.quota.paced, s.quota.beyond = false, false
	s.stmt.args.Keys.Reset()
	for i := len(s.lanes) - 1; i >= 0; i-- {
		l := s.lanes[i]
		l.joined = nil
		if l.conn.Status != 'I' && l.synced { // a procedure or an unknown statement has left a transaction open
			s.replicas.noteSeen(l)
			s.adoptBlock(l)
			return
		}
		l.begun = false
		if l.pinned {
			s.replicas.noteSeen(l)
		} else {
			s.inUse.drop(l)
		}
	}
	s.quota.endWide()
}

// adoptBlock makes the transaction that is open on a backend that of the session.
func (s *control) adoptBlock(l *lane) {
	s.tx.begin("BEGIN", s.parameters.settings)
	s.tx.Failed = l.conn.Status == 'E'
	l.begun, l.joined, l.stamped = true, l.conn.Settings, l.conn.Epoch
	l.writes(router.Keys{})
}
