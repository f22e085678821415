package catalog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Lease is the right of one proxy, the coordinator, to carry out moves. The clock of the database decides when it ends. So the holder must count its time
// from the moment before it asked for the lease. Each write under a lease has the lease's token. So if another proxy has taken over, and the holder does
// not know it yet, its writes are refused.
type Lease struct {
	Holder string
	Token  uint64 // grows with each holder
}

// ErrLeaseLost says that another proxy has become the coordinator. Nothing was written.
var ErrLeaseLost = errors.New("another proxy has become the coordinator of moves")

// ErrLeaseHeld says that another proxy is the coordinator.
type ErrLeaseHeld struct {
	Holder string
	For    time.Duration // how long its lease still lasts, unless it is renewed
}

func (e ErrLeaseHeld) Error() string {
	return fmt.Sprintf("proxy %s coordinates moves, for %v at least", e.Holder, e.For)
}

// TakeLease makes holder the coordinator for a time. If there is a lease that has not ended, the error is ErrLeaseHeld, even if its holder has the same name:
// that may be an earlier process of this proxy, which still works.
func (c *Catalog) TakeLease(ctx context.Context, holder string, lasts time.Duration) (Lease, error) {
	return transactFor(ctx, c, readWrite, "taking the coordinator's lease", func(tx pgx.Tx) (Lease, error) {
		if _, err := readHead(ctx, tx); err != nil {
			return Lease{}, err
		}
		const take = `UPDATE shardproxy.coordinator SET holder = $1, token = token + 1, expires_at = clock_timestamp() + $2, progress = NULL
			WHERE expires_at <= clock_timestamp() RETURNING token`
		var token int64
		err := tx.QueryRow(ctx, take, holder, lasts).Scan(&token)
		if errors.Is(err, pgx.ErrNoRows) {
			return Lease{}, heldBy(ctx, tx)
		}
		return Lease{holder, uint64(token)}, err
	})
}

func heldBy(ctx context.Context, tx pgx.Tx) error {
	var held ErrLeaseHeld
	const query = "SELECT holder, greatest(expires_at - clock_timestamp(), interval '0') FROM shardproxy.coordinator"
	if err := tx.QueryRow(ctx, query).Scan(&held.Holder, &held.For); err != nil {
		return err
	}
	return held
}

// RenewLease makes a lease last longer, never shorter. A lease that has ended can still be renewed, unless another proxy has taken it.
// progress is a JSON document that Progress returns; nil keeps the last one.
func (c *Catalog) RenewLease(ctx context.Context, l Lease, lasts time.Duration, progress []byte) error {
	return c.setLease(ctx, "renewing the coordinator's lease", l, lasts, progress)
}

// Progress is what the catalog knows of the coordinator's work.
type Progress struct {
	Holder string        // of the last lease
	Left   time.Duration // of the lease; 0: there is no coordinator
	Report []byte        // as stored by RenewLease; nil if there is no coordinator, or if it has stored nothing
	Open   bool          // the journal has moves under way
}

// Progress returns the present Progress.
func (c *Catalog) Progress(ctx context.Context) (Progress, error) {
	return transactFor(ctx, c, readOnly, "reading the progress of moves", func(tx pgx.Tx) (p Progress, err error) {
		const query = `SELECT holder, greatest(expires_at, now()) - now(), CASE WHEN expires_at > now() THEN progress::text END,
			EXISTS (SELECT FROM shardproxy.moves WHERE NOT done) FROM shardproxy.coordinator`
		err = tx.QueryRow(ctx, query).Scan(&p.Holder, &p.Left, &p.Report, &p.Open)
		return p, err
	})
}

// EndLease ends a lease, so that another proxy can take it at once.
func (c *Catalog) EndLease(ctx context.Context, l Lease) error {
	return c.setLease(ctx, "ending the coordinator's lease", l, 0, nil)
}

func (c *Catalog) setLease(ctx context.Context, what string, l Lease, lasts time.Duration, progress []byte) error {
	return c.write(ctx, what, func(tx pgx.Tx) error {
		const set = `UPDATE shardproxy.coordinator SET progress = coalesce($3::text::jsonb, progress),
			expires_at = CASE WHEN $1 = interval '0' THEN clock_timestamp() ELSE greatest(expires_at, clock_timestamp() + $1) END WHERE token = $2`
		var text *string
		if progress != nil {
			s := string(progress)
			text = &s
		}
		tag, err := tx.Exec(ctx, set, lasts, int64(l.Token), text)
		if err == nil && tag.RowsAffected() == 0 {
			return ErrLeaseLost
		}
		return err
	})
}

// checkLease returns ErrLeaseLost if another proxy has taken the lease. Otherwise no proxy can take it until the transaction has ended.
func checkLease(ctx context.Context, tx pgx.Tx, l Lease) error {
	var one bool
	err := tx.QueryRow(ctx, "SELECT one FROM shardproxy.coordinator WHERE token = $1 FOR SHARE", int64(l.Token)).Scan(&one)
	if errors.Is(err, pgx.ErrNoRows) {
		return ErrLeaseLost
	}
	return err
}
