package cluster

import "sync/atomic"

// Calm remembers how many crossings a shard had counted when none was being committed: see proxy/session/cut.go.
type Calm struct {
	count atomic.Int64
	again atomic.Int32 // how many looks in a row have found that count again
}

// trustedAfter is how often a count must have been found again. A cut by a wrong count costs as much as several looks.
const trustedAfter = 3

// Note remembers a count. 0 says that it has changed.
func (c *Calm) Note(count int64) {
	if c.count.Swap(count) != count {
		c.again.Store(0)
	} else if c.again.Load() < trustedAfter {
		c.again.Add(1)
	}
}

// Trusted returns the count if the shard is likely to have it still, else 0.
func (c *Calm) Trusted() int64 {
	if c.again.Load() < trustedAfter {
		return 0
	}
	return c.count.Load()
}

// CutOutcome is what Stats.Cuts counts.
type CutOutcome int

// The outcomes of attempts at a cut.
const (
	CutQuiet    CutOutcome = iota // an attempt by the counts that the proxy remembers
	CutHeld                       // an attempt that has held crossings back
	CutRepeated                   // an attempt has failed
	CutMissed                     // a transaction got 40001, as its snapshots did not agree
	CutOutcomes
)

func (o CutOutcome) String() string { return [...]string{"quiet", "held", "repeated", "missed"}[o] }
