package backend

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// load is what reads have shown of a node: how many it runs at the moment, and how long the last ones took.
type load struct {
	reading atomic.Int32
	pace    atomic.Int64 // moving average of the time that a read takes, in nanoseconds
	paced   atomic.Int64 // when pace was last updated, in nanoseconds since loadEpoch
	spared  atomic.Int32 // 100 minus the weight: how many reads fewer this node gets for each 100 reads of a node with full weight
	behind  atomic.Int64 // until this time no read waits for the node to catch up, in nanoseconds since loadEpoch
}

// Weigh sets how many reads the node is to get while another one gets 100: 1 to 100.
func (l *load) Weigh(weight int) { l.spared.Store(int32(100 - weight)) }

const (
	// paceShare is the inverse weight of one read in the moving average: a read counts for 1/16.
	paceShare = 16
	// paceForgotten is the time after which the average of an idle node has halved, so that a node that was slow is
	// tried again.
	paceForgotten = 2 * time.Second
	paceLeast     = 50 * time.Microsecond // below this, a difference between nodes is chance
)

// loadEpoch is the zero of the times that load keeps as numbers, by the monotonic clock.
var loadEpoch = time.Now()

// Begin notes that a session begins to read from the node.
func (l *load) Begin() { l.reading.Add(1) }

// End notes that the session has read. since is when it began; zero if the duration says nothing about the node.
func (l *load) End(since time.Time) {
	l.reading.Add(-1)
	if since.IsZero() {
		return
	}
	now := int64(time.Since(loadEpoch))
	pace, took := l.paceAt(now), now-int64(since.Sub(loadEpoch))
	l.pace.Store(pace + (took-pace)/paceShare) // when two reads end at the same moment, one may not be counted
	l.paced.Store(now)
}

func (l *load) paceAt(now int64) int64 {
	idle := max(now-l.paced.Load(), 0)
	return l.pace.Load() * int64(paceForgotten) / (int64(paceForgotten) + idle)
}

// wait estimates how long one more read would take on the node, as a number to compare nodes by: 100 times the
// nanoseconds. The lower the node's weight, the more each running read counts.
func (l *load) wait(now int64) int64 {
	return max(l.paceAt(now), int64(paceLeast)) * (100 + 100*100*int64(l.reading.Load())/int64(100-l.spared.Load()))
}

// sitsOut reports, at random, whether a node with a weight below 100 is passed over this time. Of two equal nodes,
// the one with weight w then gets w reads while the other gets 100.
func (l *load) sitsOut() bool {
	spared := int(l.spared.Load())
	return spared > 0 && rand.IntN(200-spared) < spared
}

// awaitedAgain limits useless waits for a replica to catch up with the primary: after a read has waited in vain for a time t, no read waits for ten times t.
const awaitedAgain = 10

// AwaitedInVain notes that a read has waited for this long, and the node has not caught up.
func (l *load) AwaitedInVain(waited time.Duration) {
	l.behind.Store(int64(time.Since(loadEpoch) + awaitedAgain*waited))
}

// Awaits reports whether a read that begins now may wait for the node to catch up.
func (l *load) Awaits(now time.Time) bool { return int64(now.Sub(loadEpoch)) > l.behind.Load() }

// slowLeast is the least estimated time of a read for which a session leaves a replica. The session first has to ask
// another replica how far it is, and below this the change does not pay.
const slowLeast = 2 * time.Millisecond

// Slower reports whether a read is likely to take far longer on this node than on the other one: four times as long,
// and more than slowLeast.
func (l *load) Slower(than *Node, now time.Time) bool {
	since := int64(now.Sub(loadEpoch))
	return l.wait(since) > max(4*than.wait(since), 100*int64(slowLeast))
}

// Pick chooses two random nodes that fit, and returns the index of the one that is likely to answer sooner. It
// returns -1 where none fits.
func Pick(nodes []*Node, now time.Time, fits func(*Node) bool) int {
	if len(nodes) == 0 {
		return -1
	}
	first, out := -1, -1
	for i, from := 0, rand.IntN(len(nodes)); i < len(nodes); i++ {
		at := (from + i) % len(nodes)
		switch {
		case !fits(nodes[at]):
		case nodes[at].sitsOut():
			out = at
		case first < 0:
			first = at
		default:
			if since := int64(now.Sub(loadEpoch)); nodes[at].wait(since) < nodes[first].wait(since) {
				return at
			}
			return first
		}
	}
	if first < 0 {
		return out
	}
	return first
}
