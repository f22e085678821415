package rebalance

import (
	"fmt"
	"time"

	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// Effect is what the coordinator must do next. It carries out the effects of one Step in order. It waits until Journal
// is durable before it goes on. It begins the other effects, and their answers are events. An effect may be repeated,
// may come late, or may come from a coordinator that has lost its lease. So these rules hold:
//
//   - Grant, Announce and Forget wait until no other move is InCutover: the epochs of a cutover belong to it alone.
//   - An effect that changes the catalog is refused, in its own transaction, if the lease has another token or the row in the
//     journal another Rev than the move had when the effect was made. Journal and Flip write that row: they are refused if it
//     does not have the Rev before.
//   - Narrow and Widen are refused if the fence of the shard has a higher epoch. At the same epoch they set what the shard owns.
//   - All other effects that change a shard are refused if the shard has seen a higher Guard of the move. They check and raise
//     the Guard in the transaction that does the work. A replication slot is not part of a transaction: it is made and dropped
//     under an advisory lock of the move. Prepare raises the Guard on both sides before it does anything.
//
// A new effect replaces one of the same move that still runs. Only Stream goes on, until the move has another stage.
type Effect interface {
	fmt.Stringer
	effect()
}

// Journal stores the move that Step has returned.
type Journal struct{}

// Preflight checks whether the move can work: primary keys, equal columns, wal_level, free slots, disk space, fences. A
// failure that is Final says that it cannot.
type Preflight struct{ Seq uint64 }

// DropSlots drops all replication slots and publications of the move on a side. It finds them by their prefix, and ends
// the connections that use them.
type DropSlots struct {
	Seq  uint64
	Side Side
}

// DeleteRows deletes the rows of the ranges from a side, in batches. Each statement deletes only rows that the shard
// does not own: it asks shardproxy.owns.
type DeleteRows struct {
	Seq  uint64
	Side Side
}

// Announce adds the move to the map (topology.SetMoving), so that no statement for all keys sees a row twice. It raises
// the fence of the target to the epoch of that map.
type Announce struct{ Seq uint64 }

// Forget removes the move from the map.
type Forget struct{ Seq uint64 }

// Prepare makes the publication and the slot on the source, and the row for the progress on the target. It keeps the
// snapshot of the slot.
type Prepare struct{ Seq uint64 }

// Copy copies the rows as they are in that snapshot.
type Copy struct{ Seq uint64 }

// Stream makes the To side follow the From side; with Back it is the other way round. Done says that the follower has
// nearly caught up. If the stream runs already, the effect only asks for that answer. With Seq 0 the move does not wait
// for an answer: the coordinator tries until the stream runs, or until it ends as StreamLost.
type Stream struct {
	Seq  uint64
	Back bool
}

// PrepareReverse makes a publication and a slot on the side that gets the ranges. So nothing that is written there is
// lost for the way back and for Verify. A new slot waits for every running transaction, so it must not be made while
// clients wait.
type PrepareReverse struct {
	Seq  uint64
	Side Side
}

// LookForBlockers searches both sides for work that would block a change of the fence: long or prepared transactions, VACUUM, autovacuum.
type LookForBlockers struct{ Seq uint64 }

// Grant asks for the epoch of a flip. It is the catalog's epoch plus two, because the map with the hold comes first. A
// failure that is Final says that the From side does not own the ranges.
type Grant struct{ Seq uint64 }

// AskHold adds the hold to the map of the epoch before Epoch. A proxy with this map keeps new work for the ranges
// waiting, lets running work end, and stamps all other work with Epoch. Done says that all known proxies have done so,
// or that the wait for them has taken long enough. A failure that is Final says that the catalog was not at the epoch
// before that map. A proxy ends a hold by itself after Budget. From then on it stamps work with the epoch of its map.
type AskHold struct {
	Seq    uint64
	Epoch  topology.Epoch
	Budget time.Duration
}

// Narrow removes the ranges from those that the shard of a side owns, and raises its fence to Epoch.
type Narrow struct {
	Seq   uint64
	Side  Side
	Epoch topology.Epoch
}

// Widen adds the ranges to those that the shard of a side owns, and raises its fence to Epoch.
type Widen struct {
	Seq   uint64
	Side  Side
	Epoch topology.Epoch
}

// ReadLSN reads the WAL position of the From side.
type ReadLSN struct{ Seq uint64 }

// WaitApplied waits until the To side has applied the WAL up to LSN.
type WaitApplied struct {
	Seq uint64
	LSN wal.LSN
}

// TakeViews takes a snapshot of both sides, for Verify.
type TakeViews struct{ Seq uint64 }

// Flip stores the new owner and the epoch in the catalog, and Then in the journal, in one transaction. A failure that
// is Final says that the catalog is not at the epoch before.
type Flip struct {
	Seq   uint64
	Epoch topology.Epoch
	Then  Move
}

// Burn raises the catalog's epoch to at least Epoch, by changes that change nothing else. The hold goes on until
// ReleaseHold, because both sides may be closed for the ranges. Done has the catalog's epoch.
type Burn struct {
	Seq   uint64
	Epoch topology.Epoch
}

// ReleaseHold ends the hold of the move, unless a flip has ended it. It waits a little for the proxies that know of the
// hold, but need not reach all of them.
type ReleaseHold struct {
	Seq   uint64
	Epoch topology.Epoch
}

// Verify compares both sides. Again says that the snapshots are lost: then Verify must take new ones, and let the
// stream back reach that point.
type Verify struct {
	Seq   uint64
	Again bool
}

// Suspend stops a copy where it is, or lets it go on.
type Suspend struct{ On bool }

// Reassert sets the fences of the sides in Refence to what the catalog says. Another server became the primary there,
// and may not have the last state of the fence.
type Reassert struct{ Seq uint64 }

// Timer answers with TimedOut after a time.
type Timer struct {
	Seq   uint64
	After time.Duration
}

// BudgetTimer answers with BudgetOver after a time.
type BudgetTimer struct {
	Epoch topology.Epoch
	After time.Duration
}

// Alarm logs that an operator must look at the move. Until the move goes on, Move.Alarm, SHOW MOVES and the metric say
// so, too.
type Alarm struct{ Text string }

// Refuse tells the operator why the move does not follow an order.
type Refuse struct {
	Order Order
	Why   string
}

func (Journal) String() string   { return "journal" }
func (Preflight) String() string { return "preflight" }
func (Reassert) String() string  { return "reassert" }
func (e PrepareReverse) String() string {
	return fmt.Sprintf("prepare-reverse %v", e.Side)
}
func (e DropSlots) String() string     { return fmt.Sprintf("drop-slots %v", e.Side) }
func (e DeleteRows) String() string    { return fmt.Sprintf("delete-rows %v", e.Side) }
func (Announce) String() string        { return "announce" }
func (Forget) String() string          { return "forget" }
func (Prepare) String() string         { return "prepare" }
func (Copy) String() string            { return "copy" }
func (LookForBlockers) String() string { return "look-for-blockers" }
func (Grant) String() string           { return "grant" }
func (e AskHold) String() string {
	return fmt.Sprintf("ask-hold epoch=%d budget=%v", e.Epoch, e.Budget)
}
func (e Narrow) String() string      { return fmt.Sprintf("narrow %v epoch=%d", e.Side, e.Epoch) }
func (e Widen) String() string       { return fmt.Sprintf("widen %v epoch=%d", e.Side, e.Epoch) }
func (ReadLSN) String() string       { return "read-lsn" }
func (e WaitApplied) String() string { return fmt.Sprintf("wait-applied %v", e.LSN) }
func (TakeViews) String() string     { return "take-views" }
func (e Flip) String() string        { return fmt.Sprintf("flip epoch=%d", e.Epoch) }
func (e Burn) String() string        { return fmt.Sprintf("burn epoch=%d", e.Epoch) }
func (e ReleaseHold) String() string { return fmt.Sprintf("release epoch=%d", e.Epoch) }
func (e Suspend) String() string     { return fmt.Sprintf("suspend %v", e.On) }
func (e Timer) String() string       { return fmt.Sprintf("timer %v", e.After) }
func (e BudgetTimer) String() string { return fmt.Sprintf("budget %v", e.After) }
func (e Alarm) String() string       { return fmt.Sprintf("alarm %q", e.Text) }
func (e Refuse) String() string      { return fmt.Sprintf("refuse %v: %s", e.Order, e.Why) }

func (e Stream) String() string {
	if e.Back {
		return "stream back"
	}
	return "stream"
}

func (e Verify) String() string {
	if e.Again {
		return "verify again"
	}
	return "verify"
}

func (Journal) effect()         {}
func (Preflight) effect()       {}
func (DropSlots) effect()       {}
func (DeleteRows) effect()      {}
func (Announce) effect()        {}
func (Forget) effect()          {}
func (Prepare) effect()         {}
func (Copy) effect()            {}
func (Stream) effect()          {}
func (PrepareReverse) effect()  {}
func (LookForBlockers) effect() {}
func (Grant) effect()           {}
func (AskHold) effect()         {}
func (Narrow) effect()          {}
func (Widen) effect()           {}
func (ReadLSN) effect()         {}
func (WaitApplied) effect()     {}
func (TakeViews) effect()       {}
func (Flip) effect()            {}
func (Burn) effect()            {}
func (ReleaseHold) effect()     {}
func (Verify) effect()          {}
func (Suspend) effect()         {}
func (Reassert) effect()        {}
func (Timer) effect()           {}
func (BudgetTimer) effect()     {}
func (Alarm) effect()           {}
func (Refuse) effect()          {}
