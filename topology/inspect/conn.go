package inspect

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
)

// LoadSchemaAlone is LoadSchema for a session that is not in a transaction. It reads in a transaction of its own, from one snapshot of the system catalogs.
func LoadSchemaAlone(ctx context.Context, query Query, rules topology.KeyRules) (*topology.Schema, error) {
	defer func() { _, _ = query(ctx, "ROLLBACK") }()
	if _, err := query(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; "+ReadSettings); err != nil {
		return nil, fmt.Errorf("loading the schema: %w", err)
	}
	return LoadSchema(ctx, query, rules)
}

// Over returns a Query that runs on conn. It uses the simple protocol, which returns values as text.
func Over(conn *pgconn.PgConn) Query {
	return func(ctx context.Context, sql string) ([][]string, error) {
		results := conn.Exec(ctx, sql)
		var rows [][]string
		for results.NextResult() {
			for r := results.ResultReader(); r.NextRow(); {
				rows = append(rows, textRow(r.Values()))
			}
		}
		return rows, results.Close()
	}
}

// textRow copies values, because they are only valid until the next row. It takes two allocations.
func textRow(values [][]byte) []string {
	var buffer [256]byte // for longer rows, such as definitions of views, append allocates memory
	all := buffer[:0]
	for _, value := range values {
		all = append(all, value...)
	}
	text, row := string(all), make([]string, len(values))
	for i, value := range values {
		row[i], text = text[:len(value)], text[len(value):]
	}
	return row
}
