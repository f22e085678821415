package cluster

import (
	"errors"
	"slices"
	"sync"
	"time"
)

// Turns limits how many sessions run at the same time for each key, such as a user. The others wait in a line, and the
// first in the line goes first.
type Turns[K comparable] struct {
	mu    sync.Mutex // guards lines
	lines map[K]line // keys for which no session runs have no entry
}

type line struct {
	running int
	waiting []chan struct{} // each is closed when its turn has come
}

// TurnLimit says how many sessions may run at the same time (most), how many may wait, and how long.
type TurnLimit struct {
	Most    int // 0: any number
	Waiting int
	Wait    time.Duration
}

// Errors of a session that gets no turn.
var (
	ErrLineFull = errors.New("too many wait already")
	ErrNoTurn   = errors.New("no turn in time")
)

// Join begins a turn and returns nil, if the limit allows. Otherwise it queues the caller, and returns a channel that is closed when the turn begins.
func (q *Turns[K]) Join(k K, limit TurnLimit) (place chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[k]
	switch {
	case limit.Most == 0 || l.running < limit.Most:
		l.running++
	case len(l.waiting) >= limit.Waiting:
		return nil, ErrLineFull
	default:
		place = make(chan struct{})
		l.waiting = append(l.waiting, place)
	}
	q.keep(k, l)
	return place, nil
}

// Leave gives up a place in the line. It is false if the turn has begun.
func (q *Turns[K]) Leave(k K, place chan struct{}) bool {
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

// End ends a turn. most is the limit as it is now.
func (q *Turns[K]) End(k K, most int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[k]
	l.running--
	q.grant(k, l, most)
}

// regrant begins the turns that new limits allow. most gives the limit for a key.
func (q *Turns[K]) regrant(most func(K) int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for k, l := range q.lines {
		q.grant(k, l, most(k))
	}
}

// grant begins the turns of the first sessions in a line, as far as the limit allows. mu is held.
func (q *Turns[K]) grant(k K, l line, most int) {
	for len(l.waiting) > 0 && (most == 0 || l.running < most) {
		close(l.waiting[0])
		l.waiting[0] = nil
		l.waiting = l.waiting[1:]
		l.running++
	}
	q.keep(k, l)
}

// keep stores a line, or deletes it if it is empty. mu is held.
func (q *Turns[K]) keep(k K, l line) {
	if l.running == 0 && len(l.waiting) == 0 {
		delete(q.lines, k)
		return
	}
	if q.lines == nil {
		q.lines = make(map[K]line)
	}
	q.lines[k] = l
}

// Count gives the number of running sessions for each key, and the number of all that wait.
func (q *Turns[K]) Count() (running map[K]int, waiting int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	running = make(map[K]int, len(q.lines))
	for k, l := range q.lines {
		running[k] = l.running
		waiting += len(l.waiting)
	}
	return running, waiting
}
