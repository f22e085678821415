package mover

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sqlstate"
)

// copyBuffer is the size of the buffer between the two connections, in bytes. PostgreSQL sends each row by itself, and the buffer collects them.
const copyBuffer = 128 << 10

// grantReplica says which right the mover's role lacks.
const grantReplica = "GRANT SET ON PARAMETER session_replication_role TO the mover's role, on both sides; " +
	"PostgreSQL 14 needs a function for that: docs/reference/requirements.md"

var errNeedsReplica = errors.New("the mover's role may not set session_replication_role (" + grantReplica + ")")

// work copies chunks by a pair of connections of its own.
func (c *copier) work(ctx context.Context, next func() (chunk, bool)) error {
	source, err := c.reader(ctx)
	if err != nil {
		return err
	}
	defer func() {
		if source != nil {
			closeSession(source.PgConn())
		}
	}()
	target, _, err := c.mover.writer(ctx, Target)
	if err != nil {
		return err
	}
	defer closeSession(target.PgConn())
	if err := c.mover.join(ctx, target); err != nil {
		return err
	}
	for {
		one, ok := next()
		if !ok {
			return nil
		}
		if c.options.Wait != nil {
			if err := c.options.Wait(ctx); err != nil {
				return err
			}
		}
		err := c.copyChunk(ctx, source, target, one)
		if sqlstate.Of(err) == "23505" && (c.replica || !c.shape.refersTo(one.table.TableName)) {
			if err = c.copyApart(ctx, target, one, err); err == nil {
				closeSession(source.PgConn()) // the source was interrupted while it sent rows
				source, err = c.reader(ctx)
			}
		}
		if err != nil {
			return fmt.Errorf("copying table %s: %w", one.table.TableName, ended(ctx, err))
		}
		c.chunks.Add(1)
		if c.options.Progress != nil {
			c.options.Progress(CopyProgress{Rows: c.rows.Load(), Bytes: c.bytes.Load(), Chunks: c.chunks.Load(), ChunksTotal: c.total.Load()})
		}
	}
}

// reader opens a session on the source that sees the snapshot.
func (c *copier) reader(ctx context.Context) (*pgx.Conn, error) {
	source, err := c.mover.connect(ctx, Source)
	if err != nil {
		return nil, err
	}
	open := "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT " + literal(c.snapshot.name)
	if _, err := source.PgConn().Exec(ctx, open).ReadAll(); err != nil {
		closeSession(source.PgConn())
		return nil, fmt.Errorf("taking the snapshot: %w", ended(ctx, err))
	}
	return source, nil
}

// begin opens the transaction on the target for one chunk.
func (c *copier) begin(ctx context.Context, target *pgx.Conn) error {
	begin := "BEGIN; " + c.mover.markerSQL()
	if !c.replica {
		begin += "; SET CONSTRAINTS ALL DEFERRED"
	}
	_, err := target.PgConn().Exec(ctx, begin).ReadAll()
	return err
}

// copyChunk copies a chunk in one transaction on the target.
func (c *copier) copyChunk(ctx context.Context, source, target *pgx.Conn, one chunk) error {
	if err := c.begin(ctx, target); err != nil {
		return err
	}
	rows, err := c.pipe(ctx, source, target, one, one.table.TableName.SQL())
	if err != nil {
		return err
	}
	if _, err := target.Exec(ctx, "COMMIT"); err != nil {
		return err
	}
	c.rows.Add(rows)
	return nil
}

// pipe runs COPY TO on the source into COPY FROM on the target. If the target refuses a row, the connection to the source is lost.
func (c *copier) pipe(ctx context.Context, source, target *pgx.Conn, one chunk, into string) (rows int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	out, in := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		w := bufio.NewWriterSize(&meter{ctx: ctx, w: in, c: c}, copyBuffer)
		_, err := source.PgConn().CopyTo(ctx, w, one.selectSQL(c.mover.ranges))
		if err == nil {
			err = w.Flush()
		}
		if err != nil {
			err = fmt.Errorf("source: %w", err)
		}
		_ = in.CloseWithError(err) // without an error, this ends the data
		sent <- err
	}()
	tag, err := target.PgConn().CopyFrom(ctx, out, one.insertSQL(into))
	if err != nil {
		cancel(err) // ends the other side, with the error of the target as the reason
	}
	_ = out.CloseWithError(err)
	if sentErr := <-sent; sentErr != nil && (err == nil || sqlstate.Of(err) == "57014") {
		err = sentErr
	}
	return tag.RowsAffected(), err
}

func (one chunk) columns() string {
	return joined(one.table.stored(), ", ", func(c column) string { return quote(c.Name) })
}

func (one chunk) format() string {
	if one.table.binary() {
		return "(FORMAT binary)"
	}
	return "(FORMAT text)"
}

func (one chunk) selectSQL(moving ranges) string {
	from, where := one.table.from(), "true"
	if !one.whole {
		from = one.leaf.only()
		where = fmt.Sprintf("ctid >= '(%d,0)'", one.from)
		if one.to != 0 {
			where += fmt.Sprintf(" AND ctid < '(%d,0)'", one.to)
		}
	}
	if !moving.all() {
		where += " AND " + moving.predicate(one.table.hashSQL(""))
	}
	return fmt.Sprintf("COPY (SELECT %s FROM %s WHERE %s) TO STDOUT %s", one.columns(), from, where, one.format())
}

// insertSQL returns COPY into the table itself, which chooses the partition of each row. COPY writes the values of identity columns as they are.
func (one chunk) insertSQL(into string) string {
	return fmt.Sprintf("COPY %s (%s) FROM STDIN %s", into, one.columns(), one.format())
}

// meter counts the bytes that pass, and limits their speed.
type meter struct {
	ctx context.Context
	w   io.Writer
	c   *copier
}

func (m *meter) Write(b []byte) (int, error) {
	if err := m.c.throttle.wait(m.ctx, len(b)); err != nil {
		return 0, err
	}
	n, err := m.w.Write(b)
	m.c.bytes.Add(int64(n))
	return n, err
}
