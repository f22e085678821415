package globalindex

import (
	"fmt"
	"slices"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// Renumber returns the SQL for a shard whose rows have just got numbers in a new column with a sequence.
// total is the number of rows on all shards, and before the number on the shards before this one. The SQL raises the numbers by before steps.
// It takes two UPDATEs, so that no number occurs twice in between. The sequence then continues after the highest number of all shards.
func Renumber(t *topology.Table, column string, before, total int) string {
	name := topology.Identifier(column)
	identity := slices.ContainsFunc(t.Columns, func(c topology.Column) bool { return c.Name == column && c.Always })
	from := " FROM pg_catalog.pg_sequence WHERE seqrelid = pg_catalog.pg_get_serial_sequence(" +
		topology.Literal(t.SQL()) + ", " + topology.Literal(column) + ")::pg_catalog.regclass"
	step := "(SELECT seqincrement" + from + ")"
	sql := ""
	if before > 0 {
		always := func(generated string) string {
			if !identity {
				return ""
			}
			return "ALTER TABLE " + t.SQL() + " ALTER " + name + " SET GENERATED " + generated + "; "
		}
		sql = "SET LOCAL " + fence.MoveSetting + " = 'copy'; " + always("BY DEFAULT") +
			fmt.Sprintf("UPDATE %s SET %s = %[2]s + %d * %s; ", t.SQL(), name, total, step) +
			fmt.Sprintf("UPDATE %s SET %s = %[2]s - %d * %s; ", t.SQL(), name, total-before, step) +
			always("ALWAYS") + "SET LOCAL " + fence.MoveSetting + " = ''; "
	}
	return sql + "SELECT pg_catalog.setval(seqrelid, seqstart + " + fmt.Sprint(total-1) + " * seqincrement)" + from
}
