package catalog

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/topology"

	"github.com/jackc/pgx/v5"
)

// Commit applies a change to base, which must be the newest snapshot, and stores the result in one transaction. If the catalog
// has another epoch, Commit changes nothing and returns ErrConflict.
//
// If the connection breaks during the COMMIT, Commit asks the catalog whether the change was made. If that fails, too, it returns
// ErrOutcomeUnknown.
func (c *Catalog) Commit(ctx context.Context, base *topology.Snapshot, change topology.Change, who Actor) (*topology.Snapshot, error) {
	return c.commitWith(ctx, base, change, who, nil)
}

// commitWith is Commit. If also is not nil, it runs in the same transaction: both happen or neither. Changes of moves use the connection of Warm, if there
// is one.
func (c *Catalog) commitWith(
	ctx context.Context, base *topology.Snapshot, change topology.Change, who Actor, also func(tx pgx.Tx) error,
) (*topology.Snapshot, error) {
	next, err := base.Apply(change)
	if err != nil {
		return nil, err
	}
	ended := false // the COMMIT may have been sent
	commit := func(tx pgx.Tx) error {
		err := store(ctx, tx, base, next, change, who)
		if err == nil && also != nil {
			err = also(tx)
		}
		ended = err == nil
		return err
	}
	if also != nil {
		err = c.transactWarm(ctx, commit)
	} else {
		err = c.transact(ctx, readWrite, commit)
	}
	if err != nil && ended && !refusedByServer(err) {
		err = c.resolve(ctx, next, who, err)
	}
	if err != nil {
		return nil, fmt.Errorf("%v: %w", change, err)
	}
	return next, nil
}

// ErrOutcomeUnknown says that it is not known whether a change was made. The caller must load the topology to find out.
var ErrOutcomeUnknown = errors.New("the catalog could not be asked whether the change was made")

// resolve finds out whether our transaction was committed, although it ended with err.
func (c *Catalog) resolve(ctx context.Context, next *topology.Snapshot, who Actor, err error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
	defer cancel()
	made := false
	failed := c.transact(ctx, readOnly, func(tx pgx.Tx) error {
		const query = "SELECT EXISTS (SELECT FROM shardproxy.changes WHERE epoch = $1 AND checksum = $2 AND actor = $3 AND origin = $4)"
		return tx.QueryRow(ctx, query, int64(next.Epoch), int64(next.Checksum()), who.User, who.From).Scan(&made)
	})
	switch {
	case failed != nil:
		return fmt.Errorf("%w: %w: %w", ErrOutcomeUnknown, err, failed)
	case made:
		return nil
	}
	return err
}

// store writes the differences between base and next. The first statement locks the head of the catalog, so that there is only one change at
// a time. It finds no row if another change came first.
func store(ctx context.Context, tx pgx.Tx, base, next *topology.Snapshot, change topology.Change, who Actor) error {
	head, err := readHead(ctx, tx)
	if err != nil {
		return err
	}
	if head.cluster != base.Cluster {
		return topology.ErrOtherCluster{Cluster: head.cluster}
	}
	const cas = `UPDATE shardproxy.meta SET epoch = $1, checksum = $2, key_columns = $3, refuse_unlisted = $4 WHERE epoch = $5 AND checksum = $6`
	tag, err := tx.Exec(ctx, cas, int64(next.Epoch), int64(next.Checksum()), notNil(next.Rules.Columns),
		next.Rules.RefuseUnlisted, int64(base.Epoch), int64(base.Checksum()))
	if err != nil {
		return err
	}
	if tag.RowsAffected() == 0 {
		if head, err = readHead(ctx, tx); err != nil {
			return err
		}
		if head.epoch == base.Epoch {
			return fmt.Errorf("the catalog and this proxy disagree on epoch %d (checksums %016x and %016x): load the topology again",
				base.Epoch, head.checksum, base.Checksum())
		}
		return ErrConflict{Have: head.epoch, Want: base.Epoch}
	}
	d := difference(base, next)
	if err := d.storeRules(ctx, tx, next); err != nil {
		return err
	}
	batch := &pgx.Batch{} // all statements in one round trip, because clients may wait for the change
	d.queue(batch, next)
	queueChange(batch, next, next.Delta(change).Encode(), change.String(), who)
	batch.Queue("SET CONSTRAINTS ALL IMMEDIATE") // so that a violated constraint fails here and not in the COMMIT
	return tx.SendBatch(ctx, batch).Close()
}

// Epoch reads the newest epoch.
func (c *Catalog) Epoch(ctx context.Context) (topology.Epoch, error) {
	return transactFor(ctx, c, readOnly, "asking the catalog for its epoch", func(tx pgx.Tx) (topology.Epoch, error) {
		head, err := readHead(ctx, tx)
		return head.epoch, err
	})
}
