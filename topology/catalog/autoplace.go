package catalog

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/topology"
)

// AutoOutcome says what an AutoPlacement is about.
type AutoOutcome string

// A step is AutoBegun, and then AutoApplied or AutoFailed. The other two stand for the coordinator's last look at the advice.
const (
	AutoBegun   AutoOutcome = "begun"
	AutoApplied AutoOutcome = "applied"
	AutoFailed  AutoOutcome = "failed"
	AutoDecided AutoOutcome = "decided"
	AutoError   AutoOutcome = "error"
)

// AutoPlacement is an entry in the journal of the placements that coordinators change by themselves.
type AutoPlacement struct {
	At      time.Time // of the outcome, by the catalog's clock
	Proxy   string
	Outcome AutoOutcome
	Table   topology.TableName // zero for the last look
	Step    string             // "" for the last look
	Detail  string
	WayBack string // a command of shardctl, or SQL
}

// autoTable is created at its first use, and needs no new version of the catalog, which older proxies would refuse.
const autoTable = `CREATE TABLE shardproxy.auto_placements (
	schema_name text NOT NULL, table_name text NOT NULL, step text NOT NULL, at timestamptz NOT NULL, proxy text NOT NULL, outcome text NOT NULL,
	detail text NOT NULL, way_back text NOT NULL, PRIMARY KEY (schema_name, table_name, step))`

func hasAutoTable(ctx context.Context, tx pgx.Tx) (there bool, err error) {
	err = tx.QueryRow(ctx, "SELECT to_regclass('shardproxy.auto_placements') IS NOT NULL").Scan(&there)
	return there, err
}

// SaveAutoPlacements stores entries, each in place of that with the same table and step. It sets At and Proxy itself.
func (c *Catalog) SaveAutoPlacements(ctx context.Context, l Lease, entries ...AutoPlacement) error {
	return c.write(ctx, "writing the journal of placements", func(tx pgx.Tx) error {
		if err := checkLease(ctx, tx, l); err != nil {
			return err
		}
		there, err := hasAutoTable(ctx, tx)
		if err == nil && !there {
			_, err = tx.Exec(ctx, autoTable)
		}
		if err != nil {
			return err
		}
		const save = `INSERT INTO shardproxy.auto_placements VALUES ($1, $2, $3, clock_timestamp(), $4, $5, $6, $7) ON CONFLICT (schema_name, table_name, step)
			DO UPDATE SET at = excluded.at, proxy = excluded.proxy, outcome = excluded.outcome, detail = excluded.detail, way_back = excluded.way_back`
		for _, e := range entries {
			if _, err := tx.Exec(ctx, save, e.Table.Schema, e.Table.Name, e.Step, l.Holder, string(e.Outcome), e.Detail, e.WayBack); err != nil {
				return err
			}
		}
		return nil
	})
}

// AutoPlacements returns the journal, the latest entry first.
func (c *Catalog) AutoPlacements(ctx context.Context) ([]AutoPlacement, error) {
	return transactFor(ctx, c, readOnly, "reading the journal of placements", func(tx pgx.Tx) ([]AutoPlacement, error) {
		if there, err := hasAutoTable(ctx, tx); err != nil || !there {
			return nil, err
		}
		rows, err := tx.Query(ctx,
			"SELECT at, proxy, outcome, schema_name, table_name, step, detail, way_back FROM shardproxy.auto_placements ORDER BY at DESC")
		if err != nil {
			return nil, err
		}
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) (e AutoPlacement, err error) {
			err = row.Scan(&e.At, &e.Proxy, &e.Outcome, &e.Table.Schema, &e.Table.Name, &e.Step, &e.Detail, &e.WayBack)
			return e, err
		})
	})
}
