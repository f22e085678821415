package backend

import (
	"context"
	"sync"
)

// Warm opens one idle connection for each pool that has none, in parallel, and calls prepare for each.
// It waits neither at a gate nor for the budget, and reports no error: the Acquire that follows does both.
func Warm(ctx context.Context, pools []*Pool, prepare func(*Conn)) {
	var logins sync.WaitGroup
	defer logins.Wait()
	for _, p := range pools {
		if !p.reserveFirst() {
			continue
		}
		logins.Go(func() {
			if c, err := p.dial(ctx, new(Waiter)); err == nil {
				prepare(c)
				p.release(c, p.gate.Load())
			}
		})
	}
}

// Cold reports whether the pool has no connection.
func (p *Pool) Cold() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.open == 0
}

// reserveFirst makes room for the first connection of the pool, if that needs no wait.
func (p *Pool) reserveFirst() bool {
	p.mu.Lock()
	first := p.open == 0 && !p.closed && !p.gate.Load().closed.Load()
	if first {
		p.open++
	}
	p.mu.Unlock()
	if first && !p.budget.tryTake() {
		p.vacate()
		return false
	}
	return first
}
