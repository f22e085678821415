package catalog

import (
	"context"
	"fmt"

	"shardproxy/topology"

	"github.com/jackc/pgx/v5"
)

// Connections to the catalog tell the feature level of their program in application_name. Those of level 0 have only the prefix.
const (
	applicationPrefix = "shardproxy catalog"
	applicationFormat = applicationPrefix + ", level %d"
)

// Client is a program of shardproxy that is connected to the catalog. Each running proxy is one, because it listens for changes.
type Client struct {
	User  string
	Host  string // "": a Unix socket, or the server does not show it to our role
	Level topology.Level
}

// Clients lists the clients of the catalog, except for those whose DSN sets an application_name.
func (c *Catalog) Clients(ctx context.Context) ([]Client, error) {
	const query = `SELECT DISTINCT coalesce(usename::text, ''), coalesce(host(client_addr), ''), application_name FROM pg_stat_activity
		WHERE datname = current_database() AND starts_with(application_name, $1) ORDER BY 2, 1, 3`
	return transactFor(ctx, c, readOnly, "asking the catalog which proxies run", func(tx pgx.Tx) ([]Client, error) {
		rows, err := tx.Query(ctx, query, applicationPrefix)
		if err != nil {
			return nil, err
		}
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) (client Client, err error) {
			var application string
			err = row.Scan(&client.User, &client.Host, &application)
			_, _ = fmt.Sscanf(application, applicationFormat, &client.Level) // without a number it stays 0
			return client, err
		})
	})
}
