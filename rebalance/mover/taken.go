package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// While rows move, a value that is unique over all shards can go from one row to another. An example: row A is on its way to the target with a value that row B
// on the target has got since. Then A has given up the value on the source already, but that change has not come in the stream yet. So A is left out, and is
// doubtful until that change comes and inserts it (replace.go). If the source still has A with the value, B must be a copy by another move, and B's own change
// is still to come. Then the stream makes way for the other one (release.go), and tries again.

const (
	// takenPatience is how long Run tries again while a row on the target still has the value.
	takenPatience = 3 * time.Second
	takenPause    = 100 * time.Millisecond
	// subtransactions is how many subtransactions of a transaction PostgreSQL keeps in shared memory. With more, all sessions of the server get slower.
	subtransactions = 64
)

// ErrTaken says that a row cannot be written, because another row on the target has one of its unique values.
type ErrTaken struct {
	Table topology.TableName
	err   error   // the target's error
	at    wal.LSN // the commit record of the row's transaction; 0: the row is one of the first copy
}

func (e ErrTaken) Error() string {
	return fmt.Sprintf("another row on the target still has a unique value of a row of table %s: %v", e.Table, e.err)
}
func (e ErrTaken) Unwrap() error { return e.err }

// errUniqueConflict says that a change has failed because another row on the target has the same unique value.
type errUniqueConflict struct {
	place
	err error
}

func (e errUniqueConflict) Error() string { return e.err.Error() }

// applyInSavepoint applies a change behind a savepoint. If another row has the unique value now, it leaves the row out.
func (a *applier) applyInSavepoint(ctx context.Context, c *change) error {
	if err := a.drain(0); err != nil { // an error of earlier statements must not count as one of this change
		return err
	}
	a.changes += batchChanges / subtransactions
	a.send("SAVEPOINT apart", expectation{})
	err := a.change(ctx, c)
	if err == nil {
		a.send("RELEASE SAVEPOINT apart", expectation{})
		err = a.drain(0)
	}
	var met errUniqueConflict
	switch {
	case !errors.As(err, &met):
		return err
	case !a.replica && a.shape.refersTo(c.table.TableName):
		return met.err
	}
	if err := a.undo(); err != nil {
		return err
	}
	same, err := a.fetch.same(ctx, c)
	if err != nil {
		return err
	}
	if same {
		return ErrTaken{Table: c.table.TableName, err: met.err, at: c.lsn}
	}
	if c.identity != nil { // delete the earlier version of the row, because the next change may have another identity
		a.trust(c.table, c.identity)
		a.execute(&change{kind: deleteRow, table: c.table, identity: c.identity, leaves: len(c.table.children) > 0}, expectation{})
	}
	a.doubt(c.table, c.table.identityOf(c.values))
	a.leftOut()
	return a.advance()
}

// refersTo reports whether foreign keys lead to a table. If the target checks foreign keys, no row of such a table may be left out.
func (s shape) refersTo(name topology.TableName) bool {
	return slices.ContainsFunc(s, func(t *table) bool {
		return slices.ContainsFunc(t.References, func(r reference) bool { return r.parent == name })
	})
}

// undo rolls back to the savepoint after an error.
func (a *applier) undo() error {
	a.expected, a.unsent, a.unsentSize = a.expected[:0], 0, 0
	if err := a.pipe.Sync(); err != nil {
		return err
	}
	for {
		got, err := a.pipe.GetResults()
		if err != nil {
			return err
		}
		if _, ok := got.(*pgconn.PipelineSync); ok {
			break
		}
		if got == nil {
			return errors.New("the target does not answer after an error")
		}
	}
	a.send("ROLLBACK TO SAVEPOINT apart", expectation{})
	a.send("RELEASE SAVEPOINT apart", expectation{})
	a.send("DEALLOCATE ALL", expectation{}) // PostgreSQL has not prepared the statements that were sent after the error
	clear(a.statements)
	return a.drain(0)
}

// same reports whether the source still has the row as the change has written it. It also returns true if other sessions do not see that change yet:
// a transaction is in the WAL before it is visible, for example while it waits for a synchronous replica.
func (f *fetcher) same(ctx context.Context, c *change) (bool, error) {
	if err := f.connect(ctx); err != nil {
		return false, err
	}
	// The stream only has the lower 32 bits of a transaction's number.
	hidden := fmt.Sprintf("(%[1]d - pg_snapshot_xmax(s)::text::int8) & 4294967295 < 2147483648"+
		" OR EXISTS (SELECT FROM pg_snapshot_xip(s) x WHERE x::text::int8 & 4294967295 = %[1]d)", c.xid)
	row, isHidden, err := readRow(ctx, f.conn.PgConn(), c.table, c.table.identityOf(c.values), hidden)
	if err != nil || isHidden || row == nil {
		return isHidden, err
	}
	for i, d := range c.values {
		if !d.Unchanged && !equalValue(d.Value, row[i]) {
			return false, nil
		}
	}
	return true, nil
}

func equalValue(a, b []byte) bool { return (a == nil) == (b == nil) && string(a) == string(b) }

// readRow reads a row of the source, with the columns in the order of k.stored. It returns nil if there is no such row. hidden is an SQL condition about s, the
// snapshot in which the row is read, and isHidden is its value.
func readRow(ctx context.Context, source *pgconn.PgConn, k *tracked, identity [][]byte, hidden string) (row [][]byte, isHidden bool, err error) {
	b := builder{k: k}
	found := "SELECT true, " + b.names(k.allStored()) + " FROM " + k.from() + " WHERE " + b.identified()
	sql := "SELECT * FROM (SELECT " + hidden + " FROM pg_current_snapshot() s) h LEFT JOIN (" + found + ") r ON true"
	result := source.ExecParams(ctx, sql, identity, b.types, nil, nil).Read()
	if result.Err != nil {
		return nil, false, fmt.Errorf("reading a row of %s from the source: %w", k.TableName, result.Err)
	}
	first := result.Rows[0]
	if first[1] != nil {
		row = first[2:]
	}
	return row, string(first[0]) == "t", nil
}
