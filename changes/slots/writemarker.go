package slots

import (
	"context"

	"shardproxy/shard/marker"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// WriteMarker writes a marker in a transaction of its own, and returns the position of the marker. The commit does not wait for replicas.
func WriteMarker(ctx context.Context, shard inspect.Query, kind marker.Kind) (wal.LSN, error) {
	rows, err := shard(ctx, "SET LOCAL synchronous_commit = local; SELECT "+marker.Marker{Kind: kind}.Call())
	if err != nil {
		return 0, err
	}
	return wal.ParseLSN(rows[0][0])
}
