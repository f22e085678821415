package mover

import (
	"context"
	"sync"

	"shardproxy/internal/sleep"
)

// queue passes changes from the receiver to the applier, in order. It holds at most limit bytes, and one more change of any size. So if the
// target is slow, the source has to wait, and the memory does not fill up.
type queue struct {
	limit int
	more  chan struct{} // has an element if changes were added
	room  chan struct{} // has an element if changes were taken

	mu     sync.Mutex
	items  []change
	bytes  int
	closed error // not nil: no more changes will come, for this reason
}

func newQueue(limit int) *queue {
	return &queue{limit: limit, more: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// push adds a change. It waits until there is room.
func (q *queue) push(ctx context.Context, c change) error {
	for {
		q.mu.Lock()
		if q.bytes < q.limit {
			q.items = append(q.items, c)
			q.bytes += c.size
			q.mu.Unlock()
			sleep.Wake(q.more)
			return nil
		}
		q.mu.Unlock()
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-q.room:
		}
	}
}

// close sets the reason why no more changes will come. The changes in the queue can still be taken.
func (q *queue) close(err error) {
	q.mu.Lock()
	q.closed = err
	q.mu.Unlock()
	sleep.Wake(q.more)
}

// take returns all changes in the queue. It waits until there is one. The queue uses buffer for the next changes.
func (q *queue) take(ctx context.Context, buffer []change) ([]change, error) {
	for {
		q.mu.Lock()
		items, err := q.items, q.closed
		if len(items) > 0 {
			q.items, q.bytes = buffer[:0], 0
		}
		q.mu.Unlock()
		switch {
		case len(items) > 0:
			sleep.Wake(q.room)
			return items, nil
		case err != nil:
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-q.more:
		}
	}
}

func (q *queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items) == 0
}
