package rebalance

import (
	"slices"
	"time"

	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// Event is something that has happened. The answer to an effect has the Seq of the effect. An answer to an older effect
// is ignored.
type Event interface{ event() }

// Done says that an effect was carried out. For Stream it says that the target has nearly caught up; the stream goes
// on.
type Done struct {
	Seq   uint64
	LSN   wal.LSN        // of ReadLSN: the position; of Widen: the position from which the stream back counts
	Epoch topology.Epoch // of Grant: the epoch of the flip; of Burn: the catalog's epoch
	Pause time.Duration  // of Release: how long clients waited
}

// Failed says that an effect was not carried out, or that the outcome is not known. The move then asks for the effect
// again, or takes back what it may have done.
type Failed struct {
	Seq   uint64
	Err   string
	Final bool           // another attempt would get the same answer
	Fence topology.Epoch // of Narrow and Widen: the epoch of the shard's fence, if it is above that of the effect
}

// Blocked answers LookForBlockers with the transactions that would block a change of the fence.
type Blocked struct {
	Seq   uint64
	Names []string
}

// Differs answers Verify: the two shards do not have the same rows.
type Differs struct {
	Seq  uint64
	What string // tables and keys, for people
}

// TimedOut says that the timer with this Seq has run out.
type TimedOut struct{ Seq uint64 }

// BudgetOver says that the time for the cutover with this epoch has run out.
type BudgetOver struct{ Epoch topology.Epoch }

// StreamLost says that a stream has ended by itself. If it is Final, the stream cannot go on: the replication slot is
// gone or is ahead of the target, or the schema has changed in the stream (TRUNCATE, DDL).
type StreamLost struct {
	Guard Guard // of the stream
	Err   string
	Final bool
}

// StreamRuns says that reverse replication has caught up during the soak, in which no task waits for it.
type StreamRuns struct{ Guard Guard }

// Looked says which server is the primary of a side. If another server was the primary before, the replication slots
// are gone.
type Looked struct {
	Side    Side
	Primary Primary
}

// Progress says how far a copy is.
type Progress struct{ Rows, Bytes int64 }

// Order is an order of an operator.
type Order uint8

const (
	OrderAbort   Order = iota // give the move up; only before the flip
	OrderPause                // begin nothing new: no copy, no cutover, no cleaning
	OrderResume               // end the pause
	OrderReverse              // give the ranges back to the source; only after the flip
	OrderFinish               // end the soak, or accept the differences
)

var orderNames = [...]string{"abort", "pause", "resume", "reverse", "finish"}

func (o Order) String() string { return orderNames[o] }

// ParseOrder reads the text of String.
func ParseOrder(text string) (Order, bool) {
	i := slices.Index(orderNames[:], text)
	return Order(max(i, 0)), i >= 0
}

func (Done) event()       {}
func (Failed) event()     {}
func (Blocked) event()    {}
func (Differs) event()    {}
func (TimedOut) event()   {}
func (BudgetOver) event() {}
func (StreamLost) event() {}
func (StreamRuns) event() {}
func (Looked) event()     {}
func (Progress) event()   {}
func (Order) event()      {}
