package place

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

// settings make values pass as text without loss.
// Their lock_timeout ends a wait of this session before PostgreSQL looks for a deadlock, whose victim could be a client.
const settings = `SET shardproxy.read = 'primary'; SET client_encoding = 'UTF8'; SET datestyle = 'ISO'; ` +
	`SET intervalstyle = 'postgres'; SET extra_float_digits = 3;
	SET standard_conforming_strings = on; SET row_security = off; SET default_transaction_isolation = 'read committed'; SET client_min_messages = warning;
	SET jit = off; SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0; SET lock_timeout = '` + lockTime + `'`

const lockTime = "200ms"

// How long a step is tried again while the locks of clients block it. The exchange may have to wait for the end of a dump.
const (
	patience         = time.Minute
	exchangePatience = 24 * time.Hour
)

// conn is a session of a proxy.
type conn struct{ *pgconn.PgConn }

func connect(ctx context.Context, cfg *pgconn.Config) (conn, error) {
	cfg = cfg.Copy()
	cfg.OnNotice = nil
	pg, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return conn{}, err
	}
	c := conn{pg}
	if err := c.exec(ctx, settings); err != nil {
		c.close(ctx)
		return conn{}, err
	}
	return c, nil
}

func (c conn) close(ctx context.Context) { _ = c.Close(context.WithoutCancel(ctx)) }

// exec runs statements one after the other.
func (c conn) exec(ctx context.Context, statements ...string) error {
	for _, sql := range statements {
		if err := c.Exec(ctx, sql).Close(); err != nil {
			return err
		}
	}
	return nil
}

// each calls see for each row of a query, while the rows come.
func (c conn) each(ctx context.Context, sql string, see func(values [][]byte) error) error {
	results := c.Exec(ctx, sql)
	for results.NextResult() {
		for rows := results.ResultReader(); rows.NextRow(); {
			if err := see(rows.Values()); err != nil {
				return err // the session is of no more use
			}
		}
	}
	return results.Close()
}

// rows returns the rows of a query. NULL is "".
func (c conn) rows(ctx context.Context, sql string) (rows [][]string, err error) {
	err = c.each(ctx, sql, func(values [][]byte) error {
		row := make([]string, len(values))
		for i, v := range values {
			row[i] = string(v)
		}
		rows = append(rows, row)
		return nil
	})
	return rows, err
}

// patiently runs a step again while it fails because of other transactions. The step must leave no transaction open.
// Clients may wait behind each attempt, so each pause is longer than the attempt before.
func patiently(ctx context.Context, limit time.Duration, step func() error) error {
	for end := time.Now().Add(limit); ; {
		began := time.Now()
		err := step()
		if !contended(err) || time.Now().After(end) {
			return err
		}
		if err := sleep.For(ctx, min(5*time.Since(began), patience/2)); err != nil {
			return err
		}
	}
}

// contended reports whether a statement failed because of other transactions.
func contended(err error) bool { return sqlstate.Is(err, "55P03", "40001", "40P01") }

// outdated reports whether rows were refused that may be older or newer than others in the new tables.
func outdated(err error) bool { return contended(err) || sqlstate.Is(err, "23503", "23505", "23P01") }

// onShard adds the hint by which the proxy runs a statement unchanged on one shard.
func onShard(shard, sql string) string { return "/* shardproxy: shard=" + shard + " */ " + sql }

// names gives columns as a list in SQL, each behind a prefix.
func names(prefix string, columns []string) string {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = prefix + topology.Identifier(c)
	}
	return strings.Join(list, ", ")
}
