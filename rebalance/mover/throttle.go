package mover

import (
	"context"
	"sync"
	"time"

	"shardproxy/internal/sleep"
)

// throttle limits the units per second of all goroutines that share it. Unused time gives a credit of at most a tenth of a second.
type throttle struct {
	perSecond func() int64 // returns the present limit; 0: there is none

	mu   sync.Mutex
	paid time.Time
}

func (t *throttle) wait(ctx context.Context, n int) error {
	perSecond := t.perSecond()
	if perSecond <= 0 || n == 0 {
		return ctx.Err()
	}
	each := max(1, 1000*time.Second/time.Duration(perSecond)) // the time for a thousand units
	const advance = 100 * time.Millisecond
	t.mu.Lock()
	now := time.Now()
	if t.paid.Before(now.Add(-advance)) {
		t.paid = now.Add(-advance)
	}
	t.paid = t.paid.Add(time.Duration(n) * each / 1000)
	until := t.paid.Sub(now)
	t.mu.Unlock()
	// If the limit changes, do not wait any longer for the old one.
	for end := now.Add(until); until > 0 && t.perSecond() == perSecond; until = time.Until(end) {
		if sleep.For(ctx, min(until, time.Second)) != nil {
			return context.Cause(ctx)
		}
	}
	return ctx.Err()
}
