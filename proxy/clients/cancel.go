package clients

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology/gossip"
)

// NoteBackend notes that the session holds a backend, so that a cancel reaches it.
func (c *Client) NoteBackend(be *backend.Conn) {
	c.mu.Lock()
	c.conns = append(c.conns, be)
	c.mu.Unlock()
}

// ForgetBackend undoes NoteBackend.
func (c *Client) ForgetBackend(be *backend.Conn) {
	i := slices.Index(c.conns, be)
	c.mu.Lock()
	c.conns = slices.Delete(c.conns, i, i+1)
	c.mu.Unlock()
}

// HoldsBackends reports whether the session has any backend.
func (c *Client) HoldsBackends() bool { return len(c.conns) > 0 }

// CancelCount returns how many cancels have arrived. A backend ignores one that arrives between two steps of a statement.
func (c *Client) CancelCount() uint32 { return c.cancels.Load() }

// IsKilled reports whether an operator has ended the session, or its client has gone.
func (c *Client) IsKilled() bool { return c.killed.Load() != nil }

// IsVictim reports whether the round was cancelled to end a deadlock.
func (c *Client) IsVictim() bool { return c.canceledFor(&c.victim) }

// IsOverdue reports whether the round was cancelled for its time limit.
func (c *Client) IsOverdue() bool { return c.canceledFor(&c.overdue) }

// BeginDDL has other sessions give way in a deadlock, until end.
func (c *Client) BeginDDL() (end func()) {
	before := c.defines.Swap(true)
	return func() { c.defines.Store(before) }
}

// cancel cancels what the session's backends run, and what the session waits for. It is called from other goroutines.
func (c *Client) cancel(ctx context.Context) {
	c.cancels.Add(1)
	c.mu.Lock()
	busy := slices.Clone(c.conns)
	c.cancelWait()
	c.mu.Unlock()
	c.Cluster.Pools.CancelWait(&c.Waiter)
	var wg sync.WaitGroup
	for _, be := range busy {
		wg.Go(func() {
			be.LockCancel() // not under Client.mu, because it may have to wait for another cancel of this backend
			defer be.UnlockCancel()
			if !c.has(be) {
				return
			}
			if err := be.Cancel(ctx); err != nil {
				c.Logger().Warn("cancel failed", "error", err)
			}
		})
	}
	wg.Wait()
}

// has reports whether the session still uses a backend. It is called from other goroutines.
func (c *Client) has(be *backend.Conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.conns, be)
}

// interrupt ends a session wherever it waits, and closes its connections to backends. It gives those that may still run
// something for the session, so that the caller can cancel that.
func (c *Client) interrupt() (busy []*backend.Conn) {
	c.mu.Lock()
	c.cut.Store(true)
	_ = c.In.Conn().SetReadDeadline(time.Unix(1, 0))
	_ = c.In.Conn().SetWriteDeadline(time.Now().Add(farewellTime))
	for _, be := range c.conns {
		_ = be.Stream.Conn().Close()
		if c.state() == active {
			busy = append(busy, be)
		}
	}
	c.cancelWait()
	c.mu.Unlock()
	c.Cluster.Pools.CancelWait(&c.Waiter)
	return busy
}

// tie gives the server processes that the session uses, by which proxies find deadlocks between them. It is called from
// other goroutines.
func (c *Client) tie() gossip.Tie {
	t := gossip.Tie{Session: c.Key.PID}
	if !c.defines.Load() {
		t.Session |= gossip.GivesWayFirst
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, be := range c.conns {
		t.Processes = append(t.Processes, gossip.Process{Address: be.Pool().Key().Address, PID: be.Key.PID})
	}
	return t
}

// canceledFor reports whether the session was cancelled for reason, which is victim or overdue.
// A late cancel may have hit the next round instead, which counts too.
func (c *Client) canceledFor(reason *atomic.Uint64) bool {
	v := reason.Load()
	return v != 0 && c.round.Load()+1-v <= 1
}
