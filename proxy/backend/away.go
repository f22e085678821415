package backend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// While the primary of a shard does not answer, sessions that need it wait at the shard's gate, oldest first. They go
// on when the shard has a primary again:
//
//	          Away                    the watch finds a primary
//	at work ────────► it is waited for ─────────────────────────► at work, with this node or another one
//	                     │ Limits.Failover
//	                     └─────────────────► ErrAway
//
// The gate knows the missing primary by its address, so that sessions that read from other nodes of the shard pass.

var (
	// ErrAway says that a shard had no primary within Limits.Failover.
	ErrAway = errors.New("it has no primary that answers")

	// ErrAwaited says that as many sessions as Limits.Awaiting allows wait for a primary already.
	ErrAwaited = errors.New("too many sessions wait for the primary of a shard")

	// ErrHungUp says that the client has closed its connection while its session waited.
	ErrHungUp = errors.New("the client has hung up")

	// ErrBack says that the primary was away and that the shard has one again. It may be another node, so the caller
	// must look for its pool again.
	ErrBack = errors.New("the shard has a primary again")
)

// Away makes all sessions wait that need a connection to the node at address: the node is the primary of a shard and
// does not work, because of why. Away reports whether the node was not known to be away before.
func (s *Pools) Away(shard, address string, why error) bool {
	g := s.gates.of(shard)
	if !g.setAway(address, why) {
		return false
	}
	for _, p := range s.All() {
		if p.key.Address == address {
			p.closeIdle()
			p.abortDials(errHeldBack)
		}
	}
	s.sendBack(func(w *Waiter) bool { return w.pool.key.Address == address })
	return true
}

// doubt records that a session has just failed to use the node that is away. Answers to probes that began before now no longer end the wait: see back.
func (g *gate) doubt(address string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.away == address {
		g.doubted = time.Now()
	}
}

// back ends the wait for the primary of a shard. The primary is at address, and has answered a probe that began at the time asked.
// The wait goes on if a session has failed to use the node since then.
func (s *Pools) back(shard, address string, asked time.Time) {
	g := s.gates.of(shard)
	if !g.closed.Load() {
		return
	}
	g.mu.Lock()
	found := g.away != "" && (g.away != address || g.doubted.IsZero() || asked.After(g.doubted))
	g.mu.Unlock()
	if found {
		g.setAway("", nil)
	}
}

// awaySince returns when the primary of a shard was found to be away, and zero where the primary answers.
func (s *Pools) awaySince(shard string) time.Time {
	if !s.AnyAway() {
		return time.Time{}
	}
	g := s.gates.of(shard)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.away == "" {
		return time.Time{}
	}
	return g.since
}

// Await waits while the primary of a shard, which was at key.Address, is away. It acquires no connection.
func (s *Pools) Await(key Key, shard string, w *Waiter) error {
	p := s.Get(key, shard)
	g := p.gate.Load()
	if !g.awaited(p) {
		return nil
	}
	switch err := g.enter(p, w); err {
	case nil:
		g.leave()
		return nil
	case ErrBack:
		return nil
	default:
		return err
	}
}

// busy reports whether sessions use connections to a node.
func (s *Pools) busy(address string) bool {
	return slices.ContainsFunc(s.All(), func(p *Pool) bool { return p.key.Address == address && p.Stats().Used > 0 })
}

// CutOff closes all connections to a node, also those in use, and returns how many it closed while they were in use.
// Another node has taken over, so what this one still commits would be lost.
func (s *Pools) CutOff(address string) (inUse int) {
	return s.cutOff(func(p *Pool) bool { return p.key.Address == address })
}

func (s *Pools) cutOff(meant func(*Pool) bool) (inUse int) {
	for _, p := range s.All() {
		if !meant(p) {
			continue
		}
		p.generation.Add(1)
		p.abortDials(ErrBack)
		p.closeIdle()
		p.mu.Lock()
		for c := range p.conns {
			_ = c.Stream.Conn().Close()
			inUse++
		}
		p.mu.Unlock()
	}
	return inUse
}

// setAway notes the address of the missing primary, "" for none, and reports whether that has changed.
func (g *gate) setAway(address string, why error) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.away == address {
		if why != nil {
			g.why = why
		}
		return false
	}
	if g.away == "" {
		g.gates.missing.Add(1)
	} else if address == "" {
		g.gates.missing.Add(-1)
	}
	g.away, g.since, g.doubted, g.why = address, time.Now(), time.Time{}, why
	g.measure()
	g.admit(time.Now())
	return true
}

// awaited reports whether p belongs to the node that is away.
func (g *gate) awaited(p *Pool) bool {
	if !g.closed.Load() {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.awaitedLocked(p)
}

// awaitedLocked is awaited for a caller that holds mu.
func (g *gate) awaitedLocked(p *Pool) bool { return g.away != "" && p.key.Address == g.away }

// errAway returns the error for a session that has waited for a primary in vain. The caller holds mu.
func (g *gate) errAway() error {
	var restored *RestoredError
	switch {
	case g.why == nil:
		return fmt.Errorf("shard %s: %w", g.shard, ErrAway)
	case errors.As(g.why, &restored):
		waited := *restored
		waited.Waited = true
		return &waited
	}
	return fmt.Errorf("shard %s: %w: %w", g.shard, ErrAway, g.why)
}

// beginAwaiting notes that w waits for a primary, or returns an error where a limit forbids the wait. The caller
// holds mu.
func (g *gate) beginAwaiting(w *Waiter) error {
	limits := g.gates.limits.Load()
	switch {
	case limits.Failover <= 0:
		return g.errAway()
	case len(g.queue) >= (limits.Awaiting+1)/2, int(g.gates.awaiting.Load()) >= limits.Awaiting:
		return ErrAwaited
	}
	if w.awaits.IsZero() {
		w.awaits = w.since
	}
	return nil
}

// briefly is how long a session with Waiter.Brief waits for a primary. Such a session holds locks or connections of
// other shards, which other sessions need. The time is enough for a server that restarts, and for a planned switchover.
const briefly = 5 * time.Second

// hungUpEvery is how often a waiting session checks whether its client is still connected.
const hungUpEvery = time.Second

// expel ends the wait of sessions whose client has gone, and of sessions that have waited for a primary for too long.
// A pause has no time limit. The caller holds mu.
func (g *gate) expel(now time.Time) {
	most := g.gates.limits.Load().Failover
	g.queue = slices.DeleteFunc(g.queue, func(w *Waiter) bool {
		var err error
		most := most
		if w.Brief {
			most = min(most, briefly)
		}
		switch {
		case now.Sub(w.looked) >= hungUpEvery && w.HungUp != nil && w.HungUp():
			err = ErrHungUp
		case g.states == [2]gateState{} && !w.awaits.IsZero() && now.Sub(w.awaits) >= most:
			err = g.errAway()
		default:
			if now.Sub(w.looked) >= hungUpEvery {
				w.looked = now
			}
			return false
		}
		w.end(grant{err: err})
		return true
	})
}

// dialsAtOnce bounds the connections that are being made to one node at the same time. A server that has just come
// back takes longer if all connect at once, and a waiting session may get a connection that another one releases.
const dialsAtOnce = 16

// awaitDialTurn waits until w may dial. The context dial ends when the node is found to be away, or when the wait of
// w is cancelled. The caller must call done after it has dialled.
func (p *Pool) awaitDialTurn(ctx context.Context, w *Waiter) (dial context.Context, done func(), err error) {
	dial, cancel := context.WithCancelCause(ctx)
	p.mu.Lock()
	if p.dials == nil {
		p.dials = make(map[*Waiter]context.CancelCauseFunc)
	}
	p.dials[w] = cancel
	p.mu.Unlock()
	end := func() {
		p.mu.Lock()
		delete(p.dials, w)
		p.mu.Unlock()
		cancel(nil)
	}
	if p.gate.Load().awaited(p) {
		end()
		return nil, nil, errHeldBack
	}
	select {
	case p.turns <- struct{}{}:
		return dial, func() { <-p.turns; end() }, nil
	case <-dial.Done():
		err := context.Cause(dial)
		end()
		return nil, nil, err
	}
}

// abortDials cancels all dials of the pool that are under way, with err as the reason.
func (p *Pool) abortDials(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, cancel := range p.dials {
		cancel(err)
	}
}
