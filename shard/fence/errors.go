package fence

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

var (
	// ErrBusy says that a lock was not free in time. Nothing has been changed, and the caller should try again until
	// a deadline. The lock may be held by autovacuum, by a long transaction that writes, or by another change of the
	// fence.
	ErrBusy = errors.New("the tables are busy")
	// ErrNotInstalled says that the shard has no fence.
	ErrNotInstalled = errors.New("the shard has no fence; shardctl fence install makes one")
)

// EpochError says that the fence is of a later map than the caller's, and was left unchanged.
type EpochError struct {
	Shard         string
	Fence, Wanted topology.Epoch
}

func (e *EpochError) Error() string {
	return fmt.Sprintf("the fence of shard %s is at epoch %d and does not go back to %d", e.Shard, e.Fence, e.Wanted)
}

// OtherShardError says that the database has the fence of another shard: the map leads to the wrong node, or the
// database is a copy.
type OtherShardError struct{ Shard, Found string }

func (e *OtherShardError) Error() string {
	return fmt.Sprintf("the database of shard %s has the fence of shard %s", e.Shard, e.Found)
}

// IncompleteError says that tables lack triggers, so that a change by [Set] would not protect them. [Install] adds
// the triggers.
type IncompleteError struct{ Problems []Problem }

func (e *IncompleteError) Error() string {
	return fmt.Sprintf("the fence has gaps (%d): %v", len(e.Problems), e.Problems[0])
}

// The SQLSTATEs that this package acts upon.
const (
	lockNotAvailable = "55P03"
	deadlockDetected = "40P01"
	queryCanceled    = "57014"
	uniqueViolation  = "23505"
)

// wrapBusy makes err match ErrBusy if it means that a lock was not free in time. limited says that the statement had
// a time limit of its own: then a cancelled statement counts too, unless ctx has ended.
func wrapBusy(ctx context.Context, err error, limited bool) error {
	switch state := sqlstate.Of(err); {
	case state == lockNotAvailable, state == deadlockDetected, limited && state == queryCanceled && ctx.Err() == nil:
		return fmt.Errorf("%w: %w", ErrBusy, err)
	}
	return err
}
