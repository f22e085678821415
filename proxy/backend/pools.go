package backend

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/wire/loop"
)

// expelEvery is how often waits are checked against their limits, while a session waits. So Limits.Wait is exact to
// this time.
const expelEvery = 100 * time.Millisecond

// sweepEvery is how often idle connections are checked, while any connection is open.
const sweepEvery = time.Second

// Pools holds the pools of all nodes, made on first use, under one budget.
type Pools struct {
	// Set these two before the first Get.
	Loop   *loop.Loop // the event loop that polls the connections; nil: the Go runtime polls them
	Blocks *loop.Loop // a loop whose tasks block while they use these pools: Acquire lets its other tasks run on another goroutine

	dialer Dialer
	limits atomic.Pointer[Limits]
	budget budget
	gates  gates
	schema atomic.Int64 // how often the schema has changed
	watch  *Watch       // knows the nodes of the shards; nil: these pools are not steered by a Watch

	mu    sync.Mutex // guards the fields below
	pools map[Key]*Pool
	turns map[string]chan struct{} // by address of the node, see Pool.turns
}

// NewPools returns pools without any connection.
func NewPools(dialer Dialer, limits Limits) *Pools {
	s := &Pools{dialer: dialer, pools: make(map[Key]*Pool), turns: make(map[string]chan struct{})}
	s.gates.limits = &s.limits
	s.limits.Store(&limits)
	s.budget.limit.Store(int64(limits.Total))
	s.budget.stirred = make(chan struct{}, 1)
	return s
}

// Get returns the pool of key, and makes it on first use. The node of key belongs to the shard.
func (s *Pools) Get(key Key, shard string) *Pool {
	g := s.gates.of(shard)
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.pools[key]
	if !ok {
		if s.turns[key.Address] == nil {
			s.turns[key.Address] = make(chan struct{}, dialsAtOnce)
		}
		p = &Pool{
			key: key, dialer: s.dialer, limits: &s.limits, budget: &s.budget, schema: &s.schema,
			turns: s.turns[key.Address], watch: s.watch, loop: s.Loop, blocks: s.Blocks,
		}
		s.pools[key] = p
	}
	if p.gate.Load() != g { // a new pool, or a node that has come to another shard
		p.gate.Store(g)
	}
	return p
}

// All returns the pools that exist.
func (s *Pools) All() []*Pool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(make([]*Pool, 0, len(s.pools)), maps.Values(s.pools))
}

// Run ends waits that have taken too long and closes connections that are not needed, until ctx ends. Then it closes
// the pools.
func (s *Pools) Run(ctx context.Context) error {
	sweep := time.NewTicker(sweepEvery)
	defer sweep.Stop()
	idle := false             // no connection was open at the last sweep
	var look <-chan time.Time // when to check the waits next; nil: no session waits
	for {
		stirred := s.budget.stirred
		if look != nil { // else each session that waits would wake a thread
			stirred = nil
		}
		select {
		case <-ctx.Done():
			s.close()
			return ctx.Err()
		case <-stirred:
			look = time.After(expelEvery)
			if idle {
				sweep.Reset(sweepEvery)
				idle = false
			}
		case now := <-look:
			look = nil
			if s.expel(now) {
				look = time.After(expelEvery)
			}
		case now := <-sweep.C:
			for _, p := range s.All() {
				p.sweep(now)
			}
			if idle = s.Open() == 0; idle {
				sweep.Stop()
			}
		}
	}
}

// expel ends the waits that have taken too long, and reports whether other sessions still wait.
func (s *Pools) expel(now time.Time) (waits bool) {
	waits = s.gates.sweep(now)
	wait := s.limits.Load().Wait
	for _, p := range s.All() {
		waits = p.expelWaiters(now, wait) || waits
	}
	return s.budget.expelWaiters(now, wait) || waits
}

// expelWaiters gives ErrFull to the sessions that have waited for longer than wait, and reports whether others still
// wait.
func (p *Pool) expelWaiters(now time.Time, wait time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters = expel(p.budget.expelStarved(p.waiters, now), now, wait)
	return len(p.waiters) > 0
}

// expel gives ErrFull to the waiters of queue that have waited for longer than wait (0: no limit), and returns the
// rest of the queue.
func expel(queue []*Waiter, now time.Time, wait time.Duration) []*Waiter {
	for wait > 0 && len(queue) > 0 && now.Sub(queue[0].since) > wait {
		queue[0].end(grant{err: ErrFull})
		queue = queue[1:]
	}
	return queue
}

// sweep closes idle connections that are dead, older than Limits.Lifetime, or idle for longer than Limits.Idle.
func (p *Pool) sweep(now time.Time) {
	limits := p.limits.Load()
	p.mu.Lock()
	var gone []*Conn
	keep := p.idle[:0]
	for _, c := range p.idle {
		old := limits.Lifetime > 0 && now.Sub(c.born) > limits.Lifetime
		unused := limits.Idle > 0 && now.Sub(c.since) > limits.Idle && p.open-len(gone) > limits.Min
		if old || unused || !c.quiet() {
			gone = append(gone, c)
			continue
		}
		keep = append(keep, c)
	}
	clear(p.idle[len(keep):])
	p.idle = keep
	p.mu.Unlock()
	for _, c := range gone {
		p.discard(c)
	}
}

func (s *Pools) close() {
	s.gates.abandon(errClosed)
	for _, p := range s.All() {
		p.mu.Lock()
		p.closed = true
		idle := p.idle
		p.idle = nil
		for _, w := range p.waiters {
			w.end(grant{err: errClosed})
		}
		p.waiters = nil
		p.mu.Unlock()
		for _, c := range idle {
			p.discard(c)
		}
	}
}

// budget bounds the connections of all pools together. A session that finds the budget used up closes an idle
// connection of another pool, and waits if there is none.
type budget struct {
	resting resting
	stirred chan struct{} // has an element when Pools.Run has work again: the first connection is open, or a session waits

	limit    atomic.Int64 // 0: none; changed under the lock
	over     atomic.Bool  // more connections are open than the limit allows, because it was lowered or a loan has ended; changed under the lock
	starving atomic.Int32 // length of queue, readable without the lock

	mu       sync.Mutex // guards the fields below
	used     int
	borrowed int       // how many of the used connections are borrowed, and do not count for the limit
	queue    []*Waiter // oldest first
}

// tryTake makes room for one connection, if that needs no wait.
func (b *budget) tryTake() bool {
	for {
		b.mu.Lock()
		if b.room() {
			b.used++
			if b.used == 1 {
				b.wakeRun()
			}
			b.mu.Unlock()
			return true
		}
		b.mu.Unlock()
		if !b.evict() {
			return false
		}
	}
}

// take makes room for one connection of p. Or it returns a connection of p that another session has released.
func (b *budget) take(p *Pool, w *Waiter) (*Conn, error) {
	for {
		if b.tryTake() {
			return nil, nil
		} else if w.Hasty {
			return nil, ErrFull
		}
		b.mu.Lock()
		if b.room() {
			b.mu.Unlock()
			continue
		}
		w.enlist(b)
		b.queue = append(b.queue, w)
		b.starving.Store(int32(len(b.queue)))
		b.mu.Unlock()
		b.evict()      // a connection may have become idle before its session could see that we wait
		g := w.await() // returnRoom has counted the connection for us
		p.waited.Add(int64(time.Since(w.since)))
		return g.c, g.err
	}
}

func (b *budget) wakeRun() {
	sleep.Wake(b.stirred)
}

// room reports whether one more connection may be opened. The caller holds mu.
func (b *budget) room() bool {
	limit := int(b.limit.Load())
	return limit <= 0 || b.used-b.borrowed < limit
}

// measure updates over. The caller holds mu.
func (b *budget) measure() {
	limit := int(b.limit.Load())
	b.over.Store(limit > 0 && b.used-b.borrowed > limit)
}

// nextFor takes the session that has waited longest off the queue, if it wants a connection of p: it can have the one
// that is being released.
func (b *budget) nextFor(p *Pool) *Waiter {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) == 0 || b.queue[0].pool != p {
		return nil
	}
	return b.next()
}

// next takes the oldest waiter off the queue. The caller holds mu.
func (b *budget) next() *Waiter {
	w := b.queue[0]
	b.queue = b.queue[1:]
	b.starving.Store(int32(len(b.queue)))
	return w
}

// expelWaiters gives ErrFull to the sessions that have waited for longer than wait, and reports whether others still
// wait.
func (b *budget) expelWaiters(now time.Time, wait time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = expel(b.expelStarved(b.queue, now), now, wait)
	b.starving.Store(int32(len(b.queue)))
	return len(b.queue) > 0
}

// returnRoom takes one connection off the budget, or hands its room to the session that has waited longest.
func (b *budget) returnRoom() {
	b.mu.Lock()
	if len(b.queue) == 0 || b.over.Load() {
		b.used--
		b.measure()
		b.mu.Unlock()
		return
	}
	w := b.next()
	b.mu.Unlock()
	w.end(grant{})
}

// starvedBefore reports whether a session has waited for room in the budget since before t.
func (b *budget) starvedBefore(t time.Time) bool {
	if b.starving.Load() == 0 {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue) > 0 && b.queue[0].since.Before(t)
}

// CancelWait ends the wait of w with ErrCanceled, if w waits or dials.
func (s *Pools) CancelWait(w *Waiter) {
	out := func(queue []*Waiter) []*Waiter {
		i := slices.Index(queue, w)
		if i < 0 {
			return queue
		}
		w.end(grant{err: ErrCanceled})
		return slices.Delete(slices.Clone(queue), i, i+1)
	}
	for _, g := range s.gates.all() {
		g.mu.Lock()
		g.queue = out(g.queue)
		g.mu.Unlock()
	}
	for _, p := range s.All() {
		p.mu.Lock()
		p.waiters = out(p.waiters)
		if cancel := p.dials[w]; cancel != nil {
			cancel(ErrCanceled)
		}
		p.mu.Unlock()
	}
	s.budget.mu.Lock()
	s.budget.queue = out(s.budget.queue)
	s.budget.starving.Store(int32(len(s.budget.queue)))
	s.budget.mu.Unlock()
}

// Open returns the number of open connections of all pools.
func (s *Pools) Open() int {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	return s.budget.used
}
