package fence

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// While a transaction waits for a lock on a table, all later writers of the table wait behind it. So the wait is
// short: after ErrBusy, the caller tries again when those writers have gone on.
const (
	lockTime     = 150 * time.Millisecond // longest wait for the lock on one table
	locksTime    = 300 * time.Millisecond // longest wait for the locks on all tables together
	rollbackTime = 5 * time.Second        // longest wait for the answer to ROLLBACK
)

// transaction runs statements on a shard, between BEGIN and COMMIT.
type transaction struct {
	query  inspect.Query
	locked []topology.TableName // the tables that it has tried to lock
}

// change runs f in a transaction, and rolls it back if f fails. Only one change of the fence runs at a time.
func change(ctx context.Context, query inspect.Query, f func(tx *transaction) error) error {
	return inTransaction(ctx, query, beginChange, f)
}

var beginChange = []string{
	"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE",
	searchPath,
	// synchronous_commit must be on: a crash of the shard must not undo a fence. check_function_bodies is off,
	// because the validator would read long bodies a second time.
	"SELECT set_config('lock_timeout', '" + milliseconds(lockTime) + "', true), set_config('check_function_bodies', 'off', true)," +
		" set_config('idle_in_transaction_session_timeout', '" + milliseconds(IdleMax) + "', true)," +
		" CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END",
	"SELECT pg_advisory_xact_lock(" + strconv.FormatInt(changesLock, 10) + ")",
}

// inReadTransaction runs f in a read-only transaction with one snapshot.
func inReadTransaction(ctx context.Context, query inspect.Query, f func(tx *transaction) error) error {
	return inTransaction(ctx, query, []string{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", searchPath}, f)
}

// searchPath lets the rest of a transaction call functions without their schema. Trigger definitions are read, and
// schemas loaded, with the same search_path. To compile the queries for a schema would take seconds on each shard.
const searchPath = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off"

func inTransaction(ctx context.Context, query inspect.Query, begin []string, f func(tx *transaction) error) (err error) {
	tx := &transaction{query: query}
	defer func() {
		if err != nil {
			err = tx.giveUp(ctx, err)
		}
	}()
	if err = tx.run(ctx, begin...); err != nil {
		return err
	}
	if err = f(tx); err != nil {
		return err
	}
	return tx.run(ctx, "COMMIT")
}

// rollback ignores the answer: if the connection is broken, the server rolls back by itself.
func (tx *transaction) rollback(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timelimit.Of(rollbackTime))
	defer cancel()
	_, _ = tx.query(ctx, "ROLLBACK")
}

// run executes statements whose results do not matter. It takes one round trip, because clients may be waiting.
func (tx *transaction) run(ctx context.Context, statements ...string) error {
	if len(statements) == 0 {
		return nil
	}
	_, err := tx.query(ctx, strings.Join(statements, "; "))
	return wrapBusy(ctx, err, false)
}

// rows returns the rows of a query, and an error if one does not have this number of columns.
func (tx *transaction) rows(ctx context.Context, columns int, sql string) ([][]string, error) {
	rows, err := tx.query(ctx, sql)
	if err != nil {
		return nil, wrapBusy(ctx, err, false)
	}
	for _, row := range rows {
		if len(row) != columns {
			return nil, fmt.Errorf("a row has %d values instead of %d", len(row), columns)
		}
	}
	return rows, nil
}

// lock waits until no session writes to the tables, their partitions and children, and then keeps new writers
// waiting. A session that has locked rows (FOR UPDATE) counts as a writer, because its lock would mean nothing on the
// shard that owns the rows next.
func (tx *transaction) lock(ctx context.Context, tables []topology.TableName) error {
	if len(tables) == 0 {
		return nil
	}
	tx.locked = tables
	_, err := tx.query(ctx, lockSQL(tables))
	return wrapBusy(ctx, err, true)
}

// lockAndCommit does lock and COMMIT in one round trip, because writers wait as long as the lock is held. SAVEPOINT
// comes first: it fails if the transaction does not exist any more, and then nothing after it runs.
func (tx *transaction) lockAndCommit(ctx context.Context, tables []topology.TableName) error {
	tx.locked = tables
	sql := "SAVEPOINT there; "
	if len(tables) > 0 {
		sql += lockSQL(tables) + "; "
	}
	_, err := tx.query(ctx, sql+"COMMIT")
	return wrapBusy(ctx, err, true)
}

// lockSQL limits the time by statement_timeout, which PostgreSQL 13 and later apply to each statement of a simple
// Query.
func lockSQL(tables []topology.TableName) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.SQL()
	}
	return "SET LOCAL statement_timeout = " + milliseconds(locksTime) +
		"; LOCK TABLE " + strings.Join(names, ", ") + " IN EXCLUSIVE MODE; SET LOCAL statement_timeout = 0"
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
