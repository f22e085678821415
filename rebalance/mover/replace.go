package mover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/wire/pgoutput"
)

// If an update brings a row into the ranges, the row must be inserted on the target. But the stream leaves out TOAST values that the
// update has not changed. The applier reads them from the source, as they are there now. They may have changed in the meantime: the row
// may have been written again, or another row may have got its primary key. So unless the present version of the row was written by the
// same transaction, the row is doubtful. When the next change of a doubtful row comes in the stream, the applier reads the values again.
// The last change of a row finds the version that it has made itself, so in the end every value is right. Doubtful rows are stored with
// the progress. Rows that were left out (taken.go) are doubtful, too.

// applyCarefully updates a row. If the target has no such row, it inserts the row.
func (a *applier) applyCarefully(ctx context.Context, c *change) error {
	found, err := a.update(c)
	if err == nil && !found && c.rekeyed {
		// A foreign key on the target may have changed the identity already (ON UPDATE CASCADE).
		again := *c
		again.identity, again.rekeyed = c.table.identityOf(c.values), false
		c = &again
		found, err = a.update(c)
	}
	if err != nil || found {
		return err
	}
	row := append([]pgoutput.Datum(nil), c.values...)
	there, err := a.deleteReturning(c, row)
	if err != nil {
		return err
	}
	if !there && hasUnchanged(row) {
		a.enter(c.table, c.values)
		return a.insertFetched(ctx, c)
	}
	a.execute(&change{kind: insertRow, lsn: c.lsn, table: c.table, values: row, size: c.size}, expectation{})
	if !there {
		a.enter(c.table, row)
	}
	return a.advance()
}

// enter notes that a row has come into the ranges.
func (a *applier) enter(k *tracked, row []pgoutput.Datum) {
	if len(k.children) > 0 {
		a.entered = append(a.entered, entered{k, row})
	}
}

// update sends an update and waits for its result, so that the pipeline is empty.
func (a *applier) update(c *change) (found bool, err error) {
	if err := a.drain(0); err != nil { // an earlier update that has found no row must not count as this one
		return false, err
	}
	a.execute(c, expectation{missing: errMissed{c.place()}})
	err = a.drain(0)
	if errors.As(err, new(errMissed)) {
		return false, nil
	}
	return true, err
}

// deleteReturning deletes the target's version of the row, if there is one. That is the case if a column has changed that an UPDATE cannot set. It copies
// the values that are missing in row from the deleted version. The pipeline must be empty.
func (a *applier) deleteReturning(c *change, row []pgoutput.Datum) (there bool, err error) {
	k := a.tables[c.table.index]
	b := builder{k: k}
	sql := "DELETE FROM " + k.from() + " WHERE " + b.identified() + b.guard(a.mover.ranges)
	missing, at := k.missing(row)
	sql += " RETURNING " + strings.Join(append(missing, "1"), ", ")
	a.pipe.SendQueryParams(sql, c.identity, b.types, nil, nil)
	a.pipe.SendFlushRequest()
	if err := a.pipe.Flush(); err != nil {
		return false, err
	}
	got, err := a.pipe.GetResults()
	if err != nil {
		return false, err
	}
	reader, ok := got.(*pgconn.ResultReader)
	if !ok {
		return false, fmt.Errorf("the target answers %T to a DELETE", got)
	}
	result := reader.Read()
	if result.Err != nil || len(result.Rows) == 0 {
		return false, result.Err
	}
	for n, i := range at {
		row[i] = pgoutput.Datum{Value: result.Rows[0][n]}
	}
	return true, nil
}

// insertFetched inserts a row, and reads the values that the stream has left out from the source. If the source has no such row any more, it inserts
// nothing: a later change in the stream says what happened to the row.
func (a *applier) insertFetched(ctx context.Context, c *change) error {
	row, exact, err := a.fetch.complete(ctx, c)
	if err != nil || row == nil {
		return err
	}
	identity := c.table.identityOf(row)
	a.execute(&change{kind: deleteRow, table: c.table, identity: identity}, expectation{})
	a.execute(&change{kind: insertRow, lsn: c.lsn, table: c.table, values: row, size: c.size}, expectation{})
	if !exact {
		a.doubt(c.table, identity)
	}
	return a.advance()
}

// settle handles a change of a doubtful row. doubted says that the row was doubtful, so the target may not have it. done says that the change is applied.
func (a *applier) settle(ctx context.Context, c *change) (doubted, done bool, err error) {
	if len(a.doubtful) == 0 {
		return false, false, nil
	}
	identity := c.identity
	if identity == nil {
		identity = c.table.identityOf(c.values)
	}
	if !a.doubtful[doubtKey(c.table, identity)] {
		return false, false, nil
	}
	a.trust(c.table, identity)
	if c.kind == insertRow { // the row was copied before its insert came in the stream
		a.execute(&change{kind: deleteRow, table: c.table, identity: identity}, expectation{})
	}
	if c.kind != updateRow && c.kind != updateIfThere || !hasUnchanged(c.values) {
		return true, false, nil
	}
	if err := a.drain(0); err != nil {
		return true, false, err
	}
	a.execute(&change{kind: deleteRow, table: c.table, identity: identity}, expectation{})
	return true, true, a.insertFetched(ctx, c)
}

func doubtKey(k *tracked, identity [][]byte) string {
	text := []string{k.TableName.SQL()}
	for _, v := range identity {
		text = append(text, string(v))
	}
	key, _ := json.Marshal(text) // strings can always be written
	return string(key)
}

func (a *applier) doubt(k *tracked, identity [][]byte) {
	key := doubtKey(k, identity)
	a.doubtful[key] = true
	a.send("INSERT INTO shardproxy.progress_doubtful VALUES ($1, $2) ON CONFLICT DO NOTHING", expectation{}, []byte(a.mover.name), []byte(key))
}

func (a *applier) trust(k *tracked, identity [][]byte) {
	key := doubtKey(k, identity)
	delete(a.doubtful, key)
	a.send("DELETE FROM shardproxy.progress_doubtful WHERE name = $1 AND identity = $2", expectation{}, []byte(a.mover.name), []byte(key))
}

// loadDoubtful reads the doubtful rows of earlier runs. It must be called before the pipeline is open.
func (a *applier) loadDoubtful(ctx context.Context) error {
	rows, err := a.conn.Query(ctx, "SELECT identity FROM shardproxy.progress_doubtful WHERE name = $1", a.mover.name)
	if err != nil {
		return err
	}
	keys, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return fmt.Errorf("reading the doubtful rows: %w", err)
	}
	a.doubtful = map[string]bool{}
	for _, key := range keys {
		a.doubtful[key] = true
	}
	return nil
}

// missing returns the columns whose values the row lacks, as SQL and as indexes.
func (k *tracked) missing(row []pgoutput.Datum) (names []string, at []int) {
	for i := range row {
		if row[i].Unchanged {
			names, at = append(names, quote(k.stored[i].Name)), append(at, i)
		}
	}
	return names, at
}
