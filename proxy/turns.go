package proxy

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"shardproxy/backend"
)

// turns limits how many sessions run at the same time for each key, such as a user. The others wait in a line, and the
// first in the line goes first.
type turns[K comparable] struct {
	mu    sync.Mutex // guards lines
	lines map[K]line // keys for which no session runs have no entry
}

type line struct {
	running int
	waiting []chan struct{} // each is closed when its turn has come
}

// turnLimit says how many sessions may run at the same time (most), how many may wait, and how long.
type turnLimit struct {
	most    int // 0: any number
	waiting int
	wait    time.Duration
}

// Errors of a session that gets no turn.
var (
	errLineFull = errors.New("too many wait already")
	errNoTurn   = errors.New("no turn in time")
)

// takeTurn waits for the session's turn.
func takeTurn[K comparable](ctx context.Context, s *presence, q *turns[K], k K, limit turnLimit) error {
	if s.cluster.pools.AnyPaused() {
		limit.waiting = math.MaxInt // the running sessions may be held back by the pause, so the line may grow
	}
	place, err := q.join(k, limit)
	if err != nil || place == nil {
		return err
	}
	if err = s.await(ctx, place, limit.wait); err != nil && !q.leave(k, place) {
		return nil // the turn came at the same moment as the error
	}
	return err
}

// join begins a turn, and then returns nil, or else takes a place in the line. The place is closed when the turn
// begins.
func (q *turns[K]) join(k K, limit turnLimit) (place chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[k]
	switch {
	case limit.most == 0 || l.running < limit.most:
		l.running++
	case len(l.waiting) >= limit.waiting:
		return nil, errLineFull
	default:
		place = make(chan struct{})
		l.waiting = append(l.waiting, place)
	}
	q.keep(k, l)
	return place, nil
}

// leave gives up a place in the line. It is false if the turn has begun.
func (q *turns[K]) leave(k K, place chan struct{}) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[k]
	i := slices.Index(l.waiting, place)
	if i < 0 {
		return false
	}
	l.waiting = slices.Delete(l.waiting, i, i+1)
	q.keep(k, l)
	return true
}

// end ends a turn. most is the limit as it is now.
func (q *turns[K]) end(k K, most int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[k]
	l.running--
	q.grant(k, l, most)
}

// regrant begins the turns that new limits allow. most gives the limit for a key.
func (q *turns[K]) regrant(most func(K) int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for k, l := range q.lines {
		q.grant(k, l, most(k))
	}
}

// grant begins the turns of the first sessions in a line, as far as the limit allows. mu is held.
func (q *turns[K]) grant(k K, l line, most int) {
	for len(l.waiting) > 0 && (most == 0 || l.running < most) {
		close(l.waiting[0])
		l.waiting[0] = nil
		l.waiting = l.waiting[1:]
		l.running++
	}
	q.keep(k, l)
}

// keep stores a line, or deletes it if it is empty. mu is held.
func (q *turns[K]) keep(k K, l line) {
	if l.running == 0 && len(l.waiting) == 0 {
		delete(q.lines, k)
		return
	}
	if q.lines == nil {
		q.lines = make(map[K]line)
	}
	q.lines[k] = l
}

// count gives the number of running sessions for each key, and the number of all that wait.
func (q *turns[K]) count() (running map[K]int, waiting int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	running = make(map[K]int, len(q.lines))
	for k, l := range q.lines {
		running[k] = l.running
		waiting += len(l.waiting)
	}
	return running, waiting
}

// awaitEvery is how often await looks at the time: it may give up so much too late.
const awaitEvery = 100 * time.Millisecond

// await waits until come is closed, for at most the time in most. The time of a pause or a failover does not count,
// because the session that has the turn may be waiting for its end.
func (s *presence) await(ctx context.Context, come <-chan struct{}, most time.Duration) error {
	canceled := s.beginWait()
	defer s.endWait()
	begun := time.Now()
	end := begun.Add(most)
	look := time.NewTicker(max(min(most, awaitEvery), time.Millisecond))
	defer look.Stop()
	for {
		select {
		case <-come:
			return nil
		case now := <-look.C:
			if pools := s.cluster.pools; pools.AnyPaused() || pools.AnyAway() && now.Sub(begun) < s.cluster.Live().Pools.Failover {
				end = now.Add(most)
			} else if !now.Before(end) {
				return errNoTurn
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
