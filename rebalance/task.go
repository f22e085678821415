package rebalance

import (
	"fmt"
	"slices"
)

// Task is the one effect whose answer the move waits for.
type Task uint8

const (
	NoTask Task = iota
	TaskPreflight
	TaskDropSource // slots and publications of the move on its source
	TaskDropTarget
	TaskDeleteTarget // rows of the ranges on the target, if it does not own them
	TaskAnnounce     // adds the move to the map
	TaskSettle       // waits until all proxies have that map
	TaskForget
	TaskReassert // sets the fences again after a failover
	TaskPrepare
	TaskCopy
	TaskStream
	TaskPrepareReverse
	TaskBlockers
	TaskGrant
	TaskHold
	TaskNarrow // takes the ranges out of the old owner's fence
	TaskReadLSN
	TaskApply
	TaskViews
	TaskWiden // adds the ranges to the new owner's fence
	TaskFlip
	TaskBurn
	TaskUnwiden
	TaskUnnarrow
	TaskRelease
	TaskDropOld // slots on the old owner, after a flip
	TaskVerify
	TaskStreamBack
	TaskSoak
	TaskLeases
	TaskDeleteOld // rows on the old owner
	TaskDecide    // an operator must decide
	tasksMax
)

var taskNames = [tasksMax]string{
	"-", "preflight", "drop-source", "drop-target", "delete-target", "announce", "settle", "forget", "reassert", "prepare", "copy", "stream", "prepare-reverse",
	"blockers", "grant", "hold", "narrow", "read-lsn", "apply", "views", "widen", "flip", "burn", "unwiden", "unnarrow", "release",
	"drop-old", "verify", "stream-back", "soak", "leases", "delete-old", "decide",
}

func (t Task) String() string {
	if t < tasksMax {
		return taskNames[t]
	}
	return fmt.Sprintf("Task(%d)", t)
}

// MarshalText writes the name.
func (t Task) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText reads the text of MarshalText.
func (t *Task) UnmarshalText(text []byte) error {
	i := slices.Index(taskNames[:], string(text))
	if i < 0 {
		return fmt.Errorf("%q is no task of a move", text)
	}
	*t = Task(i)
	return nil
}

// programs has the tasks of each state, in order. leave decides what follows the last task.
var programs = [statesMax][]Task{
	Planned: {TaskPreflight},
	// First remove what an earlier attempt, or another move that was given up, may have left. Then all proxies must know
	// of the move, before any row is on two shards: a statement without a shard key must not count such a row twice.
	Prepared:  {TaskReassert, TaskDropSource, TaskDropTarget, TaskDeleteTarget, TaskAnnounce, TaskSettle, TaskPrepare},
	Copying:   {TaskCopy},
	Streaming: {TaskStream, TaskPrepareReverse, TaskBlockers, TaskGrant},
	Hold:      {TaskHold},
	// The WAL position is read when nobody can write any more. So it is not below any commit.
	Fenced:  {TaskNarrow, TaskReadLSN, TaskApply},
	Drained: {TaskViews},
	Opened:  {TaskWiden, TaskFlip},
	// The epoch is burnt first, so that the catalog refuses a late flip of this cutover. One side is narrowed before the other is widened.
	Returning:          {TaskBurn, TaskUnwiden, TaskUnnarrow, TaskRelease},
	Flipped:            {TaskRelease},
	Released:           {TaskReassert, TaskDropOld, TaskVerify},
	Verified:           {TaskReassert, TaskStreamBack},
	FailedVerification: {TaskReassert, TaskDecide},
	// An unsuccessful way back may have left its slot on the source.
	Soak: {TaskReassert, TaskDropSource, TaskSoak},
	// With a slot on the source, the shards can be compared after the flip even if another coordinator takes over.
	Reversing: {TaskDropSource, TaskPrepareReverse, TaskStreamBack, TaskBlockers, TaskGrant},
	Cleaning:  {TaskReassert, TaskLeases, TaskDropSource, TaskDropTarget, TaskDeleteOld, TaskForget},
	Aborting:  {TaskReassert, TaskDropSource, TaskDropTarget, TaskDeleteTarget, TaskForget},
}

// after returns the task that follows t in the program of a state, or NoTask after the last one.
func after(s State, t Task) Task {
	if i := slices.Index(programs[s], t); i >= 0 && i+1 < len(programs[s]) {
		return programs[s][i+1]
	}
	return NoTask
}
