package replication

import (
	"maps"
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// Snapshot says what CREATE_REPLICATION_SLOT does with its snapshot.
type Snapshot string

// The values of the option SNAPSHOT.
const (
	ExportSnapshot Snapshot = "export"
	UseSnapshot    Snapshot = "use"
	NoSnapshot     Snapshot = "nothing"
)

// SnapshotKeywords has the syntax of PostgreSQL 14, which later versions still take.
var SnapshotKeywords = map[Snapshot]string{ExportSnapshot: "EXPORT_SNAPSHOT", UseSnapshot: "USE_SNAPSHOT", NoSnapshot: "NOEXPORT_SNAPSHOT"}

// Slot is a replication slot for pgoutput.
type Slot struct {
	Name      string
	Snapshot  Snapshot
	Temporary bool
	Failover  bool // needs PostgreSQL 17
}

// CreateSQL returns the command that creates the slot. The answer has the slot's first LSN in its second column, and the snapshot's name in its third.
func (s Slot) CreateSQL() string {
	sql := "CREATE_REPLICATION_SLOT " + topology.Identifier(s.Name)
	if s.Temporary {
		sql += " TEMPORARY"
	}
	if s.Failover {
		return sql + " LOGICAL pgoutput (SNAPSHOT '" + string(s.Snapshot) + "', FAILOVER)"
	}
	return sql + " LOGICAL pgoutput " + SnapshotKeywords[s.Snapshot]
}

// StartSQL returns the command that starts the stream of a slot, with options for pgoutput. The stream always has logical messages, because they carry the
// markers of package marker. It has only whole, committed transactions.
func StartSQL(slot string, from wal.LSN, options map[string]string) string {
	sql := "START_REPLICATION SLOT " + topology.Identifier(slot) + " LOGICAL " + from.String() + " (messages 'true'"
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if name != "messages" && name != "streaming" && name != "two_phase" {
			sql += ", " + topology.Identifier(name) + " '" + strings.ReplaceAll(options[name], "'", "''") + "'"
		}
	}
	return sql + ")"
}
