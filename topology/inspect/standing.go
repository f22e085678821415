package inspect

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"shardproxy/wire/wal"
)

// Standing is what a server says about its role and its WAL.
type Standing struct {
	System   uint64 // identifier of its data: a server and its replicas have the same
	Timeline uint32 // grows with each promotion
	Replica  bool
	Streams  bool    // it is a replica, and receives WAL from another server now
	Position wal.LSN // position in the WAL: the end of the last record that a primary has written, or that a replica has replayed
	Flushed  wal.LSN // of a primary: the WAL before this position survives a crash
}

// standingSQL returns a Standing. On a primary it takes the timeline from the WAL, because the control file only has the new one after a
// checkpoint. On a replica it takes the timeline that the replica receives. Only members of pg_read_all_stats may read that one. For others it
// takes the timeline in the control file, which changes later.
const standingSQL = `SELECT c.system_identifier, r.replica,
	CASE WHEN r.replica THEN GREATEST((SELECT timeline_id FROM pg_catalog.pg_control_checkpoint()), w.received_tli)
		ELSE ('x' || pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8))::pg_catalog.bit(32)::pg_catalog.int4 END,
	w.pid IS NOT NULL,
	CASE WHEN r.replica THEN pg_catalog.pg_last_wal_replay_lsn() ELSE pg_catalog.pg_current_wal_insert_lsn() END OPERATOR(pg_catalog.-) '0/0',
	i.wal_block_size, i.bytes_per_wal_segment, CASE WHEN NOT r.replica THEN pg_catalog.pg_current_wal_flush_lsn() OPERATOR(pg_catalog.-) '0/0' END
FROM (SELECT pg_catalog.pg_is_in_recovery() AS replica OFFSET 0) r, pg_catalog.pg_control_system() c, pg_catalog.pg_control_init() i
	LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true
WHERE pg_catalog.to_regproc('pg_catalog.aurora_version') IS NULL` + auroraSQL

// auroraSQL is standingSQL for Amazon Aurora, which refuses most of the functions there.
// The instances of Aurora share their storage, so they all have the same system and the same timeline.
// It is one that no real WAL has, because their positions must not be compared. A reader always counts as behind, because one cannot find out how far it is.
const auroraSQL = `
UNION ALL SELECT 1, r.replica, 2147483647, false, CASE WHEN r.replica THEN 0 ELSE 1 END, 8192, 16777216, 0
FROM (SELECT pg_catalog.pg_is_in_recovery() AS replica OFFSET 0) r WHERE pg_catalog.to_regproc('pg_catalog.aurora_version') IS NOT NULL`

// AskStanding asks a server for its Standing.
func AskStanding(ctx context.Context, query Query) (s Standing, err error) {
	rows, err := query(ctx, standingSQL)
	if err != nil {
		return s, err
	}
	if len(rows) != 1 || len(rows[0]) != 8 {
		return s, errors.New("the server does not say what it is")
	}
	var n [8]uint64
	for i, text := range rows[0] {
		switch text {
		case "t":
			n[i] = 1
		case "f", "": // a replica that has replayed nothing has no position
		default:
			if n[i], err = strconv.ParseUint(text, 10, 64); err != nil {
				return s, fmt.Errorf("the server does not say what it is: %w", err)
			}
		}
	}
	s = Standing{System: n[0], Replica: n[1] == 1, Timeline: uint32(n[2]), Streams: n[3] == 1, Position: wal.LSN(n[4]), Flushed: wal.LSN(n[7])}
	if !s.Replica {
		s.Position = wal.LSN(recordEnd(n[4], n[5], n[6]))
	}
	return s, nil
}

// These are the lengths of the page headers in the WAL: of the first page of a file, and of any other page.
const (
	longPageHeader  = 40
	shortPageHeader = 24
)

// recordEnd returns the position in the WAL where the last record ends. insert is the position where the next record will begin. The two differ
// if the last record has filled its page: the next one then begins after the header of a new page, and no replica reaches that position before
// the record is written. page and segment are the sizes of a page and of a file of the WAL.
func recordEnd(insert, page, segment uint64) uint64 {
	if insert%segment == longPageHeader {
		return insert - longPageHeader
	}
	if insert%page == shortPageHeader {
		return insert - shortPageHeader
	}
	return insert
}
