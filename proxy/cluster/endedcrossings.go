package cluster

import "sync"

// EndedCrossings is how many crossings are known to have ended on a shard. If the shard has counted no more than these, none is committing there.
// A reader takes a cut by it: see docs/decisions/0061-reads-take-a-cut.md.
type EndedCrossings struct {
	mu         sync.Mutex // guards the fields below
	count      int64      // 0: not known
	version    uint64     // rises when the shard gives another count
	streak     int        // how often in a row the shard has had the expected count
	committing int        // crossings of this proxy
}

// trustedAfter is the streak from which Trusted returns the count. A cut with a stale count costs as much as several queries for the count.
const trustedAfter = 3

// Note records a count that the shard has had while no crossing was committing. 0 says that the count has changed, and is not known.
func (c *EndedCrossings) Note(count int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streak++; c.count != count {
		c.count, c.version, c.streak = count, c.version+1, 0
	}
}

// Confirm records that the count from Trusted was right.
func (c *EndedCrossings) Confirm() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streak >= trustedAfter {
		c.streak++
	}
}

// Trusted returns the count if the shard is likely to have it still, and how often in a row it was right. Otherwise both are 0.
func (c *EndedCrossings) Trusted() (count int64, streak int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count == 0 || c.streak < trustedAfter || c.committing > 0 {
		return 0, 0
	}
	return c.count, c.streak
}

// Begin must be called before the shard counts a crossing of this proxy, and end afterwards. committed says that the shard has counted and committed it.
func (c *EndedCrossings) Begin() (end func(committed bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.committing++
	version := c.version
	return func(committed bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.committing--; committed && c.count != 0 && c.version == version { // a newer count may include this crossing
			c.count++
		} else {
			c.streak = 0
		}
	}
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
