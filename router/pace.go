package router

import "sync/atomic"

// Pace is how long a statement takes, by those that were run. The zero value: none was.
type Pace struct{ nanos atomic.Int64 }

const (
	// paceUp and paceDown are the parts of a difference by which the pace follows a longer and a shorter time: it stays with the quicker
	// ones, as the others may have waited for something.
	paceUp   = 16
	paceDown = 4
)

// Usual gives about how many nanoseconds the statement takes, 0 where it has not been run.
func (p *Pace) Usual() int64 { return p.nanos.Load() }

// Took notes that the statement took d nanoseconds. All times below light count as equal, so a fast, frequent statement causes no write.
func (p *Pace) Took(d, light int64) {
	was := p.Usual()
	switch {
	case was == 0:
	case was < light && d < light:
		return
	case d > was:
		d = was + (d-was)/paceUp
	default:
		d = was - (was-d)/paceDown
	}
	p.nanos.Store(max(d, 1)) // a concurrent update may be lost
}
