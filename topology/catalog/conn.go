package catalog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology/inspect"
)

const (
	// sparePatience is how long a kept connection may take to begin a transaction. After that it counts as broken: the server may be gone, or a
	// firewall may have dropped the connection, without an error.
	sparePatience = time.Second
	// spareWait is how long a call waits while another call uses the kept connection. Then it opens a connection of its own.
	spareWait = 100 * time.Millisecond
)

// spare keeps a connection from one call to the next. It does so until end is called.
type spare struct {
	open atomic.Bool
	turn chan struct{} // has an element while a call uses conn
	conn *pgx.Conn     // only the call that has the turn may use it; nil: there is none yet, or it has broken
}

func newSpare() *spare { return &spare{turn: make(chan struct{}, 1)} }

// claim gives the turn to a call, which must call free at its end.
// It returns false if another call has the turn for longer than wait, or if no connection is to be kept.
func (s *spare) claim(wait time.Duration) bool {
	if !s.open.Load() {
		return false
	}
	select {
	case s.turn <- struct{}{}:
		return true
	default:
	}
	select {
	case s.turn <- struct{}{}:
		return true
	case <-time.After(wait):
		return false
	}
}

func (s *spare) free() {
	<-s.turn
	if !s.open.Load() {
		s.end()
	}
}

// end closes the connection, and keeps none from now on. If a call uses the connection, that call closes it.
func (s *spare) end() {
	s.open.Store(false)
	select {
	case s.turn <- struct{}{}:
		s.drop()
		<-s.turn
	default:
	}
}

// drop closes the connection. The caller must have the turn.
func (s *spare) drop() {
	if s.conn != nil {
		closeConn(context.Background(), s.conn)
		s.conn = nil
	}
}

// transact runs f in a transaction on the kept connection. The caller must have the turn. done is false if there is no such connection, or if it has
// broken since the last call. Then f has not run.
func (s *spare) transact(ctx context.Context, options pgx.TxOptions, f func(tx pgx.Tx) error) (done bool, err error) {
	if s.conn == nil {
		return false, nil
	}
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(sparePatience, cancel)
	err = pgx.BeginTxFunc(limited, s.conn, options, func(tx pgx.Tx) error {
		if done = late.Stop(); !done {
			return limited.Err()
		}
		return f(tx)
	})
	late.Stop()
	if !done {
		s.drop()
		return ctx.Err() != nil, ctx.Err()
	}
	s.check(err)
	return true, err
}

// check drops the connection if it must not be used again after err. That is also so if the server has refused something: it may not be the
// primary any more, or its tables may have been restored from a backup.
func (s *spare) check(err error) {
	if s.conn.IsClosed() || refusedByServer(err) {
		s.drop()
	}
}

// Warm opens a connection for the changes of a cutover (CommitForMove, FlipMove), because clients wait for these. The connection is kept until Cool.
func (c *Catalog) Warm(ctx context.Context) error {
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	c.warm.open.Store(true)
	if !c.warm.claim(0) {
		closeConn(ctx, conn)
		return nil
	}
	defer c.warm.free()
	c.warm.drop()
	c.warm.conn = conn
	return nil
}

// Cool closes the connection of Warm.
func (c *Catalog) Cool() { c.warm.end() }

// connect opens a connection. The caller must close it.
func (c *Catalog) connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.ConnectConfig(ctx, c.cfg)
}

// RefusedLogin reports whether err says that the server refuses the login of a role: by the password or by its pg_hba.conf.
func RefusedLogin(err error) bool { return sqlstate.Is(err, "28P01", "28000") }

// Refusal returns a text that names the catalog and the user, if err says that the catalog refuses the login. For other errors it returns "".
func (c *Catalog) Refusal(err error) string {
	var refused *pgconn.PgError
	if !errors.As(err, &refused) || !RefusedLogin(refused) {
		return ""
	}
	return fmt.Sprintf("the catalog at %s refuses user %s: %s (%s)",
		net.JoinHostPort(c.cfg.Host, strconv.Itoa(int(c.cfg.Port))), c.cfg.User, refused.Message, refused.Code)
}

// closeConn closes a connection properly, even if the caller's context has ended. It does not wait long for the server.
func closeConn(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}

// transact runs f in a transaction.
func (c *Catalog) transact(ctx context.Context, options pgx.TxOptions, f func(tx pgx.Tx) error) error {
	keeps := c.kept.claim(spareWait)
	if keeps {
		defer c.kept.free()
		if done, err := c.kept.transact(ctx, options, f); done {
			return err
		}
	}
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	if !keeps {
		defer closeConn(ctx, conn)
		return pgx.BeginTxFunc(ctx, conn, options, f)
	}
	c.kept.conn = conn
	err = pgx.BeginTxFunc(ctx, conn, options, f)
	c.kept.check(err)
	return err
}

// Ask runs f with a connection of its own to the catalog's database.
func (c *Catalog) Ask(ctx context.Context, f func(query inspect.Query) error) error {
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	return f(inspect.Over(conn.PgConn()))
}

// transactWarm is transact on the connection of Warm, if there is one.
func (c *Catalog) transactWarm(ctx context.Context, f func(tx pgx.Tx) error) error {
	if c.warm.claim(0) {
		defer c.warm.free()
		if done, err := c.warm.transact(ctx, readWrite, f); done {
			return err
		}
	}
	return c.transact(ctx, readWrite, f)
}

// beginning returns the options of a transaction. They send the BEGIN and all settings in one message.
// The search path only has the system schemas, because all other names have their schema, and there are timeouts.
func beginning(begin string) pgx.TxOptions {
	settings := fmt.Sprintf("SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL lock_timeout = %d; SET LOCAL jit = off", lockTimeout.Milliseconds())
	return pgx.TxOptions{BeginQuery: begin + "; " + settings + "; " + waitForDisk}
}

// waitForDisk switches synchronous_commit on if it is off. Otherwise the server could lose its last commits in a crash, and then give the same epoch to
// another change. Other values stay as they are.
const waitForDisk = "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"

// transactFor is transact for an f that has a result. An error begins with doing, and comes with the zero result.
func transactFor[T any](ctx context.Context, c *Catalog, options pgx.TxOptions, doing string, f func(tx pgx.Tx) (T, error)) (result T, err error) {
	err = c.transact(ctx, options, func(tx pgx.Tx) (err error) {
		result, err = f(tx)
		return err
	})
	if err != nil {
		var none T
		return none, fmt.Errorf("%s: %w", doing, err)
	}
	return result, nil
}

// write is transact for an f that writes. An error begins with doing.
func (c *Catalog) write(ctx context.Context, doing string, f func(tx pgx.Tx) error) error {
	if err := c.transact(ctx, readWrite, f); err != nil {
		return fmt.Errorf("%s: %w", doing, err)
	}
	return nil
}
