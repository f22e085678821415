// Package sleep waits for a time, unless a context ends first, and wakes goroutines that wait for a signal.
package sleep

import (
	"context"
	"iter"
	"time"
)

// For waits for d. It returns ctx.Err() if ctx ends first.
func For(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Ticks yields the time once per period, until ctx ends. Like a time.Ticker, it drops ticks while the loop's body is slow.
func Ticks(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-tick.C:
				if !yield(now) {
					return
				}
			}
		}
	}
}

// Wake sends a signal on c, which has room for one. It does not wait: if the last signal has not been taken yet, that one is enough.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
