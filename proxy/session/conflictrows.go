package session

import (
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// ConflictSavepoint is the savepoint that each shard sets before it works for such a statement within a transaction.
const ConflictSavepoint = "shardproxy_met"

// RowConflicts is what the new rows of a statement have met on their shards.
type RowConflicts struct {
	Copies []CopyConflict
	None   map[conflictPlace]bool // those that have met nothing, and are not inserted yet
}

// CopyConflict says that a new row has met a copy of a row on a shard.
type CopyConflict struct {
	Shard topology.ShardID
	Entry globalindex.EntryChange // of the new row
}

type conflictPlace struct {
	entries string
	place   int64
}

// Take notes what a shard reports. It returns false if that is the change of an entry, which others need, too.
func (m *RowConflicts) Take(shard topology.ShardID, e *globalindex.EntryChange) bool {
	if name, ok := strings.CutPrefix(e.Entries, globalindex.CopyMet); ok {
		c := CopyConflict{shard, *e}
		c.Entry.Entries = name
		m.Copies = append(m.Copies, c)
		return true
	}
	if name, ok := strings.CutPrefix(e.Entries, globalindex.NoneMet); ok {
		if m.None == nil {
			m.None = make(map[conflictPlace]bool)
		}
		m.None[conflictPlace{name, e.Place}] = true
		return true
	}
	if len(m.None) > 0 && !e.Gone {
		delete(m.None, conflictPlace{e.Entries, e.Place})
	}
	return false
}
