package backend

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A transaction on many shards borrows its connections: while it uses them, they count neither for Limits.Total nor for Limits.Max,
// and it never waits for room. The caller bounds the number of such transactions.
// A borrowed connection stays open afterwards if the limits have room for it.

// ErrStarved tells a session to borrow. All connections may be held by sessions that each wait for a further one.
var ErrStarved = errors.New("the session holds a backend connection, and gets no further one")

// starvedAfter is far longer than most transactions take.
const starvedAfter = 300 * time.Millisecond

// expelStarved gives ErrStarved to the waiters of queue that should borrow, and returns the rest of the queue.
func (b *budget) expelStarved(queue []*Waiter, now time.Time) []*Waiter {
	if b.starving.Load() == 0 {
		return queue
	}
	return slices.DeleteFunc(queue, func(w *Waiter) bool {
		starved := w.MayBorrow && now.Sub(w.since) > starvedAfter
		if starved {
			w.end(grant{err: ErrStarved})
		}
		return starved
	})
}

// SetBorrowed changes whether a connection in use is borrowed. Release ends the loan, too.
func (c *Conn) SetBorrowed(borrowed bool) {
	if c.borrowed == borrowed {
		return
	}
	p := c.pool
	if c.borrowed = borrowed; borrowed {
		p.budget.add(0, 1)
		p.vacate()
		return
	}
	p.budget.add(0, -1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open++
}

// dialBorrowed is dial without a wait for the budget. The caller has counted the connection in open.
func (p *Pool) dialBorrowed(ctx context.Context, w *Waiter) (*Conn, error) {
	p.budget.add(1, 1)
	p.budget.wakeRun()
	c, err := p.dial(ctx, w)
	if err != nil {
		p.budget.add(0, -1)
		return nil, err
	}
	c.borrowed = true
	p.vacate()
	return c, nil
}

// add changes the counts, and gives the room that is left to sessions that wait.
func (b *budget) add(used, borrowed int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used, b.borrowed = b.used+used, b.borrowed+borrowed
	b.grantRoom()
}
