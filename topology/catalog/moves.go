package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"shardproxy/topology"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ErrMoveConflict says that the journal does not have the revision of a move that the new one should follow. Nothing was written. The caller must load the
// move again.
var ErrMoveConflict = errors.New("the journal has another revision of the move")

// ErrMoveOverlap says that another move has some of the key hashes already.
var ErrMoveOverlap = errors.New("some of these key hashes are moving already; `shardctl moves` shows them")

const movesChannel = "shardproxy_moves"

// AddMoves adds new moves to the journal, all or none, and notifies the coordinator. It sets the IDs and revisions of the records.
func (c *Catalog) AddMoves(ctx context.Context, records []topology.MoveRecord) error {
	return c.write(ctx, "adding moves to the journal", func(tx pgx.Tx) error {
		if _, err := readHead(ctx, tx); err != nil {
			return err
		}
		for i := range records {
			if err := insertMove(ctx, tx, &records[i]); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, "SELECT pg_notify($1, '')", movesChannel)
		return err
	})
}

func insertMove(ctx context.Context, tx pgx.Tx, r *topology.MoveRecord) error {
	const move = `INSERT INTO shardproxy.moves (kind, source, target, phase, epoch, error, actor, state, rev)
		VALUES ($1, $2, $3, $4, $5, $6, $7, $8, 1) RETURNING id, rev`
	err := tx.QueryRow(ctx, move, r.Kind, r.Source, r.Target, r.Phase, int64(r.Epoch), r.Error, r.Actor, []byte(r.State)).Scan(&r.ID, &r.Rev)
	if err != nil {
		return err
	}
	const ranges = "INSERT INTO shardproxy.move_ranges (move_id, first, last) SELECT $1, u.first, u.last FROM unnest($2::bigint[], $3::bigint[]) u(first, last)"
	_, err = tx.Exec(ctx, ranges, r.ID, firsts(r.Ranges), lasts(r.Ranges))
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.ConstraintName == "move_ranges_do_not_overlap" {
		return ErrMoveOverlap
	}
	return err
}

// SaveMove writes the next revision of a move. If the outcome of a call is not known, it may be repeated. If another proxy writes the move, the error is
// ErrLeaseLost or ErrMoveConflict.
func (c *Catalog) SaveMove(ctx context.Context, l Lease, r topology.MoveRecord) error {
	return c.write(ctx, fmt.Sprintf("journalling move %d", r.ID), func(tx pgx.Tx) error {
		if err := checkLease(ctx, tx, l); err != nil {
			return err
		}
		return updateMove(ctx, tx, l, &r, 0)
	})
}

// updateMove replaces the last revision of a move. flip is the epoch of a flip, or 0.
func updateMove(ctx context.Context, tx pgx.Tx, l Lease, r *topology.MoveRecord, flip topology.Epoch) error {
	const update = `UPDATE shardproxy.moves SET phase = $2, epoch = $3, flipped = coalesce(nullif($4::bigint, 0), flipped), error = $5, state = $6,
			token = $7, rev = $8, updated_at = clock_timestamp()
		WHERE id = $1 AND rev = $8 - 1`
	tag, err := tx.Exec(ctx, update, r.ID, r.Phase, int64(r.Epoch), int64(flip), r.Error, []byte(r.State), int64(l.Token), r.Rev)
	if err != nil {
		return err
	}
	if tag.RowsAffected() == 0 {
		return sameMove(ctx, tx, l, r)
	}
	_, err = tx.Exec(ctx, "UPDATE shardproxy.move_ranges SET open = false WHERE move_id = $1 AND open AND (SELECT done FROM shardproxy.moves WHERE id = $1)",
		r.ID)
	return err
}

// sameMove returns nil if the journal has exactly r already, so that an earlier call has written it.
func sameMove(ctx context.Context, tx pgx.Tx, l Lease, r *topology.MoveRecord) error {
	const query = `SELECT EXISTS (SELECT FROM shardproxy.moves
		WHERE id = $1 AND rev = $2 AND token = $3 AND phase = $4 AND epoch = $5 AND error = $6 AND state = $7::jsonb)`
	var same bool
	err := tx.QueryRow(ctx, query, r.ID, r.Rev, int64(l.Token), r.Phase, int64(r.Epoch), r.Error, []byte(r.State)).Scan(&same)
	if err == nil && !same {
		return ErrMoveConflict
	}
	return err
}

// CommitForMove is Commit for a change that a move needs besides its flip. It is refused if the lease is lost, or if the journal has another revision of
// the move. So a request that comes late changes nothing.
func (c *Catalog) CommitForMove(
	ctx context.Context, base *topology.Snapshot, change topology.Change, l Lease, move, rev int64, who Actor,
) (*topology.Snapshot, error) {
	return c.commitWith(ctx, base, change, who, func(tx pgx.Tx) error {
		if err := checkLease(ctx, tx, l); err != nil {
			return err
		}
		var found int64
		err := tx.QueryRow(ctx, "SELECT rev FROM shardproxy.moves WHERE id = $1 FOR SHARE", move).Scan(&found)
		if errors.Is(err, pgx.ErrNoRows) || err == nil && found != rev {
			return ErrMoveConflict
		}
		return err
	})
}

// FlipMove is Commit for the flip of a move. In the same transaction it writes the next revision of the move, so that map and journal always agree. If the
// outcome of a call is not known, it may be repeated with the same base.
func (c *Catalog) FlipMove(
	ctx context.Context, base *topology.Snapshot, change topology.Change, l Lease, r topology.MoveRecord, who Actor,
) (*topology.Snapshot, error) {
	next, err := c.commitWith(ctx, base, change, who, func(tx pgx.Tx) error {
		if err := checkLease(ctx, tx, l); err != nil {
			return err
		}
		return updateMove(ctx, tx, l, &r, base.Epoch+1)
	})
	if errors.As(err, new(ErrConflict)) {
		return c.flippedBefore(ctx, base, change, l, r, err)
	}
	return next, err
}

// flippedBefore finds out whether the conflict only means that an earlier call has made the same change.
func (c *Catalog) flippedBefore(
	ctx context.Context, base *topology.Snapshot, change topology.Change, l Lease, r topology.MoveRecord, conflict error,
) (*topology.Snapshot, error) {
	err := c.transact(ctx, readOnly, func(tx pgx.Tx) error { return sameMove(ctx, tx, l, &r) })
	switch {
	case errors.Is(err, ErrMoveConflict):
		return nil, conflict
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return base.Apply(change)
}

// LoadMoves returns the moves under way, in the order in which they were added. If all is true, it also returns those that have ended.
func (c *Catalog) LoadMoves(ctx context.Context, all bool) ([]topology.MoveRecord, error) {
	return transactFor(ctx, c, readOnly, "reading the journal of moves", func(tx pgx.Tx) ([]topology.MoveRecord, error) {
		if _, err := readHead(ctx, tx); err != nil {
			return nil, err
		}
		return readMoves(ctx, tx, all)
	})
}

func readMoves(ctx context.Context, tx pgx.Tx, all bool) (records []topology.MoveRecord, err error) {
	const query = `SELECT m.id, m.rev, m.kind, m.source, m.target, m.phase, m.done, m.epoch, coalesce(m.flipped, 0), m.error, m.actor, m.state,
			m.created_at, m.updated_at, r.firsts, r.lasts
		FROM shardproxy.moves m LEFT JOIN LATERAL (
			SELECT array_agg(first ORDER BY first) AS firsts, array_agg(last ORDER BY first) AS lasts
			FROM shardproxy.move_ranges WHERE move_id = m.id) r ON true
		WHERE $1 OR NOT m.done ORDER BY m.id`
	rows, err := tx.Query(ctx, query, all)
	if err != nil {
		return nil, err
	}
	var r topology.MoveRecord
	var epoch, flipped int64
	var state []byte
	var starts, lasts []int64
	into := []any{
		&r.ID, &r.Rev, &r.Kind, &r.Source, &r.Target, &r.Phase, &r.Done, &epoch, &flipped, &r.Error, &r.Actor, &state,
		&r.CreatedAt, &r.UpdatedAt, &starts, &lasts,
	}
	_, err = pgx.ForEachRow(rows, into, func() error {
		r.Epoch, r.Flipped, r.State = topology.Epoch(epoch), topology.Epoch(flipped), append(json.RawMessage(nil), state...)
		r.Ranges = make([]topology.KeyRange, len(starts))
		for i := range starts {
			r.Ranges[i] = rangeOf(starts[i], lasts[i])
		}
		records = append(records, r)
		return nil
	})
	return records, err
}
