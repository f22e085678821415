package router

import "sync/atomic"

// Odds counts the misses of a guess, such as a Try, since its last hit. All sessions share it.
type Odds struct{ misses atomic.Uint32 }

// patience is the number of misses in a row after which only one execution in so many tries. A miss costs one statement, and a hit saves more.
const patience = 16

// Draw reports whether this execution should try.
func (o *Odds) Draw() bool { return o.misses.Load() < patience || o.misses.Add(1)%patience == 0 }

// Note notes the outcome of a try.
func (o *Odds) Note(hit bool) {
	switch misses := o.misses.Load(); {
	case hit && misses > 0:
		o.misses.Store(0)
	case !hit && misses < patience:
		o.misses.Add(1)
	}
}
