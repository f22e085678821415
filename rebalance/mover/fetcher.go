package mover

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"shardproxy/wire/pgoutput"
)

// fetcher reads single rows from the source, for example to get values that the stream has left out. It connects when it is first used.
type fetcher struct {
	mover *Mover
	conn  *pgx.Conn
}

func (f *fetcher) connect(ctx context.Context) (err error) {
	if f.conn == nil {
		f.conn, err = f.mover.connect(ctx, Source)
	}
	return err
}

func (f *fetcher) close() {
	if f.conn != nil {
		closeSession(f.conn.PgConn())
		f.conn = nil
	}
}

// complete returns the new row of a change with all values, nil if the source has no such row any more. exact says that the row is certain to be
// as the change has written it. It is false if the row was written later, and also if it was written within a savepoint.
func (f *fetcher) complete(ctx context.Context, c *change) (row []pgoutput.Datum, exact bool, err error) {
	if err := f.connect(ctx); err != nil {
		return nil, false, err
	}
	row = append(row, c.values...)
	missing, at := c.table.missing(row)
	b := builder{k: c.table}
	sql := "SELECT " + strings.Join(append(missing, "xmin"), ", ") + " FROM " + c.table.from() + " WHERE " + b.identified()
	result := f.conn.PgConn().ExecParams(ctx, sql, c.table.identityOf(row), b.types, nil, nil).Read()
	if result.Err != nil {
		return nil, false, fmt.Errorf("reading a row of %s from the source: %w", c.table.TableName, result.Err)
	}
	if len(result.Rows) == 0 {
		return nil, false, nil
	}
	found := result.Rows[0]
	for n, i := range at {
		row[i] = pgoutput.Datum{Value: found[n]}
	}
	return row, string(found[len(at)]) == strconv.FormatUint(uint64(c.xid), 10), nil
}
