package define

import (
	"context"

	"shardproxy/router/ddl"
	"shardproxy/topology"
	"shardproxy/wire"
)

// probeColumns gives the definitions of the columns of ddl.ProbeTable, and whether one has a temporary type.
const probeColumns = `SELECT pg_catalog.string_agg(pg_catalog.concat_ws(' ', pg_catalog.quote_ident(attname), pg_catalog.format_type(atttypid, atttypmod),
	'COLLATE ' || NULLIF(attcollation, typcollation)::pg_catalog.regcollation, CASE WHEN attnotnull THEN 'NOT NULL' END), ', ' ORDER BY attnum),
	pg_catalog.bool_or(typnamespace = pg_catalog.pg_my_temp_schema())
FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type t ON t.oid = atttypid WHERE attrelid = 'pg_temp.` +
	ddl.ProbeTable + `'::pg_catalog.regclass AND attnum > 0`

// borrow rewrites a CREATE TABLE that takes its columns from temporary objects, which only one shard has. The result lists the columns itself.
func (s *change) borrow(ctx context.Context, b *ddl.Borrowed) (string, error) {
	if err := s.EnterAll(); err != nil {
		return "", err
	}
	shard, columns := s.describingShard(), make([]string, len(b.Probes))
	for i, probe := range b.Probes {
		if _, err := s.RunInstead(ctx, []topology.ShardID{shard}, probe, nil); err != nil {
			return "", err
		}
		rows, err := s.Query(ctx, shard, probeColumns)
		if err == nil {
			_, err = s.Query(ctx, shard, "DROP TABLE pg_temp."+ddl.ProbeTable)
		}
		if err != nil {
			return "", err
		}
		if rows[0][1] == "t" {
			return "", wire.Errorf(wire.CodeFeatureNotSupported, "a column of the new table would have a temporary type, which only one shard has").
				WithHint("Cast the column to a permanent type.")
		}
		columns[i] = rows[0][0]
	}
	return b.Create(columns), nil
}

// describingShard returns a shard that has all objects which the statement names.
func (s *change) describingShard() topology.ShardID {
	if s.t.DDL.Borrowed != nil {
		return s.Executor().AnyShard()
	}
	return s.shards[0]
}
