package backend

import (
	"context"
	"errors"
	"maps"
	"slices"

	"shardproxy/internal/sleep"
)

// ErrPaused says that the shard, or the proxy as a whole, is paused already.
var ErrPaused = errors.New("it is paused already")

// ErrNotPaused says that there is nothing to resume.
var ErrNotPaused = errors.New("it is not paused")

// ErrResumed ends a Pause that still waits for backends in use when another caller resumes the shard.
var ErrResumed = errors.New("it was resumed before the last connection was given back")

// Pause holds back new work for a shard, with "" for all shards. It returns when the shard has no open backend,
// neither in use nor idle. Sessions that wait for a backend go on waiting, without a limit. If ctx ends first, Pause
// undoes what it has done.
func (s *Pools) Pause(ctx context.Context, shard string) error {
	p, err := s.gates.close(shard)
	if err != nil {
		return err
	}
	s.sendBack(newWork(shard))
	s.CloseIdle(shard)
	for !s.gates.shut(shard, p) {
		select {
		case <-p.news:
		case <-p.ended:
			return ErrResumed
		case <-ctx.Done():
			_ = s.gates.open(shard, p) // an error says that another caller has just resumed
			return ctx.Err()
		}
	}
	return nil
}

// Hold begins a pause like Pause, but does not wait for running work. It does nothing where the shard is paused
// already.
func (s *Pools) Hold(shard string) {
	if _, err := s.gates.close(shard); err == nil {
		s.sendBack(newWork(shard))
		s.CloseIdle(shard)
	}
}

// Resume ends the pause of a shard, with "" the pause of all shards.
func (s *Pools) Resume(shard string) error { return s.gates.open(shard, nil) }

// Paused reports whether work for a shard is held back, by its own pause or by the pause of all shards. It takes no
// lock while nothing is paused.
func (s *Pools) Paused(shard string) bool {
	if !s.gates.some.Load() {
		return false
	}
	s.gates.mu.Lock()
	defer s.gates.mu.Unlock()
	return s.gates.pauses[""] != nil || s.gates.pauses[shard] != nil
}

// AnyPaused reports whether any pause is in force.
func (s *Pools) AnyPaused() bool { return s.gates.some.Load() }

// Abandon ends all pauses, and gives err to the sessions that they hold back.
func (s *Pools) Abandon(err error) { s.gates.abandon(err) }

// newWork returns a condition on waiters: whether a pause of the shard holds the waiter back.
func newWork(shard string) func(*Waiter) bool {
	return func(w *Waiter) bool { return !w.Inside && isOf(w.pool, shard) }
}

// sendBack makes the waiters for which meant returns true leave the queue for a backend and go back to the gate of its
// shard.
func (s *Pools) sendBack(meant func(*Waiter) bool) {
	out := func(queue []*Waiter) []*Waiter {
		return slices.DeleteFunc(slices.Clone(queue), func(w *Waiter) bool {
			if !meant(w) {
				return false
			}
			w.end(grant{err: errHeldBack})
			return true
		})
	}
	for _, p := range s.All() {
		p.mu.Lock()
		p.waiters = out(p.waiters)
		p.mu.Unlock()
	}
	s.budget.mu.Lock()
	s.budget.queue = out(s.budget.queue)
	s.budget.starving.Store(int32(len(s.budget.queue)))
	s.budget.mu.Unlock()
}

// pause is in force until ended is closed.
type pause struct {
	state gateState     // draining or shut; guarded by gates.mu
	news  chan struct{} // has an element when a gate has become empty
	ended chan struct{}
}

// targets returns the gates that the pause of a shard closes, and which of their states the pause sets. The caller
// holds mu.
func (s *gates) targets(shard string) (list []*gate, way int) {
	if shard != "" {
		return []*gate{s.ofLocked(shard)}, byItself
	}
	return slices.Collect(maps.Values(s.byShard)), withAll
}

// close begins a pause of a shard, with "" of all shards.
func (s *gates) close(shard string) (*pause, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pauses[shard] != nil {
		return nil, ErrPaused
	}
	list, way := s.targets(shard)
	p := &pause{state: gateDraining, news: make(chan struct{}, 1), ended: make(chan struct{})}
	if s.pauses == nil {
		s.pauses = make(map[string]*pause)
	}
	s.pauses[shard] = p
	s.some.Store(true)
	for _, g := range list {
		g.set(way, gateDraining)
	}
	return p, nil
}

// open ends the pause of a shard. If only is not nil, open ends just that pause, and leaves a newer one in force.
func (s *gates) open(shard string, only *pause) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pauses[shard]
	if p == nil || only != nil && p != only {
		return ErrNotPaused
	}
	delete(s.pauses, shard)
	s.some.Store(len(s.pauses) > 0)
	close(p.ended)
	list, way := s.targets(shard)
	for _, g := range list {
		g.set(way, gateOpen)
	}
	return nil
}

// shut closes the gates of a pause for good if no session is inside any more, and reports whether it did.
func (s *gates) shut(shard string, p *pause) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pauses[shard] != p {
		return false
	}
	list, way := s.targets(shard)
	// The loop looks at one gate after the other. Meanwhile a session that holds a backend of one shard may have gone
	// into another shard's gate and released the first backend. No gate showed it inside then, but passed has counted
	// it.
	before := s.passed.Load()
	for _, g := range list {
		g.mu.Lock()
		n := g.inside
		if n == 0 && way == byItself {
			g.states[way] = gateShut
		}
		g.mu.Unlock()
		if n > 0 {
			return false
		}
	}
	if way == withAll {
		if s.passed.Load() != before {
			return false // that session wakes the pause when it leaves
		}
		for _, g := range list {
			g.set(way, gateShut)
		}
	}
	p.state = gateShut
	return true
}

// wakePauses makes every pause check again whether its gates are empty.
func (s *gates) wakePauses() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.pauses {
		sleep.Wake(p.news)
	}
}

// abandon ends all pauses, and gives err to the sessions that they hold back. Sessions that wait only for a primary
// go on waiting.
func (s *gates) abandon(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for shard, p := range s.pauses {
		close(p.ended)
		delete(s.pauses, shard)
	}
	s.some.Store(false)
	for _, g := range s.byShard {
		g.mu.Lock()
		if g.states != [2]gateState{} {
			for _, w := range g.queue {
				w.end(grant{err: err})
			}
			g.queue, g.states = nil, [2]gateState{}
			g.measure()
		}
		g.mu.Unlock()
	}
}
