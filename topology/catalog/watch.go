package catalog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
)

const (
	epochChannel  = "shardproxy_epoch"
	schemaChannel = "shardproxy_schema"

	// watchIdle is how long Watch waits for a notification before it asks for the epoch: if a firewall drops the connection, there is no error.
	watchIdle     = 15 * time.Second
	watchPause    = 100 * time.Millisecond // the pause after a failure; it doubles up to watchPauseMax
	watchPauseMax = 5 * time.Second
)

// Watch calls news with the epoch of the catalog, first at once and then after each change, until ctx ends. While the
// catalog cannot be reached, it calls news after each attempt, with the error and the last known epoch. A call without an error
// says that the catalog can be reached again. If the catalog was restored from a backup, the epoch may be lower than before.
//
// If any proxy calls TellSchema, Watch calls schema with the same text. It calls schema with "" if it may have missed a TellSchema
// while the catalog could not be reached.
//
// While Watch runs, other calls keep their connection for the next call.
func (c *Catalog) Watch(ctx context.Context, news func(topology.Epoch, error), schema func(from string)) error {
	c.kept.open.Store(true)
	defer c.kept.end()
	last, pause := topology.Epoch(0), watchPause
	failed := false
	for {
		err := c.watch(ctx, func(e topology.Epoch) {
			last, pause = e, watchPause
			news(e, nil)
			if failed {
				failed = false
				schema("")
			}
		}, schema)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		failed = true
		news(last, fmt.Errorf("watching the catalog: %w", err))
		if err := sleep.For(ctx, pause); err != nil {
			return err
		}
		pause = min(2*pause, watchPauseMax)
	}
}

// watch uses one connection until it breaks.
func (c *Catalog) watch(ctx context.Context, news func(topology.Epoch), schema func(from string)) error {
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	if _, err := conn.Exec(ctx, "LISTEN "+epochChannel+"; LISTEN "+schemaChannel+"; LISTEN "+movesChannel); err != nil {
		return err
	}
	sleep.Wake(c.ordered) // there may have been moves or orders since the last connection
	delivered := topology.Epoch(0)
	for ask := true; ; {
		if ask {
			var epoch int64
			query, cancel := context.WithTimeout(ctx, connectTimeout)
			err := conn.QueryRow(query, "SELECT epoch FROM shardproxy.meta").Scan(&epoch)
			cancel()
			if err != nil {
				return err
			}
			if e := topology.Epoch(epoch); e != delivered {
				delivered = e
				news(e)
			}
		}
		idle, cancel := context.WithTimeout(ctx, watchIdle)
		heard, err := conn.WaitForNotification(idle)
		quiet := idle.Err() != nil && ctx.Err() == nil && !conn.IsClosed()
		cancel()
		if err != nil && !quiet {
			return err
		}
		ask = heard == nil || heard.Channel == epochChannel
		switch {
		case ask:
		case heard.Channel == schemaChannel:
			schema(heard.Payload)
		case heard.Channel == movesChannel:
			sleep.Wake(c.ordered)
		}
	}
}

// TellSchema notifies all proxies that run Watch that tables have changed on the shards. from names the sender. The catalog does not
// store this.
func (c *Catalog) TellSchema(ctx context.Context, from string) error {
	tell := "BEGIN; SET LOCAL synchronous_commit = off; SELECT pg_catalog.pg_notify('" + schemaChannel + "', '" + strings.ReplaceAll(from, "'", "''") + "')"
	return c.transact(ctx, pgx.TxOptions{BeginQuery: tell}, func(pgx.Tx) error { return nil })
}

// Ordered has an element if there may be new moves or orders since it was read last. It only works while Watch runs, and Watch may miss a
// notification. So the journal must be read from time to time all the same.
func (c *Catalog) Ordered() <-chan struct{} { return c.ordered }
