package clients

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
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

// HungUp reports whether the client has closed its connection. Any goroutine may call it.
func (c *Client) HungUp() bool { return wire.HungUp(c.In.Conn()) }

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
