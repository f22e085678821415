// Package progress tells the client of a command how far a pass over many shards is. The listener travels in the context, as in net/http/httptrace, because
// the same passes also run in the background, where nobody listens.
package progress

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	every = 2 * time.Second // the least time before a line, so that a quick pass prints nothing
	few   = 4               // a pass over at most this many shards reports nothing, because it asks them all at once
)

type listener struct{}

// With returns a context in which passes report their progress to tell. A pass calls tell from one goroutine at a time.
func With(ctx context.Context, tell func(line string)) context.Context {
	return context.WithValue(ctx, listener{}, tell)
}

// Count begins a pass over total items, with lines like "weighing shards: 48 of 1024". Call done once for each item, from any goroutine.
func Count(ctx context.Context, doing string, total int) (done func()) {
	tell, ok := ctx.Value(listener{}).(func(string))
	if !ok || total <= few {
		return func() {}
	}
	var mu sync.Mutex // guards n and last, and keeps the lines in order
	n, last := 0, time.Now()
	return func() {
		mu.Lock()
		defer mu.Unlock()
		if n++; time.Since(last) >= every && ctx.Err() == nil {
			tell(fmt.Sprintf("%s: %d of %d", doing, n, total))
			last = time.Now()
		}
	}
}
