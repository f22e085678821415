package inspect

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

// LoadSchemaAlone is LoadSchema for a session that is not in a transaction.
func LoadSchemaAlone(ctx context.Context, query Query, rules topology.KeyRules) (*topology.Schema, error) {
	return Alone(ctx, query, func() (*topology.Schema, error) { return LoadSchema(ctx, query, rules) })
}

// Alone calls load in a transaction of its own, which has one snapshot of the system catalogs.
//
// To read a view locks its tables until the transaction ends, and to read the indexes or generated columns of a table waits for its lock.
// So load may be in a deadlock with a client that changes the schema.
// It gives way before deadlock_timeout, a second by default, would end the client's transaction, and begins again until ctx ends.
func Alone(ctx context.Context, query Query, load func() (*topology.Schema, error)) (schema *topology.Schema, err error) {
	for dropped := 0; ; {
		if _, err = query(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout = '500ms'; "+ReadSettings); err == nil {
			schema, err = load()
		}
		again := sqlstate.Is(err, "55P03", "40P01")
		if sqlstate.Is(err, "XX000") { // "could not open relation": the snapshot has a table that is dropped by now
			dropped++
			again = dropped < droppedMax
		}
		if _, ended := query(ctx, "ROLLBACK"); ended != nil || !again {
			return schema, cmp.Or(err, ended)
		}
	}
}

// droppedMax is how often a read may meet a dropped table. The error has no SQLSTATE of its own, so it may have another cause.
const droppedMax = 4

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
