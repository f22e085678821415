package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"
)

const (
	consoleDatabase = "shardproxy"
	connectTimeout  = 5 * time.Second // unless the DSN has another one
	commandTimeout  = time.Minute     // the console itself ends a change after half of this time
)

// query runs a command of the console.
func (c *client) query(cmd *cobra.Command, sql string) (*table, error) {
	return c.queryWithin(cmd, sql, commandTimeout)
}

func (c *client) queryWithin(cmd *cobra.Command, sql string, timeout time.Duration) (*table, error) {
	tables, err := c.queryAll(cmd, sql, timeout)
	if err != nil {
		return nil, err
	}
	return &tables[0], nil
}

// queryAll runs several commands of the console, and returns a table for each.
func (c *client) queryAll(cmd *cobra.Command, sql string, timeout time.Duration) (tables []table, err error) {
	err = c.connected(cmd, timeout, func(ctx context.Context, conn *pgconn.PgConn) error {
		results := conn.Exec(ctx, sql)
		for results.NextResult() {
			tables = append(tables, readTable(results.ResultReader()))
		}
		return results.Close()
	})
	if err != nil {
		return nil, err
	}
	return tables, nil
}

// queryOne runs one command of the console. The console refuses a text with several commands, so sql may come from
// the user.
func (c *client) queryOne(cmd *cobra.Command, sql string, timeout time.Duration) (*table, error) {
	var t table
	err := c.connected(cmd, timeout, func(ctx context.Context, conn *pgconn.PgConn) error {
		result := conn.ExecParams(ctx, sql, nil, nil, nil, nil)
		t = readTable(result)
		_, err := result.Close()
		return err
	})
	if err != nil {
		return nil, err
	}
	return &t, nil
}

// connected runs f with a connection to the console, and explains errors.
func (c *client) connected(cmd *cobra.Command, timeout time.Duration, f func(ctx context.Context, conn *pgconn.PgConn) error) error {
	cfg, err := c.console(cmd)
	if err != nil {
		return err
	}
	ctx, cancel := withIdleTimeout(cmd.Context(), cfg, timeout)
	defer cancel()
	if err = onConn(ctx, "the proxy", cfg, f); err != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return explain("the proxy", cfg, context.DeadlineExceeded)
	}
	return err
}

// withIdleTimeout returns a context that ends when the server has sent no notice for the time of timeout. So a command that
// reports progress may take as long as the number of shards needs.
func withIdleTimeout(ctx context.Context, cfg *pgconn.Config, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	silence, show := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) }), cfg.OnNotice
	cfg.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		silence.Reset(timeout)
		show(conn, n)
	}
	return ctx, func() {
		silence.Stop()
		cancel(nil)
	}
}

// onConn runs f on a new connection. whom names the other side in an error.
func onConn(ctx context.Context, whom string, cfg *pgconn.Config, f func(context.Context, *pgconn.PgConn) error) error {
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err == nil {
		defer conn.Close(context.WithoutCancel(ctx))
		err = f(ctx, conn)
	}
	if err != nil {
		return explain(whom, cfg, err)
	}
	return nil
}

// console returns the configuration to connect to the console. The DSN is that of the flag, else of the environment,
// else the default. It may name the application's database, which is replaced.
func (c *client) console(cmd *cobra.Command) (*pgconn.Config, error) {
	cfg, err := pgconn.ParseConfig(cmp.Or(c.dsn, os.Getenv("SHARDCTL_DSN"), defaultDSN))
	if err != nil {
		return nil, usageError{cmd.CommandPath(), err} // pgconn hides the password in the error
	}
	cfg.Database = consoleDatabase
	if cfg.ConnectTimeout == 0 || cfg.ConnectTimeout > commandTimeout { // pgconn's default is two minutes
		cfg.ConnectTimeout = connectTimeout
	}
	cfg.RuntimeParams["application_name"] = "shardctl"
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warn(cmd.ErrOrStderr(), n) }
	return cfg, nil
}

// database returns the configuration to connect to the database of the proxy's clients, and the console's answer about that
// database: a row for each shard.
func (c *client) database(cmd *cobra.Command) (*pgconn.Config, *table, error) {
	shards, err := c.query(cmd, "SHOW DATABASES")
	if err != nil {
		return nil, nil, err
	}
	cfg, err := c.console(cmd)
	if err != nil {
		return nil, nil, err
	}
	cfg.Database = shards.value(0, "name")
	return cfg, shards, nil
}

// complete returns the completion of a first argument by the values of a column in the answer to a command of the console.
func (c *client) complete(sql, column string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		t, err := c.query(cmd, sql)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp // completion cannot show an error
		}
		var values []string
		for i := range t.rows {
			if value := t.value(i, column); value != "" && !slices.Contains(values, value) {
				values = append(values, value)
			}
		}
		return values, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeShard completes the first argument with the names of the shards.
func (c *client) completeShard(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
	return c.complete("SHOW SHARDS", "shard")(cmd, args, toComplete)
}

func warn(w io.Writer, n *pgconn.Notice) {
	fmt.Fprintf(w, "shardctl: %s: %s\n", strings.ToLower(n.Severity), withHint(n.Message, n.Hint))
}

func withHint(message, hint string) string {
	if hint == "" {
		return message
	}
	return message + ". " + hint
}

// refusal is a server's error, worded as one line.
type refusal struct{ *pgconn.PgError }

func (r refusal) Error() string {
	return withHint(fmt.Sprintf("%s (SQLSTATE %s)", r.Message, r.Code), r.Hint)
}

// explain returns an error of one line that says why a server could not be asked, or what it answered.
func explain(whom string, cfg *pgconn.Config, err error) error {
	var answer *pgconn.PgError
	var network *net.OpError
	var name *net.DNSError
	var connect *pgconn.ConnectError
	switch address := addressOf(cfg); {
	case errors.As(err, &answer):
		return refusal{answer}
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%s at %s does not answer", whom, address)
	case errors.As(err, &name):
		return fmt.Errorf("cannot reach %s at %s: %s", whom, address, name.Err)
	case errors.As(err, &network):
		return fmt.Errorf("cannot reach %s at %s: %w", whom, address, network.Err)
	case errors.As(err, &connect):
		return fmt.Errorf("cannot log in to %s at %s: %w", whom, address, connect.Unwrap())
	}
	return err
}

// addressOf returns the first address of a DSN.
func addressOf(cfg *pgconn.Config) string {
	port := strconv.Itoa(int(cfg.Port))
	if strings.HasPrefix(cfg.Host, "/") { // the folder of a Unix socket
		return cfg.Host + "/.s.PGSQL." + port
	}
	return net.JoinHostPort(cfg.Host, port)
}
