package backend

import "sync"

// resting lists the pools that may have an idle connection. So an idle connection to close is found without a search
// through all pools, of which there may be 100,000.
//
// The list works by the clock (second chance) algorithm: a pool enters at the end when it gets an idle connection and is not listed.
// The pool at the front loses its oldest idle connection, unless a session has used the pool since it was last at the front.
// So the connections of busy nodes stay. Only a pool that enters and a search for a connection to close take the lock, not each transaction.
type resting struct {
	mu    sync.Mutex // taken before that of a pool
	pools []*Pool    // each at most once
}

// enter adds p to the end of the list. The caller has set p.listed, so that p is added only once.
func (r *resting) enter(p *Pool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pools = append(r.pools, p)
}

// takeIdle takes an idle connection out of a pool that has not been used for long. It returns nil if no pool has an
// idle connection.
func (r *resting) takeIdle() *Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	for tries := 2 * len(r.pools); tries > 0 && len(r.pools) > 0; tries-- { // a pool may be spared once
		p := r.pools[0]
		r.pools[0] = nil
		r.pools = r.pools[1:]
		c, stays := p.surrender()
		if stays {
			r.pools = append(r.pools, p)
		}
		if c != nil {
			return c
		}
	}
	return nil
}

// surrender takes the connection that has been idle longest out of the pool, unless the pool was used. It reports
// whether the pool stays listed.
func (p *Pool) surrender() (c *Conn, stays bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) > 0 && !p.used {
		c = p.idle[0]
		p.idle = append(p.idle[:0], p.idle[1:]...)
	}
	p.used = false
	p.listed = len(p.idle) > 0
	return c, p.listed
}

// evict closes an idle connection of some pool, and reports whether there was one.
func (b *budget) evict() bool {
	c := b.resting.takeIdle()
	if c == nil {
		return false
	}
	c.pool.discard(c)
	return true
}
