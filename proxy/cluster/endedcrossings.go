package cluster

import "sync/atomic"

// EndedCrossings caches a shard's count of crossings from a moment at which no crossing was committing there. A reader takes a cut by it:
// see docs/decisions/0061-reads-take-a-cut.md.
type EndedCrossings struct {
	count atomic.Int64
	again atomic.Int32 // how many queries in a row have returned the same count again
}

// trustedAfter is how often the count must repeat before Trusted returns it. A cut with a stale count costs as much as several queries for the count.
const trustedAfter = 3

// Note records a count that the shard has returned. 0 says that the count has changed, and is not known.
func (c *EndedCrossings) Note(count int64) {
	if c.count.Swap(count) != count {
		c.again.Store(0)
	} else if c.again.Load() < trustedAfter {
		c.again.Add(1)
	}
}

// Trusted returns the count if the shard is likely to have it still, else 0.
func (c *EndedCrossings) Trusted() int64 {
	if c.again.Load() < trustedAfter {
		return 0
	}
	return c.count.Load()
}

// CutOutcome is what Stats.Cuts counts.
type CutOutcome int

// The outcomes of attempts at a cut.
const (
	CutQuiet    CutOutcome = iota // an attempt with the cached counts
	CutHeld                       // an attempt that has closed the commit gates
	CutRepeated                   // an attempt has failed
	CutMissed                     // a transaction got 40001, as its snapshots did not agree
	CutOutcomes
)

func (o CutOutcome) String() string { return [...]string{"quiet", "held", "repeated", "missed"}[o] }
