package clients

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// presence is how other goroutines see what a session does, wake it, and end it.
type presence struct {
	mu    sync.Mutex      // guards the next two fields. Only the session changes conns, so it reads them without mu
	conns []*backend.Conn // the backends that the session holds
	wake  chan struct{}   // closed by a cancel; nil while the session waits for nothing that it should wake

	phase   atomic.Uint64           // what the session does: see become
	keeps   atomic.Uint32           // for which state (Kept) the session keeps backends, since the end of its last transaction
	victim  atomic.Uint64           // 1 + the round that was cancelled to end a deadlock, 0 for none
	defines atomic.Bool             // it runs DDL, so another session gives way in a deadlock
	overdue atomic.Uint64           // like victim, for a statement that has reached its time limit
	cancels atomic.Uint32           // see CancelCount
	ending  *wire.Error             // why rouse has ended the session; guarded by mu
	cut     atomic.Bool             // interrupt has been called; changed under mu
	seen    sight                   // what steadyFor saw last; guarded by Registry.mu
	killed  atomic.Pointer[killing] // set when an operator ends the session: see Registry.Kill
	mayRest atomic.Bool             // when it last became idle, it held no backend and was between two rounds: see connection
	Waiter  backend.Waiter          // the session's place in the line for a backend
}

// errRest says that the session has been roused only to give up its memory while its client is silent.
var errRest = errors.New("the session rests")

// rouse ends the session with the error why, or with errRest for nil, if it still waits for its client in the phase from. Any goroutine may call it.
func (c *Client) rouse(from uint64, why *wire.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase.CompareAndSwap(from, from|roused) {
		c.ending = why
		_ = c.In.Conn().SetReadDeadline(time.Unix(1, 0))
	}
}

// IsEnding reports whether the session's wait for its client was ended by rouse or interrupt.
func (c *Client) IsEnding() bool { return c.phase.Load()&roused != 0 || c.cut.Load() }

// lastLook is how long a roused session still reads from its client, for a message that was sent before the client
// could know of the end.
const lastLook = time.Millisecond

// wakeReason is called with the error that ended the wait for the client. If rouse did that, it gives the reason, or
// else the message that has arrived at the last moment.
func (c *Client) wakeReason(err error) (typ byte, body int, _ error) {
	if c.phase.Load()&roused == 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, 0, err
	}
	c.mu.Lock()
	why := c.ending
	c.mu.Unlock()
	if why == nil {
		return 0, 0, errRest
	}
	_ = c.In.Conn().SetReadDeadline(time.Now().Add(lastLook))
	if typ, body, err = c.In.Head(); errors.Is(err, os.ErrDeadlineExceeded) {
		err = why
	}
	return typ, body, err
}

// sight is the phase and round in which a session was seen, and since when.
type sight struct {
	phase, round uint64
	since        time.Time
}

// state returns what the session did when it was seen.
func (s *sight) state() activity { return activity(s.phase & stateBits) }

// steadyFor gives for how long the session has been in the same phase and round, as far as earlier calls can tell.
// The caller holds Registry.mu.
func (c *Client) steadyFor(now time.Time) time.Duration {
	phase, round := c.phase.Load(), c.round.Load()
	if phase|roused != c.seen.phase|roused || round != c.seen.round || c.seen.since.IsZero() {
		c.seen.since = now
	}
	c.seen.phase, c.seen.round = phase, round
	return now.Sub(c.seen.since)
}

// BeginWait gives a channel that a cancel closes. It is valid until EndWait.
func (c *Client) BeginWait() <-chan struct{} {
	defer c.Waiter.Task.AnnounceBlocking() // AnnounceBlocking may yield the processor, and a cancel meanwhile must find the channel
	return c.BeginParking()
}

// BeginParking is BeginWait for a session that parks its task, so that the loop needs no other runner.
func (c *Client) BeginParking() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wake = make(chan struct{})
	return c.wake
}

// EndWait ends what BeginWait has begun.
func (c *Client) EndWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wake = nil
}

// cancelWait closes the channel of BeginWait, if the session waits. The caller holds mu.
func (c *Client) cancelWait() {
	if c.wake != nil {
		close(c.wake)
		c.Waiter.Task.Wake()
		c.wake = nil
	}
}

// UntilCanceled gives a context that a cancel ends, with backend.ErrCanceled as the cause. The caller must call end.
func (c *Client) UntilCanceled(ctx context.Context) (canceled context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	wake := c.BeginWait()
	go func() {
		select {
		case <-wake:
			cancel(backend.ErrCanceled)
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		c.EndWait()
	}
}

// HungUp reports whether the client has closed its connection. Any goroutine may call it.
func (c *Client) HungUp() bool { return wire.HungUp(c.In.Conn()) }

// canceledFor reports whether the session was cancelled for reason, which is victim or overdue.
// A late cancel may have hit the next round instead, which counts too.
func (c *Client) canceledFor(reason *atomic.Uint64) bool {
	v := reason.Load()
	return v != 0 && c.round.Load()+1-v <= 1
}

// activity is what a session does at the moment.
type activity uint64

func (s activity) String() string {
	return [...]string{"idle", "active", "idle in transaction", "sending"}[s]
}

const (
	idle activity = iota
	active
	inTransaction // waits for the client within a transaction
	sending       // waits for the client to take what it was sent
)

// A phase has an activity in its lowest bits, then the bit roused, then a count of changes. So two equal phases mean that nothing has happened in between.
const (
	stateBits = 1<<2 - 1
	roused    = 1 << 2 // another goroutine has ended the session's wait for its client
)

// state is what the session does. Any goroutine may call it.
func (c *Client) state() activity { return activity(c.phase.Load() & stateBits) }

// become notes what the session does from now on. If rouse was called, but a message of the client came first, rouse
// has no effect.
func (c *Client) become(next activity) {
	for {
		old := c.phase.Load()
		following := (old | stateBits | roused) + 1 | uint64(next)
		switch {
		case old&roused != 0:
			c.mu.Lock()
			defer c.mu.Unlock()
			if !c.cut.Load() {
				_ = c.In.Conn().SetReadDeadline(time.Time{})
			}
			c.phase.Store(following)
			return
		case activity(old&stateBits) == next, c.phase.CompareAndSwap(old, following):
			return
		}
	}
}

// awaitEvery is how often Await checks its time limit, and so by how much it may exceed that limit.
const awaitEvery = 100 * time.Millisecond

// Await waits until come is closed, for at most the time in most. The time of a pause or a failover does not count,
// because the session that has the turn may be waiting for its end.
func (c *Client) Await(ctx context.Context, come <-chan struct{}, most time.Duration) error {
	canceled := c.BeginWait()
	defer c.EndWait()
	begun := time.Now()
	end := begun.Add(most)
	look := time.NewTicker(max(min(most, awaitEvery), time.Millisecond))
	defer look.Stop()
	for {
		select {
		case <-come:
			return nil
		case now := <-look.C:
			if pools := c.Cluster.Pools; pools.AnyPaused() || pools.AnyAway() && now.Sub(begun) < c.Cluster.Live().Pools.Failover {
				end = now.Add(most)
			} else if !now.Before(end) {
				return cluster.ErrNoTurn
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// killing is the end of a session by an operator.
type killing struct {
	gone chan struct{} // closed when the session is registered no longer
}

// over reports whether the session has ended.
func (k *killing) over() bool {
	select {
	case <-k.gone:
		return true
	default:
		return false
	}
}

// farewellTime is how long a client has to take the error that ends its session.
const farewellTime = time.Second

// AwaitMap waits until the proxy's map satisfies will, at most for the time most. If epoch is not 0, it asks the source of maps for
// that epoch again and again. held counts the wait in Stats.Held. It returns an error only if the client cancels.
func (c *Client) AwaitMap(ctx context.Context, most time.Duration, will func(*topology.Snapshot) bool, epoch topology.Epoch, held bool) error {
	canceled := c.BeginWait()
	defer c.EndWait()
	if held {
		c.Cluster.Stats.Held.Add(1)
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	remind := time.NewTicker(askForMapEvery)
	defer remind.Stop()
	for {
		published := c.Cluster.InForce.Published()
		if will(c.Cluster.Snapshot()) {
			return nil
		}
		select {
		case <-published:
		case <-remind.C:
			if epoch != 0 {
				c.Cluster.InForce.Heard(epoch)
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return nil
		}
	}
}

// These limit AwaitMap.
const (
	MapPatience    = 5 * time.Second        // longest wait for the map that a shard is fenced for
	askForMapEvery = 200 * time.Millisecond // how often the source of maps is asked again meanwhile
)
