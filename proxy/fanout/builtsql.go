package fanout

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The functions of a job queue build their SQL, and run on the first shard (router.Effects.Builds). The proxy cannot read that SQL.
// So it asks the shard which tables the statement has used.

// usedTablesSQL lists the tables that the transaction has locked: schema, name, and numbers that grow with each use and with each write.
const usedTablesSQL = `SELECT n.nspname, c.relname, pg_catalog.sum(1 + pg_catalog.pg_stat_get_xact_numscans(l.relation)),
	COALESCE(pg_catalog.sum(1 + pg_catalog.pg_stat_get_xact_tuples_inserted(c.oid) + pg_catalog.pg_stat_get_xact_tuples_updated(c.oid) +
		pg_catalog.pg_stat_get_xact_tuples_deleted(c.oid)) FILTER (WHERE l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')), 0)
	FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = l.relation
	JOIN pg_catalog.pg_class c ON c.oid = COALESCE(i.indrelid, l.relation) JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE l.pid = pg_catalog.pg_backend_pid() AND l.relation >= 16384 GROUP BY 1, 2`

// tableUse is a row of usedTablesSQL.
type tableUse struct{ uses, writes int64 }

// CheckingBuilt returns run with a check that built SQL has neither used a sharded table nor written a reference table. run needs an open transaction.
func (s *Sender) CheckingBuilt(ctx context.Context, t *router.Template, run func() (string, error)) func() (string, error) {
	if !t.Effects.Builds || len(s.stmt.Snap.Shards) == 1 {
		return run
	}
	return func() (string, error) {
		before, err := s.usedTables(ctx)
		if err != nil {
			return "", err
		}
		given := s.out.Position()
		tag, err := run()
		if err != nil {
			return "", err
		}
		after, err := s.usedTables(ctx)
		for name, use := range after {
			table := s.branches.Schema.Current().Tables[name]
			named := func(other *topology.Table) bool {
				return slices.Contains(s.branches.Schema.Current().WithParts(other), table)
			}
			if table == nil || name.Schema == topology.IndexSchema {
				continue
			}
			if (table.Kind.ByKey() || table.Kind.Replicated()) && use.writes != before[name].writes && !slices.ContainsFunc(t.Written, named) ||
				table.Kind.ByKey() && use.uses != before[name].uses && !slices.ContainsFunc(t.Tables, named) {
				s.stmt.RetractFrom(given)
				return "", wire.Errorf(wire.CodeFeatureNotSupported,
					"a function of single tables has built SQL that uses table \"%s\" on the first shard alone", name.Name).
					WithHint("Use that table in a statement of its own, or move the function to a schema that also has other tables.")
			}
		}
		return tag, err
	}
}

func (s *Sender) usedTables(ctx context.Context) (map[topology.TableName]tableUse, error) {
	rows, err := s.runOnEach(ctx, []topology.ShardID{0}, usedTablesSQL)
	used := make(map[topology.TableName]tableUse, len(rows))
	for _, row := range rows {
		used[topology.TableName{Schema: row[0], Name: row[1]}] = tableUse{backend.ParseInt(row[2]), backend.ParseInt(row[3])}
	}
	return used, err
}
