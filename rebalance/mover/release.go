package mover

import (
	"context"
	"errors"

	"shardproxy/wire/wal"
)

// Two streams into one target can wait for each other: each has a row to write whose unique value is on an outdated copy of the other stream. The change that
// would remove such a copy is older than the change that waits for it. But it is not committed, because it shares a transaction with a change that waits, too.
//
// So a stream that has to wait first releases its own outdated copies. It reads its changes up to the end of the waiting transaction, and only deletes the rows
// that they update or delete. Its position stays. When it applies these changes later, an update that finds no row inserts it (replace.go).

// errReleased ends the run of a stream that has released its outdated copies.
var errReleased = errors.New("the outdated copies are released")

// stall says where a stream waits for a unique value.
type stall struct {
	durable wal.LSN // the position that the target has stored
	at      wal.LSN // the commit record of the transaction that waits
}

// release deletes the rows that the queued changes make outdated. last is the commit position of the last transaction to
// read. release returns errReleased after it has committed the deletions.
func (a *applier) release(ctx context.Context, in *queue, last wal.LSN) error {
	for {
		list, err := in.take(ctx, nil)
		if err != nil {
			return err
		}
		for i := range list {
			c := &list[i]
			if c.lsn > last {
				a.begin()
				if err := a.end(); err != nil {
					return err
				}
				return errReleased
			}
			if !a.mayRelease(c) {
				continue
			}
			a.begin()
			a.execute(&change{kind: deleteRow, table: c.table, identity: c.identity, leaves: len(c.table.children) > 0, size: c.size}, expectation{})
			if err := a.advance(); err != nil {
				return err
			}
		}
	}
}

// mayRelease reports whether the row that a change updates or deletes may be deleted ahead of the change.
func (a *applier) mayRelease(c *change) bool {
	switch {
	case c.kind != updateRow && c.kind != updateOrInsert && c.kind != deleteRow: // updateIfThere would not insert the row again
		return false
	case c.table.Whole: // the change would then find another row that is equal
		return false
	}
	return a.replica || !a.shape.refersTo(c.table.TableName)
}
