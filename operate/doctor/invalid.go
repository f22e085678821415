package doctor

import (
	"context"

	"shardproxy/topology/inspect"
)

// invalidIndex is an index that no statement uses, but that each write has to update. Names are quoted for SQL.
type invalidIndex struct{ name, table string }

// readInvalid reads the invalid indexes. It omits tables on which an index is being built, and indexes of partitioned
// tables, which become valid when all their parts exist.
func readInvalid(ctx context.Context, query inspect.Query, v *visit) error {
	rows, err := query(ctx, `SELECT pg_catalog.format('%I.%I', n.nspname, x.relname), pg_catalog.format('%I.%I', n.nspname, t.relname)
		FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
		JOIN pg_catalog.pg_namespace n ON n.oid = x.relnamespace
		WHERE NOT i.indisvalid AND x.relkind = 'i' AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_create_index p WHERE p.relid = i.indrelid)`+
		` ORDER BY 1`)
	for _, row := range rows {
		v.invalid = append(v.invalid, invalidIndex{row[0], row[1]})
	}
	return err
}

// judgeInvalid adds a finding for each invalid index.
func (x *examination) judgeInvalid(shards []shardVisit) {
	for i := range shards {
		for _, index := range shards[i].primary.invalid {
			x.notes.add(checkTables, Warning, shards[i].Name,
				"index "+index.name+" of "+index.table+" is invalid: a statement with CONCURRENTLY has not come to its end",
				"Send CREATE INDEX or REINDEX CONCURRENTLY again, through a proxy. If nobody needs the index: DROP INDEX CONCURRENTLY "+index.name+".")
		}
	}
}
