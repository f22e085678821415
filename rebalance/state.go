package rebalance

import (
	"fmt"
	"slices"
)

// State is the state of a move. It is written to the journal before its first effect, so the effects of a stored state may or may not have happened.
//
//	planned            → prepared aborting
//	prepared           → copying prepared aborting
//	copying            → streaming prepared aborting
//	streaming          → hold prepared aborting
//	hold               → fenced returning
//	fenced             → drained returning
//	drained            → opened returning
//	opened             → flipped returning
//	returning          → streaming prepared aborting reversing soak
//	flipped            → released
//	released           → verified failed-verification reversing
//	verified           → soak cleaning reversing
//	failed-verification → verified reversing
//	soak               → cleaning reversing
//	reversing          → hold soak
//	cleaning           → cleaned reversed
//	aborting           → aborted
//	cleaned            → -
//	aborted            → -
//	reversed           → -
//
// After `reverse`, a move passes the states from hold to cleaning a second time, with the roles of the shards exchanged. It then ends as reversed.
type State uint8

const (
	Planned            State = iota // nothing was changed yet
	Prepared                        // the source has a slot and a publication, the target a row for the progress
	Copying                         // rows are copied as they are in the slot's snapshot
	Streaming                       // the target follows the source
	Hold                            // proxies keep new work for the ranges waiting
	Fenced                          // the source is narrowed; then the target must reach the source's WAL position
	Drained                         // the target has all rows, and nobody writes
	Opened                          // the target is widened
	Returning                       // the cutover is taken back: the epoch is burnt, then the old owner gets everything back
	Flipped                         // the catalog says that the target owns the ranges
	Released                        // proxies go on, and both sides are compared
	Verified                        // both sides are equal, and the stream back is started
	FailedVerification              // both sides differ: an alarm is raised, and the old owner keeps its rows until an operator decides
	Soak                            // the old owner follows the new one, so that it can take over again
	Reversing                       // the old owner is about to take over again
	Cleaning                        // leases run out, then slots and rows are removed
	Aborting                        // slots and copied rows are removed
	Cleaned                         // the end: the target owns the ranges, and nothing else is left
	Aborted                         // the end: the source owns the ranges, and nothing else is left
	Reversed                        // the end: the source owns the ranges again, after the target has owned them, and nothing else is left
	statesMax
)

var stateNames = [statesMax]string{
	"planned", "prepared", "copying", "streaming", "hold", "fenced", "drained", "opened", "returning", "flipped", "released",
	"verified", "failed-verification", "soak", "reversing", "cleaning", "aborting", "cleaned", "aborted", "reversed",
}

// allowed has the transitions that the comment of State lists.
var allowed = [statesMax]stateSet{
	Planned:            set(Prepared, Aborting),
	Prepared:           set(Copying, Prepared, Aborting),
	Copying:            set(Streaming, Prepared, Aborting),
	Streaming:          set(Hold, Prepared, Aborting),
	Hold:               set(Fenced, Returning),
	Fenced:             set(Drained, Returning),
	Drained:            set(Opened, Returning),
	Opened:             set(Flipped, Returning),
	Returning:          set(Streaming, Prepared, Aborting, Reversing, Soak),
	Flipped:            set(Released),
	Released:           set(Verified, FailedVerification, Reversing),
	Verified:           set(Soak, Cleaning, Reversing),
	FailedVerification: set(Verified, Reversing),
	Soak:               set(Cleaning, Reversing),
	Reversing:          set(Hold, Soak),
	Cleaning:           set(Cleaned, Reversed),
	Aborting:           set(Aborted),
}

type stateSet uint32

func set(states ...State) (s stateSet) {
	for _, state := range states {
		s |= 1 << state
	}
	return s
}

func (s stateSet) has(state State) bool { return s>>state&1 != 0 }

func (s State) String() string {
	if s < statesMax {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", s)
}

// ParseState reads the text of String.
func ParseState(name string) (State, error) {
	if i := slices.Index(stateNames[:], name); i >= 0 {
		return State(i), nil
	}
	return 0, fmt.Errorf("%q is no state of a move", name)
}

// MarshalText writes the name, because people read the journal.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads the text of MarshalText.
func (s *State) UnmarshalText(text []byte) (err error) {
	*s, err = ParseState(string(text))
	return err
}

// Terminal reports whether the move has ended.
func (s State) Terminal() bool { return set(Cleaned, Aborted, Reversed).has(s) }

// InCutover reports whether the move has claimed the next epoch. Meanwhile no other move may get one.
func (s State) InCutover() bool { return set(Hold, Fenced, Drained, Opened, Returning).has(s) }

// afterFlip reports whether the shard that gets the ranges owns them already. On the way back, that shard is the source
// of the move.
func (s State) afterFlip() bool {
	return set(Flipped, Released, Verified, FailedVerification, Soak, Cleaning, Cleaned, Reversed).has(s)
}
