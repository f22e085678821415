package inspect

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"shardproxy/wire/wal"
)

// WALEnd is the position at which the WAL of a primary ends.
type WALEnd struct {
	Position wal.LSN
	Timeline uint32
}

func (e WALEnd) String() string { return e.Position.String() }

// walEndSQL is the part of standingSQL that is needed often. On a replica it is an error.
const walEndSQL = `SELECT pg_catalog.pg_current_wal_insert_lsn() OPERATOR(pg_catalog.-) '0/0',
	('x' || pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8))::pg_catalog.bit(32)::pg_catalog.int4,
	pg_catalog.current_setting('wal_block_size'), pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size'))`

// AskWALEnd asks a primary where its WAL ends. A replica that has replayed the WAL up to there has everything that was committed before the call.
func AskWALEnd(ctx context.Context, query Query) (end WALEnd, err error) {
	rows, err := query(ctx, walEndSQL)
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
	return WALEnd{Position: wal.LSN(recordEnd(n[0], n[2], n[3])), Timeline: uint32(n[1])}, nil
}
