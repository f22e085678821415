package catalog

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// MoveOrder is an operator's order for a move. Any proxy may store it in the catalog, where the coordinator reads it.
type MoveOrder struct {
	ID   int64
	Move int64
	What string // abort, pause, resume, reverse or finish
	Who  Actor
}

// AddMoveOrder stores an order for the coordinator, and returns its number.
func (c *Catalog) AddMoveOrder(ctx context.Context, move int64, what string, who Actor) (id int64, err error) {
	err = c.transact(ctx, readWrite, func(tx pgx.Tx) error {
		const insert = "INSERT INTO shardproxy.move_orders (move_id, what, actor, origin) VALUES ($1, $2, $3, $4) RETURNING id"
		if err := tx.QueryRow(ctx, insert, move, what, who.User, who.From).Scan(&id); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "SELECT pg_notify($1, '')", movesChannel)
		return err
	})
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.ConstraintName == "move_orders_move_id_fkey" {
		return 0, fmt.Errorf("there is no move %d; `shardctl moves --all` lists them", move)
	}
	if err != nil {
		return 0, fmt.Errorf("ordering move %d to %s: %w", move, what, err)
	}
	return id, nil
}

// MoveOrders returns the orders without an answer, the oldest first.
func (c *Catalog) MoveOrders(ctx context.Context) ([]MoveOrder, error) {
	return transactFor(ctx, c, readOnly, "reading the orders for moves", func(tx pgx.Tx) ([]MoveOrder, error) {
		rows, err := tx.Query(ctx, "SELECT id, move_id, what, actor, origin FROM shardproxy.move_orders WHERE answered_at IS NULL ORDER BY id")
		if err != nil {
			return nil, err
		}
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) (o MoveOrder, err error) {
			return o, row.Scan(&o.ID, &o.Move, &o.What, &o.Who.User, &o.Who.From)
		})
	})
}

// AnswerMoveOrder stores the answer to an order. refusal says why the order is refused; "": it was carried out. If there is an answer already, that one stays.
func (c *Catalog) AnswerMoveOrder(ctx context.Context, l Lease, id int64, refusal string) error {
	return c.write(ctx, fmt.Sprintf("answering order %d", id), func(tx pgx.Tx) error {
		if err := checkLease(ctx, tx, l); err != nil {
			return err
		}
		const update = "UPDATE shardproxy.move_orders SET answered_at = clock_timestamp(), refusal = nullif($2, '') WHERE id = $1 AND answered_at IS NULL"
		_, err := tx.Exec(ctx, update, id, refusal)
		return err
	})
}

// MoveOrderAnswer returns whether an order has an answer, and why it was refused.
func (c *Catalog) MoveOrderAnswer(ctx context.Context, id int64) (answered bool, refusal string, err error) {
	err = c.transact(ctx, readOnly, func(tx pgx.Tx) error {
		const query = "SELECT answered_at IS NOT NULL, coalesce(refusal, '') FROM shardproxy.move_orders WHERE id = $1"
		return tx.QueryRow(ctx, query, id).Scan(&answered, &refusal)
	})
	if err != nil {
		return false, "", fmt.Errorf("asking what became of order %d: %w", id, err)
	}
	return answered, refusal, nil
}
