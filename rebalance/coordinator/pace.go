package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology/catalog"
)

const (
	// leaseTime is how long a lease lasts without renewal, and leaseTimeMax the same on the slowest machine. After a crash of the coordinator, the moves
	// stand still for that time.
	leaseTime    = 6 * time.Second
	leaseTimeMax = time.Minute
	leaseRenew   = 2 * time.Second
	// leaseMargin is how long before the end of its lease a coordinator stops, if it could not renew the lease.
	leaseMargin = time.Second
	// leaseDelays is the length of a lease, as a multiple of the longest recent delay. Delays vary widely on an overloaded machine.
	leaseDelays = 8
	// paceMemory is how long a delay counts as recent.
	paceMemory = 5 * time.Minute
)

// pace fits the length of the lease to the speed of this proxy and of the catalog. A lost lease begins each copy anew, so a lease that is too short for the
// machine would let no move end. The catalog stores the end of the lease, so proxies need not agree on its length.
type pace struct {
	mu      sync.Mutex    // guards the fields below
	delay   time.Duration // the longest recent delay of a request for the lease
	delayAt time.Time
	losses  int // how often the lease was lost in a row, each time within paceMemory of the time before
	lostAt  time.Time
}

func (p *pace) noteLoss() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lostAt) > paceMemory {
		p.losses = 0
	}
	p.losses, p.lostAt = p.losses+1, time.Now()
}

// stall returns a reason for Status.Stalled while the lease is lost again and again.
func (p *pace) stall() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.losses < 2 || time.Since(p.lostAt) > leaseTimeMax {
		return ""
	}
	return fmt.Sprintf("the coordinator has lost its lease %d times in a row: its machine or the catalog is too slow", p.losses)
}

// noteDelay notes how long a request for the lease took, from the moment when it was due.
func (p *pace) noteDelay(delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.delayAt) > paceMemory { // only halve the delay, because the machine may still be slow
		p.delay, p.delayAt = p.delay/2, time.Now()
	}
	if delay >= p.delay {
		p.delay, p.delayAt = min(delay, leaseTimeMax/leaseDelays), time.Now()
	}
}

// leaseTime returns the length of the lease to ask for.
func (p *pace) leaseTime() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(leaseTime, leaseDelays*p.delay)
}

// keepLease calls renew periodically. ends is the current expiry of the lease. If renew keeps failing, keepLease returns an error before the lease expires.
func (p *pace) keepLease(ctx context.Context, ends time.Time, renew func(ctx context.Context, lasts time.Duration) error) error {
	for {
		until := ends.Add(-leaseMargin)
		// After a slow or failed request, less of the lease is left. Then the next request comes sooner.
		pause := max(time.Until(ends)-p.leaseTime()+leaseRenew, lookAgain)
		due := time.Now().Add(max(0, min(pause, leaseRenew, time.Until(until))))
		if err := sleep.For(ctx, time.Until(due)); err != nil {
			return err
		}
		attempt, cancel := context.WithDeadline(ctx, until)
		asked, lasts := time.Now(), p.leaseTime()
		err := renew(attempt, lasts)
		cancel()
		p.noteDelay(time.Since(due))
		switch {
		case err == nil:
			ends = asked.Add(lasts)
		case errors.Is(err, catalog.ErrLeaseLost), !time.Now().Before(until):
			return fmt.Errorf("the lease could not be renewed: %w", err)
		}
	}
}
