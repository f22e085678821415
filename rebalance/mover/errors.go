package mover

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

var (
	// ErrNotPrepared says that there is no progress row, or none of a finished copy: Prepare and Copy come first.
	ErrNotPrepared = errors.New("the move is not prepared")
	// ErrSlotLost says that the replication slot is gone or invalid, for example after a failover of the source. Changes
	// since then cannot be read any more, so the copy must begin anew.
	ErrSlotLost = errors.New("the replication slot of the move is lost: " +
		"by a failover, by max_slot_wal_keep_size, or dropped, as Patroni does unless ignore_slots names it")
	// ErrSlotAhead says that the slot was confirmed beyond the progress stored on the target, as after a
	// failover of the target to a replica that lagged. The stream cannot repeat the transactions between the two positions.
	ErrSlotAhead = errors.New("the replication slot is ahead of the target")
	// ErrTakenOver says that another coordinator works on the move.
	ErrTakenOver = errors.New("another coordinator took the move over")
	// ErrOwned says that a side owns the ranges by its fence, so their rows must not be deleted there.
	ErrOwned = errors.New("the rows belong to this side")
)

// ErrTruncated says that a moving table was truncated on the source: the target has rows that the source has not.
type ErrTruncated struct{ Table topology.TableName }

func (e ErrTruncated) Error() string {
	return fmt.Sprintf("table %s was truncated while its rows moved; the move must be aborted and begun again", e.Table)
}

// ErrSchemaChanged says that the definition of a table has changed since the move was prepared.
type ErrSchemaChanged struct {
	Table topology.TableName
	What  string
}

func (e ErrSchemaChanged) Error() string {
	return fmt.Sprintf("table %s changed while its rows moved: %s; the move must be aborted and begun again", e.Table, e.What)
}

// ErrNotEmpty says that the target had rows of the ranges before the first copy.
type ErrNotEmpty struct{ Table topology.TableName }

func (e ErrNotEmpty) Error() string {
	return fmt.Sprintf("the target has rows of the range in table %s", e.Table)
}

// Permanent reports whether another attempt would meet the same error. All other errors may go away, such as a lost
// connection, a server that restarts, or a lock that was not granted.
func Permanent(err error) bool {
	switch {
	case errors.As(err, new(ErrTaken)):
		return false
	case errors.As(err, new(ErrTruncated)), errors.As(err, new(ErrSchemaChanged)), errors.As(err, new(ErrNotEmpty)):
		return true
	case errors.Is(err, ErrNotPrepared), errors.Is(err, ErrSlotLost), errors.Is(err, ErrSlotAhead), errors.Is(err, ErrTakenOver), errors.Is(err, ErrOwned):
		return true
	}
	code := sqlstate.Of(err)
	if len(code) != 5 {
		return false
	}
	if code == "25006" { // a replica refuses writes: soon it or another node will be the primary
		return false
	}
	// These classes go away by themselves: connection, resources, operator intervention, locks, serialization.
	switch class := code[:2]; class {
	case "08", "53", "55", "57", "58", "40":
		return false
	case "28": // wrong password or role: an operator may correct it, but not within seconds
		return true
	}
	return !strings.HasPrefix(code, "XX")
}

// ended returns the error of ctx if that is the reason for err, else err.
func ended(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
