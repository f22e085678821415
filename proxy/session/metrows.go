package session

import (
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// MetSavepoint is the savepoint that each shard sets before it works for such a statement within a transaction.
const MetSavepoint = "shardproxy_met"

// MetRows is what the new rows of a statement have met on their shards.
type MetRows struct {
	Copies []MetCopy
	None   map[metPlace]bool // those that have met nothing, and are not inserted yet
}

// MetCopy says that a new row has met a copy of a row on a shard.
type MetCopy struct {
	Shard topology.ShardID
	Entry globalindex.EntryChange // of the new row
}

type metPlace struct {
	entries string
	place   int64
}

// Take notes what a shard tells. It returns false if that is the change of an entry, which others need, too.
func (m *MetRows) Take(shard topology.ShardID, e *globalindex.EntryChange) bool {
	if name, ok := strings.CutPrefix(e.Entries, globalindex.CopyMet); ok {
		c := MetCopy{shard, *e}
		c.Entry.Entries = name
		m.Copies = append(m.Copies, c)
		return true
	}
	if name, ok := strings.CutPrefix(e.Entries, globalindex.NoneMet); ok {
		if m.None == nil {
			m.None = make(map[metPlace]bool)
		}
		m.None[metPlace{name, e.Place}] = true
		return true
	}
	if len(m.None) > 0 && !e.Gone {
		delete(m.None, metPlace{e.Entries, e.Place})
	}
	return false
}
