package slots

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"strconv"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// Former describes the table that a name meant in the WAL of a shard, up to the position where that table was dropped, renamed, or got another placement.
// A stream that is behind needs this, as the schema only describes the present.
type Former struct {
	Until     wal.LSN
	FirstOnly bool // see topology.Table.FirstOnly
}

// FormerSQL returns the statement for the first shard that stores a Former for each table. until has the present position of each shard.
func FormerSQL(tables []*topology.Table, until map[string]string, secret fence.Secret) string {
	if secret != nil {
		list := make([]map[string]any, len(tables))
		for i, t := range tables {
			list[i] = map[string]any{"schema_name": t.Schema, "table_name": t.Name, "first_only": t.FirstOnly(), "until": until}
		}
		text, _ := json.Marshal(list) // texts and booleans never fail
		digits := hex.EncodeToString(text)
		return "SELECT shardproxy.record_former('" + digits + "', " + secret.ProofSQL("record former", digits, "") + ")"
	}
	rows := make([]string, len(tables))
	for i, t := range tables {
		rows[i] = "(" + topology.Literal(t.Schema) + ", " + topology.Literal(t.Name) + ", " + strconv.FormatBool(t.FirstOnly()) + ")"
	}
	return "INSERT INTO shardproxy.stream_tables (schema_name, table_name, first_only, until) SELECT *, " + jsonLiteral(until) +
		"::pg_catalog.jsonb FROM (VALUES " + strings.Join(rows, ", ") + ") t"
}

// Formers returns what names have meant on a shard, in the order of its WAL. It includes all from before a stream's beginning: a transaction that commits
// there may have written long before.
func Formers(ctx context.Context, first inspect.Query, shard string) (map[topology.TableName][]Former, error) {
	rows, err := first(ctx, "SELECT schema_name, table_name, first_only, until->>"+topology.Literal(shard)+" FROM shardproxy.stream_tables ORDER BY at")
	found := make(map[topology.TableName][]Former)
	for _, row := range rows {
		if until, err := wal.ParseLSN(row[3]); err == nil { // a shard that has joined later has no position
			name := topology.TableName{Schema: row[0], Name: row[1]}
			found[name] = append(found[name], Former{Until: until, FirstOnly: row[2] == "t"})
		}
	}
	return found, err
}
