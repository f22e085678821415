package slots

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/wire/wal"
)

// Snapshot says which transactions a snapshot of one shard sees. It has the lower 32 bits of their IDs, as a stream has. These bits wrap around, so Until
// limits the Snapshot to the transactions of its own time.
type Snapshot struct {
	Xmax    uint32   `json:"xmax"`              // the snapshot sees no transaction from this ID on
	Running []uint32 `json:"running,omitempty"` // the lower IDs that it does not see
	Until   wal.LSN  `json:"until"`             // each transaction that it sees has its commit record before this position
}

// SnapshotColumns is the select list for ParseSnapshot. It describes the snapshot of its statement.
const SnapshotColumns = "pg_catalog.pg_current_snapshot(), pg_catalog.pg_current_wal_insert_lsn()"

// ParseSnapshot reads the values of SnapshotColumns.
func ParseSnapshot(snapshot, until string) (*Snapshot, error) {
	var ids []uint32 // xmin:xmax:running,running
	for _, word := range strings.FieldsFunc(snapshot, func(r rune) bool { return r == ':' || r == ',' }) {
		id, err := strconv.ParseUint(word, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("reading the snapshot %q: %w", snapshot, err)
		}
		ids = append(ids, uint32(id))
	}
	if len(ids) < 2 {
		return nil, fmt.Errorf("the snapshot %q has no xmax", snapshot)
	}
	at, err := wal.ParseLSN(until)
	if err != nil {
		return nil, err
	}
	return &Snapshot{Xmax: ids[1], Running: ids[2:], Until: at}, nil
}

// Sees reports whether the snapshot sees a transaction whose commit record begins at a position. A nil Snapshot sees none.
func (s *Snapshot) Sees(xid uint32, commit wal.LSN) bool {
	return s != nil && commit < s.Until && s.seesID(xid)
}

// Includes reports whether s sees all transactions that an earlier snapshot of the same shard sees.
func (s *Snapshot) Includes(earlier *Snapshot) bool {
	return !precedes(s.Xmax, earlier.Xmax) && !slices.ContainsFunc(s.Running, earlier.seesID)
}

func (s *Snapshot) seesID(xid uint32) bool {
	return precedes(xid, s.Xmax) && !slices.Contains(s.Running, xid)
}

// precedes compares transaction IDs as PostgreSQL does, modulo 2^32.
func precedes(a, b uint32) bool { return int32(a-b) < 0 }
