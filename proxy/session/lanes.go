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

// InUse makes the session's lanes, and gives their backends back to the pools.
type InUse struct {
	*Conversation
	presence *Presence
	quota    *Quota
	replicas *Replicas
	residue  *Residue

	spare []*Lane
}

// ResetWaiter prepares Presence.Waiter for the next wait for a backend.
func (s *InUse) ResetWaiter() {
	w := &s.presence.Waiter
	w.Anew()
	w.Inside, w.Wary = len(s.Lanes) > 0, s.Rerun.Times > 0
	w.Brief = slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Begun || !l.Pinned })
}

func (s *InUse) newLane() *Lane {
	if n := len(s.spare); n > 0 {
		l := s.spare[n-1]
		s.spare = s.spare[:n-1]
		l.clear()
		return l
	}
	return &Lane{}
}

// clear leaves of a lane only memory to use again.
func (l *Lane) clear() {
	expect, parsing, keys := l.Expect[:0], l.Parsing[:0], l.keys
	*l = Lane{}
	l.Expect, l.Parsing, l.keys = expect, parsing, keys
}

// Drop removes a lane from the session and gives its backend back to the pool.
func (s *InUse) Drop(l *Lane) {
	if l.ranCode {
		s.residue.clean(l)
	}
	i := slices.Index(s.Lanes, l)
	if i < 0 {
		return
	}
	s.presence.Mu.Lock()
	s.Lanes = slices.Delete(s.Lanes, i, i+1)
	s.presence.Mu.Unlock()
	s.replicas.noteSeen(l)
	if l.Node != nil {
		s.replicas.noteReturned(l)
	}
	be, share, shard, stats := l.Conn, l.share, l.Shard, l.stats
	if l.Pending() || !l.Synced {
		be.Broken = true // the next session must not get a backend that is at work or owes answers
	}
	if l.unreset {
		be.Settings = nil
	}
	l.clear()
	l.Conn, l.Shard, l.stats, l.Synced = be, shard, stats, true
	if len(s.spare) < 8 {
		s.spare = append(s.spare, l)
	}
	be.Pool().Release(be)
	s.quota.releaseShare(share)
}

// Cancel cancels what the session's backends run, and what the session waits for. It is called from other goroutines.
func (s *InUse) Cancel(ctx context.Context) {
	s.presence.Mu.Lock()
	var busy []*backend.Conn
	for _, l := range s.Lanes {
		busy = append(busy, l.Conn)
	}
	s.presence.cancelWait()
	s.presence.Mu.Unlock()
	s.Cluster.Pools.CancelWait(&s.presence.Waiter)
	var wg sync.WaitGroup
	for _, be := range busy {
		wg.Go(func() {
			be.LockCancel() // not under Presence.Mu, because it may have to wait for another cancel of this backend
			defer be.UnlockCancel()
			if !s.has(be) {
				return
			}
			if err := be.Cancel(ctx); err != nil {
				s.Logger().Warn("cancel failed", "error", err)
			}
		})
	}
	wg.Wait()
}

// has reports whether the session still uses a backend. It is called from other goroutines.
func (s *InUse) has(be *backend.Conn) bool {
	s.presence.Mu.Lock()
	defer s.presence.Mu.Unlock()
	return slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Conn == be })
}

// Interrupt ends a session wherever it waits, and closes its connections to backends. It gives those that may still run
// something for the session, so that the caller can cancel that.
func (s *InUse) Interrupt() (busy []*backend.Conn) {
	s.presence.Mu.Lock()
	s.presence.Cut.Store(true)
	_ = s.Client.Conn().SetReadDeadline(time.Unix(1, 0))
	_ = s.Client.Conn().SetWriteDeadline(time.Now().Add(FarewellTime))
	for _, l := range s.Lanes {
		_ = l.Conn.Stream.Conn().Close()
		if s.presence.State() == Active {
			busy = append(busy, l.Conn)
		}
	}
	s.presence.cancelWait()
	s.presence.Mu.Unlock()
	s.Cluster.Pools.CancelWait(&s.presence.Waiter)
	return busy
}

// Tie gives the server processes that the session uses, by which proxies find deadlocks between them. It is called from
// other goroutines.
func (s *InUse) Tie() gossip.Tie {
	t := gossip.Tie{Session: s.Key.PID}
	s.presence.Mu.Lock()
	defer s.presence.Mu.Unlock()
	for _, l := range s.Lanes {
		t.Processes = append(t.Processes, gossip.Process{Address: l.Conn.Pool().Key().Address, PID: l.Conn.Key.PID})
	}
	return t
}

// ReleaseLanes gives back the backends that are neither in a transaction nor pinned.
func (s *Control) ReleaseLanes() {
	if s.Tx.Open {
		s.rollbackElsewhere()
		return
	}
	s.residue.settle()
	s.temporary.settle()
	s.quota.paced, s.quota.beyond = false, false
	s.Stmt.Args.Keys.Reset()
	for i := len(s.Lanes) - 1; i >= 0; i-- {
		l := s.Lanes[i]
		l.joined = nil
		if l.Conn.Status != 'I' && l.Synced { // a procedure or an unknown statement has left a transaction open
			s.replicas.noteSeen(l)
			s.adoptBlock(l)
			return
		}
		l.Begun = false
		if l.Pinned {
			s.replicas.noteSeen(l)
		} else {
			s.inUse.Drop(l)
		}
	}
}

// adoptBlock makes the transaction that is open on a backend that of the session.
func (s *Control) adoptBlock(l *Lane) {
	s.Tx.Begin("BEGIN", s.parameters.Settings)
	s.Tx.Failed = l.Conn.Status == 'E'
	l.Begun, l.joined, l.Stamped = true, l.Conn.Settings, l.Conn.Epoch
	l.Writes(router.Keys{})
}
