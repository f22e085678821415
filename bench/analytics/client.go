package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
)

// cancelPatience is how long a cancelled query may go on before its connection is closed.
const cancelPatience = 10 * time.Second

// client is one session, with the same settings on one PostgreSQL and through the proxy.
type client struct {
	dsn  string
	conn *pgconn.PgConn
}

// connect opens the connection, unless it is open.
func (c *client) connect(ctx context.Context) error {
	if c.conn != nil && !c.conn.IsClosed() {
		return nil
	}
	config, err := pgconn.ParseConfig(c.dsn)
	if err != nil {
		return err
	}
	maps.Copy(config.RuntimeParams, map[string]string{
		"jit": "off", "max_parallel_workers_per_gather": "0", "work_mem": "64MB", "maintenance_work_mem": "256MB", "TimeZone": "UTC",
	})
	// Wait for the end of a cancelled query, or its CPU time would count for the next one.
	config.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: cancelPatience}
	}
	c.conn, err = pgconn.ConnectConfig(ctx, config)
	return err
}

func (c *client) close(ctx context.Context) {
	if c.conn != nil {
		_ = c.conn.Close(ctx) // the server stops next
	}
}

func (c *client) execute(ctx context.Context, statements ...string) error {
	for _, sql := range statements {
		if _, err := c.ask(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

func (c *client) ask(ctx context.Context, sql string) (a answer, err error) {
	if err := c.connect(ctx); err != nil {
		return a, err
	}
	reader := c.conn.ExecParams(ctx, sql, nil, nil, nil, nil)
	for _, field := range reader.FieldDescriptions() {
		a.columns = append(a.columns, column{field.Name, field.DataTypeOID, field.TypeModifier})
	}
	for reader.NextRow() {
		a.rows = append(a.rows, newRow(reader.Values()))
	}
	_, err = reader.Close()
	return a, err
}

// load creates and fills the tables of a data set, and then makes their indexes and statistics.
func (c *client) load(ctx context.Context, set dataSet) error {
	if err := c.execute(ctx, set.schema...); err != nil {
		return err
	}
	for _, t := range set.tables {
		r, w := io.Pipe()
		go func() { w.CloseWithError(t.csv(w)) }()
		_, err := c.conn.CopyFrom(ctx, r, "COPY "+t.name+" FROM STDIN (FORMAT csv)")
		if r.CloseWithError(err); err != nil {
			return fmt.Errorf("copy %s: %w", t.name, err)
		}
	}
	if err := c.execute(ctx, set.indexes...); err != nil {
		return err
	}
	for _, t := range set.tables {
		if err := c.execute(ctx, "VACUUM ANALYZE "+t.name); err != nil {
			return err
		}
	}
	return nil
}
