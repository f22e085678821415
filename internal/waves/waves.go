// Package waves does work on many shards, a few at a time, so that neither the proxy nor a server needs a connection for each.
package waves

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Width says how many shards work at the same time: in all, and on one server. 0 stands for 1.
type Width struct{ Shards, PerServer int }

// Each calls f for each item. After an error it cancels the calls that run, begins no further one, and returns that error.
func Each[T any](ctx context.Context, width Width, items []T, server func(T) string, f func(context.Context, T) error) error {
	g, running := errgroup.WithContext(ctx)
	var limiter Limiter
	for _, item := range interleave(items, server) {
		leave, err := limiter.Enter(running, width, server(item))
		if err != nil {
			break
		}
		g.Go(func() error {
			err := f(running, item)
			if err == nil { // a failed call keeps its slot, so that no new call begins before the group is cancelled
				leave()
			}
			return err
		})
	}
	err := g.Wait()
	if err == nil {
		return context.Cause(ctx)
	}
	return err
}

// interleave orders items so that the servers take turns.
func interleave[T any](items []T, server func(T) string) []T {
	var turns [][]T
	next := make(map[string]int)
	for _, item := range items {
		name := server(item)
		if next[name] == len(turns) {
			turns = append(turns, nil)
		}
		turns[next[name]] = append(turns[next[name]], item)
		next[name]++
	}
	return slices.Concat(turns...)
}

// Limiter bounds concurrent work by a Width, for callers that start independently. The zero value is ready.
type Limiter struct {
	mu      sync.Mutex // guards the fields below
	all     int
	on      map[string]int // by server
	changed chan struct{}  // is closed when work ends; nil: nobody waits
}

// Enter waits until there is room on a server. The caller must call leave when its work has ended.
func (l *Limiter) Enter(ctx context.Context, width Width, server string) (leave func(), err error) {
	for ctx.Err() == nil {
		changed := l.tryEnter(width, server)
		if changed == nil {
			return func() { l.leave(server) }, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil, context.Cause(ctx)
}

// tryEnter takes a slot and returns nil. If no slot is free, it returns a channel that is closed when any work ends.
func (l *Limiter) tryEnter(width Width, server string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all >= max(width.Shards, 1) || l.on[server] >= max(width.PerServer, 1) {
		if l.changed == nil {
			l.changed = make(chan struct{})
		}
		return l.changed
	}
	if l.on == nil {
		l.on = make(map[string]int)
	}
	l.all++
	l.on[server]++
	return nil
}

func (l *Limiter) leave(server string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all--
	if l.on[server]--; l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}
