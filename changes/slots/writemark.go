package slots

import (
	"context"

	"shardproxy/shard/mark"
	"shardproxy/topology/inspect"
	"shardproxy/wire/pgoutput"
)

// WriteMark writes a mark in a transaction of its own, and returns the position of the mark. The commit does not wait for replicas.
func WriteMark(ctx context.Context, shard inspect.Query, kind mark.Kind) (pgoutput.LSN, error) {
	rows, err := shard(ctx, "SET LOCAL synchronous_commit = local; SELECT "+mark.Mark{Kind: kind}.Call())
	if err != nil {
		return 0, err
	}
	return pgoutput.ParseLSN(rows[0][0])
}
