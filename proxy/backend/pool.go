package backend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/loop"
)

// Key identifies a pool.
type Key struct {
	Address  string // host:port, or the path of a Unix socket
	Database string
	User     string
	Shared   bool // the connections run statements that sessions share, and no session gets them
}

func (k Key) String() string { return k.User + "@" + k.Address + "/" + k.Database }

// Dialer makes connections. It is an interface because tests have servers of their own.
type Dialer interface {
	Dial(ctx context.Context, key Key) (*wire.ServerConn, error)
	Cancel(ctx context.Context, key Key, cancel wire.CancelKey) error
}

// Limits hold for every pool. A duration of zero switches its limit off.
type Limits struct {
	Min, Max   int           // connections of one pool
	Total      int           // connections of all pools together
	Wait       time.Duration // how long a session waits for a connection to become free
	Waiting    int           // sessions that may wait for a connection of one pool; 0: any number
	Idle       time.Duration // a connection that has been idle for longer is closed, down to Min
	Lifetime   time.Duration // a connection older than this is closed when it is released
	CheckAfter time.Duration // a connection that has been idle for longer is checked before it is used again
	Statements int           // prepared statements that one connection may hold

	Failover time.Duration // how long a session waits for a shard to have a primary again; 0: it does not wait
	Awaiting int           // sessions that may wait for a primary, half of them for one shard
}

// ErrCanceled says that the wait for a connection was cancelled.
var ErrCanceled = errors.New("the wait for a backend connection was cancelled")

// ErrFull says that no connection became free in time.
var ErrFull = errors.New("no backend connection became free in time")

// ErrCrowded says that as many sessions as Limits.Waiting allows wait for a connection of the pool already.
var ErrCrowded = errors.New("too many sessions wait for a backend connection already")

// Pool holds the connections of one node, user and database.
type Pool struct {
	key    Key
	dialer Dialer
	limits *atomic.Pointer[Limits]
	budget *budget
	gate   atomic.Pointer[gate] // of the shard that the node belongs to
	turns  chan struct{}        // has one element per connection that is being made to the node; shared by the node's pools
	watch  *Watch               // see Pools.watch
	schema *atomic.Int64        // see Pools.schema
	loop   *loop.Loop           // see Pools.Loop
	blocks *loop.Loop           // see Pools.Blocks

	mu      sync.Mutex // guards the fields below
	idle    []*Conn    // newest last
	open    int        // connections that are idle, in use or being dialled, except for borrowed ones
	conns   map[*Conn]struct{}
	waiters []*Waiter // oldest first
	dials   map[*Waiter]context.CancelCauseFunc
	closed  bool
	listed  bool // the pool is in the list budget.resting
	used    bool // a session has taken an idle connection since the pool was last at the front of resting

	waited     atomic.Int64 // nanoseconds that sessions have waited
	generation atomic.Int64 // connections of an earlier generation are closed when they are released

	lease    atomic.Pointer[Lease]
	renewing atomic.Bool // a session is asking for a new lease
}

// Waiter is one session's place in the queues for a connection. It is reused; the zero value is ready.
type Waiter struct {
	Task   *loop.Task  // the session, which also reads the connections that it gets; nil: an ordinary goroutine
	Inside bool        // the session holds another backend: its transaction must be able to end while new work is held back
	HungUp func() bool // reports whether the session's client has gone; may be nil
	Brief  bool        // the session holds locks or connections that others need, so the constant briefly limits its wait for a primary
	Wary   bool        // the session has just lost a connection: an idle connection is checked before the session gets it

	Borrows   bool // the session gets its connections beyond the limits: see Conn.SetBorrowed
	Hasty     bool // it gets ErrFull where it would have to wait
	MayBorrow bool // a long wait for the budget ends with ErrStarved

	held bool // a gate has held the session back: afterwards all such sessions come at once, and Limits.Waiting does not apply to them

	ready  chan grant // has a buffer of one, so that granting never blocks
	since  time.Time
	awaits time.Time // when it began to wait for a primary; zero: it has not waited for one
	looked time.Time // when it was last checked whether the client has gone
	pool   *Pool     // the pool that it wants a connection of
}

// Waited reports whether the session has begun to wait for a connection after the time since.
func (w *Waiter) Waited(since time.Time) bool { return w.since.After(since) }

// Anew begins another wait: the time that the session has waited for a primary so far does not count.
func (w *Waiter) Anew() { w.awaits = time.Time{} }

// grant ends a wait. It has a connection, or an error, or neither: then there is room to dial, and the session tries
// again.
type grant struct {
	c   *Conn
	err error
}

// end ends the wait of w. It never blocks.
func (w *Waiter) end(g grant) {
	task := w.Task // read first: after the send, the session may reuse w
	w.ready <- g
	task.Wake()
}

// await waits for end.
func (w *Waiter) await() grant {
	for w.Task != nil && len(w.ready) == 0 {
		w.Task.Park()
	}
	return <-w.ready
}

// Key returns the key of the pool.
func (p *Pool) Key() Key { return p.key }

// Shard returns the name of the shard that the pool's node belongs to.
func (p *Pool) Shard() string { return p.gate.Load().shard }

// Acquire gives a connection to the session that owns w. It dials where the pool has room, and otherwise waits until
// Limits.Wait is over, which gives ErrFull. Before that it waits at the gate of the shard: while an operator has
// paused the shard, without a limit; while the primary is away, until there is one again, which gives ErrBack.
func (p *Pool) Acquire(ctx context.Context, w *Waiter) (*Conn, error) {
	p.blocks.Relieve()
	w.held = !w.awaits.IsZero()
	for {
		g := p.gate.Load()
		if err := g.enter(p, w); err != nil {
			return nil, err
		}
		c, err := p.acquire(ctx, w)
		if err == nil {
			if c.gate, c.Completed = g, &g.completed; p.key.Shared {
				c.Completed = &g.shared
			}
			c.SetBorrowed(w.Borrows)
			c.Lend(w.Task)
			return c, nil
		}
		g.leave()
		if err != errHeldBack {
			return nil, err
		}
	}
}

// enter lets a session in that wants a connection of pool p, or makes it wait until it may go in.
func (g *gate) enter(p *Pool, w *Waiter) error {
	w.pool = p
	g.mu.Lock()
	if !g.closed.Load() {
		g.inside++
		g.entered++
		g.mu.Unlock()
		return nil
	}
	if w.Hasty {
		g.mu.Unlock()
		return ErrFull
	}
	w.enlist(p.budget)
	if !g.holds(w, w.since) {
		g.countIn()
		g.mu.Unlock()
		return nil
	}
	if g.awaitedLocked(p) && g.states == [2]gateState{} { // the limits of a wait for a primary do not apply during a pause
		if err := g.beginAwaiting(w); err != nil {
			g.mu.Unlock()
			return err
		}
		g.gates.awaiting.Add(1)
		defer g.gates.awaiting.Add(-1)
	}
	w.held = true
	g.queue = append(g.queue, w)
	g.mu.Unlock()
	granted := w.await() // admit has counted the session in already
	p.waited.Add(int64(time.Since(w.since)))
	return granted.err
}

func (p *Pool) acquire(ctx context.Context, w *Waiter) (*Conn, error) {
	for {
		p.mu.Lock()
		if n := len(p.idle); n > 0 {
			c := p.idle[n-1]
			p.idle[n-1] = nil
			p.idle = p.idle[:n-1]
			p.used = true
			p.mu.Unlock()
			if p.usable(c, w) {
				return c, nil
			}
			p.discard(c)
			continue
		}
		if p.closed {
			p.mu.Unlock()
			return nil, errClosed
		}
		if w.Borrows {
			p.open++
			p.mu.Unlock()
			return p.dialBorrowed(ctx, w)
		}
		if p.open < p.limits.Load().Max {
			p.open++
			p.mu.Unlock()
			c, err := p.budget.take(p, w)
			if c != nil || err != nil {
				p.vacate()
				return c, err
			}
			return p.dial(ctx, w)
		}
		if w.Hasty {
			p.mu.Unlock()
			return nil, ErrFull
		}
		if most := p.limits.Load().Waiting; most > 0 && len(p.waiters) >= most && !w.Inside && !w.held {
			p.mu.Unlock()
			return nil, ErrCrowded
		}
		w.enlist(p.budget)
		p.waiters = append(p.waiters, w)
		p.mu.Unlock()
		g := w.await()
		p.waited.Add(int64(time.Since(w.since)))
		if g.c != nil || g.err != nil {
			return g.c, g.err
		}
	}
}

var errClosed = errors.New("the pool is closed")

func (p *Pool) usable(c *Conn, w *Waiter) bool {
	after := p.limits.Load().CheckAfter
	if !w.Wary && (after <= 0 || time.Since(c.since) < after) {
		return true
	}
	return c.quiet()
}

func (p *Pool) dial(ctx context.Context, w *Waiter) (*Conn, error) {
	w.Task.AnnounceBlocking()
	generation := p.generation.Load()
	ctx, done, err := p.awaitDialTurn(ctx, w)
	var sc *wire.ServerConn
	if err == nil {
		sc, err = p.dialer.Dial(ctx, p.key)
		p.watch.login(p.key, p.Shard(), err)
		if err == nil {
			if err = p.watch.prove(ctx, sc, p.key, p.Shard()); err == nil && p.loop != nil {
				err = wire.JoinLoop(sc.Conn, p.loop)
			}
			if err != nil {
				_ = sc.Conn.Close()
			}
		}
		if cause := context.Cause(ctx); err != nil && cause != nil {
			err = cause
		}
		done()
	}
	if err != nil {
		p.budget.returnRoom()
		p.vacate()
		if err == errHeldBack || err == ErrCanceled || err == ErrBack {
			return nil, err
		}
		return nil, fmt.Errorf("connect to %v: %w", p.key, err)
	}
	c := &Conn{
		Stream: wire.NewStream(sc.Conn), Key: sc.Key, Params: sc.Params, Status: 'I',
		Settings: NoSettings, pool: p, born: time.Now(), schema: p.schema.Load(), generation: generation, Standby: sc.Params["in_hot_standby"] == "on",
	}
	p.mu.Lock()
	if p.conns == nil {
		p.conns = make(map[*Conn]struct{})
	}
	p.conns[c] = struct{}{}
	late := c.outdated()
	p.mu.Unlock()
	if late { // meanwhile CutOff has closed all connections to the node
		p.discard(c)
		return nil, ErrBack
	}
	return c, nil
}

// Release gives c back to the pool. The caller must not use c afterwards.
func (p *Pool) Release(c *Conn) {
	g := c.gate
	c.Lend(nil)
	p.release(c, g)
	g.leave()
}

// Pool returns the pool that the connection belongs to, nil for a connection of no pool.
func (c *Conn) Pool() *Pool { return c.pool }

// outdated reports whether the connection is of an earlier generation than its pool.
func (c *Conn) outdated() bool { return c.generation != c.pool.generation.Load() }

// wearsOut is the number of schema changes after which a connection is closed. Each connection adds up to 31, so that not all close at once.
// PostgreSQL caches the function of every trigger that a connection has run, even of dropped tables, and scans that cache at each schema change.
// After 1,000 changes, a change takes three times as long.
const wearsOut = 100

func (c *Conn) worn() bool {
	return c.pool.schema.Load()-c.schema > wearsOut+int64(c.Key.PID%32)
}

// SchemaChanged notes a change of the schema that may have made triggers.
func (s *Pools) SchemaChanged() { s.schema.Add(1) }

func (p *Pool) release(c *Conn, g *gate) {
	c.cancelMu.Lock()   // a cancel request that is under way must not hit the statement of the next session
	c.cancelMu.Unlock() //nolint:staticcheck // taking the lock is the wait
	limits, borrowed := p.limits.Load(), c.borrowed
	c.SetBorrowed(false)
	if c.Broken || c.Err() != nil || c.Status != 'I' || c.Buffered() > 0 || c.Unsent() > 0 || c.outdated() || c.worn() ||
		borrowed && p.budget.over.Load() || (limits.Lifetime > 0 && time.Since(c.born) > limits.Lifetime) {
		p.discard(c)
		return
	}
	c.Rest()
	p.mu.Lock()
	if p.closed || p.open > limits.Max {
		p.mu.Unlock()
		p.discard(c)
		return
	}
	if len(p.waiters) > 0 && !p.budget.starvedBefore(p.waiters[0].since) {
		w := p.waiters[0]
		p.waiters = p.waiters[1:]
		p.mu.Unlock()
		w.end(grant{c: c})
		return
	}
	if p.budget.starving.Load() > 0 {
		p.mu.Unlock()
		if w := p.budget.nextFor(p); w != nil {
			w.end(grant{c: c})
			return
		}
		p.discard(c)
		return
	}
	if p.budget.over.Load() || g.paused() || c.outdated() {
		p.mu.Unlock()
		p.discard(c)
		return
	}
	if limits.CheckAfter > 0 || limits.Idle > 0 {
		c.since = time.Now()
	}
	p.keepIdle(c)
}

// keepIdle keeps c for the next session. The caller holds mu, which keepIdle unlocks.
func (p *Pool) keepIdle(c *Conn) {
	p.idle = append(p.idle, c)
	enters := !p.listed // even without a limit on all connections: SetLimits may bring one later
	p.listed = true
	p.mu.Unlock()
	if enters {
		p.budget.resting.enter(p)
	}
	if p.budget.starving.Load() > 0 { // a session has begun to wait for room, perhaps before it could see c idle
		p.budget.evict()
	}
}

// leave counts a session out. The last one to leave a closed gate wakes the pauses that wait for that.
func (g *gate) leave() {
	g.mu.Lock()
	g.inside--
	last := g.inside == 0 && g.closed.Load()
	g.mu.Unlock()
	if last {
		g.gates.wakePauses()
	}
}

// paused reports whether an operator has paused the shard, or all shards.
func (g *gate) paused() bool {
	if !g.closed.Load() {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.states != [2]gateState{}
}

// AnyAway reports whether at least one shard has no primary that answers.
func (s *Pools) AnyAway() bool { return s.gates.missing.Load() > 0 }

// discard closes c, which must not be in idle, and frees its room in the pool and the budget.
func (p *Pool) discard(c *Conn) {
	c.close()
	p.mu.Lock()
	delete(p.conns, c)
	p.mu.Unlock()
	p.budget.returnRoom()
	p.vacate()
}

// vacate takes one connection off open, and lets the oldest waiter try to dial.
func (p *Pool) vacate() {
	p.mu.Lock()
	p.open--
	var w *Waiter
	if len(p.waiters) > 0 && p.open < p.limits.Load().Max {
		w = p.waiters[0]
		p.waiters = p.waiters[1:]
	}
	p.mu.Unlock()
	if w != nil {
		w.end(grant{})
	}
}

// enlist prepares w for a wait. The wait needs no timer, because Pools.Run ends waits that take too long. The caller
// holds the lock of a queue and adds w to it.
func (w *Waiter) enlist(b *budget) {
	if w.ready == nil {
		w.ready = make(chan grant, 1)
	}
	w.since = time.Now()
	b.wakeRun()
}

// Lease is the last answer of a pool's node about its fence. It is immutable.
type Lease struct {
	At    time.Time      // before the node was asked
	Epoch topology.Epoch // least epoch whose map says correctly what the node's shard owns; 0 without a fence
}

// Lease returns the node's last answer, nil before it was asked.
func (p *Pool) Lease() *Lease { return p.lease.Load() }

// SetLease keeps an answer of the node. nil forgets it, so that the next session asks.
func (p *Pool) SetLease(l *Lease) { p.lease.Store(l) }

// Renew reports whether the caller is to ask the node again. Only one session does so at a time, and calls Renewed
// afterwards.
func (p *Pool) Renew() bool { return p.renewing.CompareAndSwap(false, true) }

// Renewed lets another session renew the lease.
func (p *Pool) Renewed() { p.renewing.Store(false) }
