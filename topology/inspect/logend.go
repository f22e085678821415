package inspect

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"shardproxy/wire/wal"
)

// LogEnd is the position at which the log of a primary ends.
type LogEnd struct {
	Position wal.LSN
	Timeline uint32
}

func (e LogEnd) String() string { return e.Position.String() }

// logEndSQL is the part of standingSQL that is needed often. On a replica it is an error.
const logEndSQL = `SELECT pg_catalog.pg_current_wal_insert_lsn() OPERATOR(pg_catalog.-) '0/0',
	('x' || pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8))::pg_catalog.bit(32)::pg_catalog.int4,
	pg_catalog.current_setting('wal_block_size'), pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size'))`

// AskLogEnd asks a primary where its log ends. A replica that has replayed the log up to there has everything that was committed before the call.
func AskLogEnd(ctx context.Context, query Query) (end LogEnd, err error) {
	rows, err := query(ctx, logEndSQL)
	if err != nil {
		return end, err
	}
	if len(rows) != 1 || len(rows[0]) != 4 {
		return end, errors.New("the server does not say where its log ends")
	}
	var n [4]uint64
	for i, text := range rows[0] {
		if n[i], err = strconv.ParseUint(text, 10, 64); err != nil {
			return end, fmt.Errorf("the server does not say where its log ends: %w", err)
		}
	}
	return LogEnd{Position: wal.LSN(recordEnd(n[0], n[2], n[3])), Timeline: uint32(n[1])}, nil
}
