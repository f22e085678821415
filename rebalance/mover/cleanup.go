package mover

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
)

const (
	// cleanupPages is how many pages of a table one DELETE reads: 8 MB, so that its transaction is short.
	cleanupPages = 1024
	// cleanupAttempts is how often one batch is tried, because there may be a deadlock with clients.
	cleanupAttempts = 5
)

// CleanupOptions are the options of a cleanup.
type CleanupOptions struct {
	Wait     func(context.Context) error // if not nil, called before each batch, which begins when it returns
	Progress func(rows int64)            // rows deleted so far
	Vacuum   bool                        // VACUUM the tables afterwards
}

// Cleanup deletes the rows of the ranges from the side that does not own them: children before parents, in small transactions. If
// the side has a fence, Cleanup does not delete a row that the side owns by that fence. If the side owns a border of the ranges, it
// returns ErrOwned before it deletes anything. The streams of this move leave these deletions out. Streams of other moves leave them
// out because the rows are not in their ranges.
func (m *Mover) Cleanup(ctx context.Context, side Side, options CleanupOptions) error {
	conn, replica, err := m.writer(ctx, side)
	if err != nil {
		return err
	}
	defer closeSession(conn.PgConn())
	if side == Target {
		if err := m.claim(ctx, conn); err != nil {
			return err
		}
	}
	if err := m.clear(ctx, side, conn, replica, options); err != nil {
		return fmt.Errorf("cleaning up the %s: %w", side, ended(ctx, err))
	}
	return nil
}

func (m *Mover) clear(ctx context.Context, side Side, conn *pgx.Conn, replica bool, options CleanupOptions) error {
	s, err := m.readShape(ctx, conn)
	if err != nil {
		return err
	}
	if !replica {
		if err := checkNoTriggers(s); err != nil {
			return err
		}
	}
	c := cleaner{mover: m, conn: conn, replica: replica, options: options}
	if c.fenced, err = m.checkNotOwned(ctx, conn); err != nil {
		return err
	}
	for _, t := range s.childrenFirst() {
		for _, l := range t.Leaves {
			if err := c.leaf(ctx, t, l); err != nil {
				return fmt.Errorf("table %s: %w", l.TableName, err)
			}
		}
	}
	if !options.Vacuum {
		return nil
	}
	return vacuum(ctx, conn, side, s)
}

// vacuum lets the tables use the room of the deleted rows again. It runs as slowly as autovacuum. It does not shorten the files, because that needs a lock
// that keeps readers waiting.
func vacuum(ctx context.Context, conn *pgx.Conn, side Side, s shape) error {
	if _, err := conn.Exec(ctx, "SET vacuum_cost_delay = '2ms'"); err != nil {
		return err
	}
	for _, t := range s {
		if _, err := conn.Exec(ctx, "VACUUM (TRUNCATE false) "+t.TableName.SQL()); err != nil {
			return fmt.Errorf("VACUUM of %s on the %s: %w", t.TableName, side, err)
		}
	}
	return nil
}

// childrenFirst returns the tables in an order in which their rows can be deleted. If foreign keys form a cycle, child tables
// still come before their parents (parents.go), because a child row's key hash can only be computed from its parent row.
func (s shape) childrenFirst() shape {
	levels, err := s.levels()
	if err != nil {
		levels = s.parentsFirst()
	}
	var order shape
	for _, level := range slices.Backward(levels) {
		order = append(order, level...)
	}
	return order
}

// checkNotOwned returns ErrOwned if the side owns the ranges by its fence. fenced says whether the side has a fence.
func (m *Mover) checkNotOwned(ctx context.Context, conn *pgx.Conn) (fenced bool, err error) {
	if err := conn.QueryRow(ctx, "SELECT to_regprocedure('shardproxy.owns(bigint)') IS NOT NULL").Scan(&fenced); err != nil || !fenced {
		return false, err
	}
	for _, r := range m.ranges {
		var owned bool
		if err := conn.QueryRow(ctx, "SELECT shardproxy.owns($1) OR shardproxy.owns($2)", r.Start.Signed(), (r.End - 1).Signed()).Scan(&owned); err != nil {
			return false, err
		}
		if owned {
			return false, fmt.Errorf("%w: range %v", ErrOwned, r)
		}
	}
	return true, nil
}

// cleaner deletes rows by one connection.
type cleaner struct {
	mover   *Mover
	conn    *pgx.Conn
	options CleanupOptions
	replica bool
	fenced  bool
	rows    int64
}

func (c *cleaner) leaf(ctx context.Context, t *table, l leaf) error {
	hash := t.hashSQL("")
	where := c.mover.ranges.predicate(hash)
	if c.fenced { // checkNotOwned only checks the borders: this keeps rows that the side owns within the ranges
		where += " AND NOT shardproxy.owns(" + hash + ")"
	}
	var pages int64
	const size = "SELECT pg_relation_size($1::oid) / current_setting('block_size')::int8"
	if err := c.conn.QueryRow(ctx, size, l.OID).Scan(&pages); err != nil {
		return err
	}
	step := int64(cleanupPages)
	if !c.replica && t.refersToItself() { // a foreign key within the table is checked at the end of each statement, so one statement must delete all rows
		step = max(pages, 1)
	}
	for from := int64(0); from < pages; from += step {
		if c.options.Wait != nil {
			if err := c.options.Wait(ctx); err != nil {
				return err
			}
		}
		sql := fmt.Sprintf("DELETE FROM %s WHERE ctid >= '(%d,0)' AND ctid < '(%d,0)' AND %s", l.only(), from, from+step, where)
		n, err := c.delete(ctx, sql)
		if err != nil {
			return err
		}
		c.rows += n
		if c.options.Progress != nil {
			c.options.Progress(c.rows)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

func (c *cleaner) delete(ctx context.Context, sql string) (n int64, err error) {
	for attempt := range cleanupAttempts {
		err = pgx.BeginFunc(ctx, c.conn, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, c.mover.markerSQL()); err != nil {
				return err
			}
			tag, err := tx.Exec(ctx, sql, pgx.QueryExecModeExec)
			n = tag.RowsAffected()
			return err
		})
		if sqlstate.Of(err) != "40P01" {
			return n, err
		}
		if sleep.For(ctx, time.Duration(attempt+1)*50*time.Millisecond) != nil {
			return 0, context.Cause(ctx)
		}
	}
	return n, err
}
