package gain

import (
	"context"
	"sync"
	"time"

	"shardproxy/internal/sleep"
)

// cache holds a value that others must be asked for. However many callers want it, one question is under way, and it goes on if they give up.
type cache[T any] struct {
	read   func(ctx context.Context, last T) T
	wanted chan struct{} // has an element if a caller waits

	mu    sync.Mutex // guards the fields below
	value T
	at    time.Time
	next  chan struct{} // closed when value is replaced
}

func newCache[T any](read func(ctx context.Context, last T) T) *cache[T] {
	return &cache[T]{read: read, wanted: make(chan struct{}, 1), next: make(chan struct{})}
}

// last returns the value as it is.
func (c *cache[T]) last() T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value
}

// refresh returns when the value is younger than age, or ctx ends.
func (c *cache[T]) refresh(ctx context.Context, age time.Duration) {
	c.mu.Lock()
	stale, next := time.Since(c.at) >= age, c.next
	if stale {
		sleep.Wake(c.wanted)
	}
	c.mu.Unlock()
	if stale {
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
}

// run reads the value whenever it is wanted, until ctx ends.
func (c *cache[T]) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wanted:
		}
		value := c.read(ctx, c.last())
		c.mu.Lock()
		c.value, c.at = value, time.Now()
		close(c.next)
		c.next = make(chan struct{})
		select {
		case <-c.wanted: // callers that came meanwhile get this value
		default:
		}
		c.mu.Unlock()
	}
}
