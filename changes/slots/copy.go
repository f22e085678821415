package slots

import (
	"context"
	"fmt"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// A consumer of single shards copies each shard at another time. If key ranges move between two of these copies, it gets their rows twice or never. So the
// first shard notes what each shard owned at its copy, until the consumer has copied all of them.

// copyTime is how long such a note counts. A consumer may never copy the other shards.
const copyTime = "3 days"

// TableCopy begins the name under which the copies of a subscribed table are noted. The replication slot of such a copy does not tell its consumer.
const TableCopy = "table "

// Copies returns what each shard owned when a consumer copied it.
func Copies(ctx context.Context, first inspect.Query, consumer string) (map[string]string, error) {
	rows, err := first(ctx, "DELETE FROM shardproxy.stream_copies WHERE at < pg_catalog.now() - interval '"+copyTime+"'; "+
		"SELECT shard, owned FROM shardproxy.stream_copies WHERE consumer = "+topology.Literal(consumer))
	owned := make(map[string]string)
	for _, row := range rows {
		owned[row[0]] = row[1]
	}
	return owned, err
}

// Copied notes the copy of a shard. When all of shards are noted, it deletes the consumer's notes.
func Copied(ctx context.Context, first inspect.Query, consumer, shard, owned string, shards int) error {
	_, err := first(ctx, fmt.Sprintf(`%sSELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('shardproxy: copies', 0));
		INSERT INTO shardproxy.stream_copies VALUES (%s, %s, %s) ON CONFLICT (consumer, shard) DO UPDATE SET owned = excluded.owned, at = excluded.at;
		DELETE FROM shardproxy.stream_copies WHERE consumer = %[2]s AND (SELECT count(*) FROM shardproxy.stream_copies WHERE consumer = %[2]s) >= %[5]d`,
		durable, topology.Literal(consumer), topology.Literal(shard), topology.Literal(owned), shards))
	return err
}

// ForgetCopies deletes the notes of a shard whose consumer has dropped its replication slot, with those of all subscribed tables.
func ForgetCopies(ctx context.Context, first inspect.Query, consumer, shard string) error {
	_, err := first(ctx, fmt.Sprintf("DELETE FROM shardproxy.stream_copies WHERE shard = %s AND (consumer = %s OR consumer LIKE '%s%%')",
		topology.Literal(shard), topology.Literal(consumer), TableCopy))
	return err
}
