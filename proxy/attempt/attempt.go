package attempt

import (
	"bytes"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/output"
	"shardproxy/proxy/sequence"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Attempt is one run of a statement. It says how the run can be undone, and so whether another may follow. limits.go lists the reasons for that.
type Attempt struct {
	Start output.Position // of its answer, once its shards have got it

	// A rollback of the whole transaction undoes it.
	OnlyStatement bool // the transaction has no other statement
	OwnsBlock     bool // and the proxy has begun a block for it

	// A rollback to a savepoint undoes it.
	Savepoints int // each shard sets so many before it works for the statement: see branch.Transaction.Savepointed

	// It may turn out to be on the wrong shard, or to have the wrong numbers.
	Try      TryState
	Guessed  bool // a function draws a shard key there, or MERGE or ON CONFLICT expects a match there
	Reserves bool // its shard is given numbers of sequences
}

// History is what a statement keeps from one attempt to the next.
type History struct {
	LookedUp  bool // Statement.Entries was read for the next attempt
	Reserved  sequence.Reservation
	Evaluated *EvaluatedArguments
	Retries   Retries
}

// EvaluatedArguments are the values of an EXECUTE with this text. Further attempts use them, since an argument may have effects.
type EvaluatedArguments struct {
	SQL     string
	Message wire.Bind
}

// Retries counts how often a statement had to run again by one map. A new map sets the count back: while maps follow each other quickly, each
// may be outdated before the statement has backends on all its shards.
type Retries struct {
	Valued bool // the transaction has the values that its policies need

	by    topology.Epoch // the map
	Times int

	Copies int  // how often copies of rows were in the way of the statement
	NoCopy bool // and the last time there was none

	Taken   []int64 // places of values that rows of other shards have, though the statement has met copies of these rows
	Misled  bool    // an entry without a row may have led a new row to a wrong shard
	Tried   bool    // it has missed on the shards that it could try
	Doubted bool    // it has run again as it may have met something that was just being written

	KeysLast bool // it has not got the parent of its new row at once

	Followed Followed
}

// Add counts an attempt that has failed by a map.
func (r *Retries) Add(by topology.Epoch) {
	if r.by != by {
		r.by, r.Times = by, 0
	}
	r.Times++
}

// TooMany reports whether no further attempt by a map may follow.
func (r *Retries) TooMany(by topology.Epoch) bool { return r.by == by && r.Times >= RefusalsMax }

// Followed is what the earlier attempts of a statement have learned of relocations.
type Followed struct {
	Times     int
	States    execute.RelocationStates
	Unsettled transaction.Groups // shards whose relocations may still have prepared entries
}

// MayRepeat reports whether the current statement, which failed with err, can run again without the client's noticing.
func (s *Statement) MayRepeat(err error) bool {
	if _, replica := err.(*ReplicaError); replica {
		return s.round.MayUsePrimary()
	}
	_, stale := err.(*StaleError)
	refused, _ := err.(*router.Error)
	return (stale || refused == router.Held) && (s.Attempt.OnlyStatement || IsUndone(err)) &&
		!s.History.Retries.TooMany(s.client.Routes.Snap.Epoch) && s.out.Position() == s.Attempt.Start
}

// BarRerun keeps the current statement and its round from running again, as a part of them may be committed.
func (s *Statement) BarRerun() { s.round.barred, s.Attempt.OnlyStatement = true, false }

// Undone returns the error that has a statement planned again. The statement must have had no effect.
func (s *Statement) Undone() error {
	return &StaleError{Ours: s.client.Routes.Snap.Epoch, Undone: true}
}

// Missed retracts the answer, and returns the error that has the statement run again, or nil if it cannot.
// It is for a statement that ran on a wrong assumption, such as an INSERT … ON CONFLICT that did not find the expected row on its shard.
func (s *Statement) Missed() error {
	s.RetractAnswer()
	if again := (&StaleError{Ours: s.client.Routes.Snap.Epoch, Undone: s.Attempt.Savepoints > 0}); s.MayRepeat(again) {
		return again
	}
	return nil
}

// FollowAgain returns the error by which the client's statement is undone and runs again, or else execute.ErrRelocated.
// harmless says that there is nothing to undo.
func (s *Statement) FollowAgain(harmless bool) error {
	again := &StaleError{Ours: s.client.Routes.Snap.Epoch, Relocated: true, Undone: !s.Attempt.OwnsBlock}
	if (harmless || s.Attempt.OwnsBlock || s.Attempt.Savepoints > 0) && s.NoteRepeat() && s.RetractAnswer() && s.MayRepeat(again) {
		return again
	}
	return execute.ErrRelocated
}

// NoteRepeat counts a further attempt of the statement, and reports whether there may be one.
func (s *Statement) NoteRepeat() bool {
	s.History.Retries.Followed.Times++
	s.History.Retries.Tried = false
	return s.History.Retries.Followed.Times <= followsMax
}

// Overdrawn handles a shard's error 23505. The duplicate may be a number that a function has drawn beyond its reservation.
// If so, Overdrawn returns the error that has the statement run again with more numbers.
func (s *Statement) Overdrawn(e *wire.Error) error {
	if !s.Attempt.Reserves || s.out.Muted() || !s.History.Reserved.Overdrawn(e) {
		return nil
	}
	return s.Missed()
}

// TryState is what the session knows of the try that runs.
type TryState struct {
	Runs  bool
	Holds bool // an answer without rows is no miss
}

var holdsNotice, failsNotice = []byte("\x00C" + router.CodeHolds + "\x00"), []byte("\x00C" + router.CodeFails + "\x00")

// Take reports whether the notice m tells the outcome of the try's condition, and notes that.
func (t *TryState) Take(m []byte) bool {
	holds := t.Runs && bytes.Contains(m, holdsNotice)
	if !holds && (!t.Runs || !bytes.Contains(m, failsNotice)) {
		return false
	}
	t.Holds = holds
	return true
}
