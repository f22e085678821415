package backend

import "context"

// A transaction on many shards borrows its connections: while it uses them, they count neither for Limits.Total nor for Limits.Max, and it never waits for room. The
// caller bounds the number of such transactions. A borrowed connection stays open afterwards if the limits have room for it.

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
