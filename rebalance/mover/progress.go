package mover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sqlstate"
	"shardproxy/wire/wal"
)

// progress is the row of the move in table shardproxy.progress of the target.
type progress struct {
	lsn     wal.LSN // the target has all changes before this position
	started bool    // a copy has begun, so the rows of the ranges on the target come from this move
	copied  bool    // a copy has ended
	shape   shape   // the source's tables when the move was prepared
}

// ensureProgress creates the table of progress rows if it is missing. It does not use IF NOT EXISTS, which needs the right to create a table even
// if the table exists.
func ensureProgress(ctx context.Context, conn *pgx.Conn) error {
	var schema, table bool
	const look = "SELECT to_regnamespace('shardproxy') IS NOT NULL, to_regclass('shardproxy.progress') IS NOT NULL"
	if err := conn.QueryRow(ctx, look).Scan(&schema, &table); err != nil {
		return err
	}
	if table {
		return nil
	}
	sql := ""
	if !schema {
		sql = "CREATE SCHEMA IF NOT EXISTS shardproxy;"
	}
	sql += `CREATE TABLE IF NOT EXISTS shardproxy.progress (
		name text PRIMARY KEY, lsn pg_lsn NOT NULL, started boolean NOT NULL, copied boolean NOT NULL, shape text NOT NULL,
		updated_at timestamptz NOT NULL DEFAULT now());
	CREATE TABLE IF NOT EXISTS shardproxy.progress_doubtful (
		name text REFERENCES shardproxy.progress ON DELETE CASCADE, identity text, PRIMARY KEY (name, identity))`
	raced := []string{"23505", "42P06", "42P07", "42710"} // another move has just made the schema, the table, or its row type
	if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil && !slices.Contains(raced, sqlstate.Of(err)) {
		return fmt.Errorf("creating shardproxy.progress: %w", err)
	}
	return nil
}

func (m *Mover) readProgress(ctx context.Context, conn *pgx.Conn) (p progress, err error) {
	var there bool
	if err := conn.QueryRow(ctx, "SELECT to_regclass('shardproxy.progress') IS NOT NULL").Scan(&there); err != nil {
		return p, err
	}
	if !there {
		return p, ErrNotPrepared
	}
	var lsn, shape string
	const read = "SELECT lsn::text, started, copied, shape FROM shardproxy.progress WHERE name = $1"
	switch err := conn.QueryRow(ctx, read, m.name).Scan(&lsn, &p.started, &p.copied, &shape); {
	case errors.Is(err, pgx.ErrNoRows):
		return p, ErrNotPrepared
	case err != nil:
		return p, err
	}
	if p.lsn, err = wal.ParseLSN(lsn); err != nil {
		return p, err
	}
	return p, json.Unmarshal([]byte(shape), &p.shape)
}

func (m *Mover) writeProgress(ctx context.Context, conn *pgx.Conn, p progress) error {
	shape, err := json.Marshal(p.shape)
	if err != nil {
		return err
	}
	const write = `INSERT INTO shardproxy.progress (name, lsn, started, copied, shape) VALUES ($1, $2::text::pg_lsn, $3, $4, $5)
		ON CONFLICT (name) DO UPDATE SET lsn = EXCLUDED.lsn, started = shardproxy.progress.started` +
		` OR EXCLUDED.started, copied = EXCLUDED.copied, shape = EXCLUDED.shape, updated_at = now()`
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		// The progress is only written before a stream begins. The rows that a copy has left out must stay doubtful at its end.
		if !p.started || !p.copied {
			if _, err := tx.Exec(ctx, "DELETE FROM shardproxy.progress_doubtful WHERE name = $1", m.name); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, write, m.name, p.lsn.String(), p.started, p.copied, string(shape))
		return err
	})
}

// Ready reports whether the target has a progress row of the move, and the copy has finished.
func (m *Mover) Ready(ctx context.Context) (bool, error) {
	conn, err := m.connect(ctx, Target)
	if err != nil {
		return false, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	p, err := m.readProgress(ctx, conn)
	if errors.Is(err, ErrNotPrepared) {
		return false, nil
	}
	return p.copied, err
}
