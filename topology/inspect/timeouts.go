package inspect

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// NoTransactionTimeout is SQL that switches transaction_timeout off for the rest of a transaction. It returns no rows. A plain SET would be an error before
// PostgreSQL 17, which does not know that setting.
const NoTransactionTimeout = noTransactionTimeout + "true) IS NULL END;"

// It uses CASE, because PostgreSQL may evaluate the conditions of AND in any order.
const noTransactionTimeout = `SELECT WHERE CASE WHEN pg_catalog.current_setting('transaction_timeout', true) <> '0'` +
	` THEN pg_catalog.set_config('transaction_timeout', '0', `

// WithoutTimeouts switches off, for the sessions of cfg, all timeouts that the role, the database or the server has set, because these sessions work for long.
func WithoutTimeouts(cfg *pgconn.Config) {
	for _, name := range []string{"statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "idle_session_timeout"} {
		cfg.RuntimeParams[name] = "0"
	}
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		_, err := conn.Exec(ctx, noTransactionTimeout+"false) IS NULL END").ReadAll()
		return err
	}
}
