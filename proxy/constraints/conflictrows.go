package constraints

import (
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/locate"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// An INSERT … ON CONFLICT whose values are not known before it runs, as with lower(email), a default or a trigger, runs on the shard of its
// own key. If another shard has a row with such a value, it runs again: now the new row's values are known by its entries.

// met returns the entries of all new rows in the global indexes that ON CONFLICT names, by the rows' shard keys. detail is from a unique violation in the table
// named entries. The result is nil if ON CONFLICT does not cover that violation. looked says that the value was free at its look-up. In the first attempt a
// violation of another index counts too, if an entry was not looked up yet: the violating row may be the row that ON CONFLICT should find.
func (s *Settler) met(entries string, reported []globalindex.EntryChange, detail string) (met map[topology.KeyHash][]router.Entry, looked bool) {
	other := !slices.ContainsFunc(s.changes.conflicts, func(f router.Finder) bool { return f.Entries.Name == entries })
	if other && (len(s.changes.conflicts) == 0 || s.stmt.Entries.Met != nil || s.stmt.Entries.ByRow) {
		return nil, false
	}
	if s.params.Foreign {
		reported = slices.Clone(reported)
		for i := range reported {
			reported[i].Entry, _ = hex.AppendDecode(nil, reported[i].Entry)
		}
	}
	_, values, _ := strings.Cut(detail, ")=(")
	number, _, _ := strings.Cut(values, ",")
	place, _ := strconv.ParseInt(number, 10, 64) // PostgreSQL has written it
	changed := make(map[string]bool)             // entries of updated rows, which are not new rows
	for _, e := range reported {
		if e.Gone {
			key, _ := e.Key()
			changed[e.Entries+" "+key] = true
		}
	}
	found := false
	met = maps.Clone(s.stmt.Entries.Met)
	for _, e := range reported {
		i := slices.IndexFunc(s.changes.conflicts, func(f router.Finder) bool { return f.Entries.Name == e.Entries })
		key, null := e.Key()
		if i < 0 || e.Gone || changed[e.Entries+" "+key] {
			continue
		}
		of := router.Entry{Finder: s.changes.conflicts[i], Place: e.Place}
		hash, err := locate.RowKey(of.Entries, key, null)
		if err != nil {
			return nil, false
		}
		if _, known := s.stmt.Entries.Known[of]; other && !known || e.Entries == entries && e.Place == place {
			found, looked = true, known
		}
		met = meet(met, hash, of)
	}
	if !found {
		return nil, false
	}
	return met, looked
}

// meet adds the place of a new row to router.Entries.Met.
func meet(met map[topology.KeyHash][]router.Entry, hash topology.KeyHash, of router.Entry) map[topology.KeyHash][]router.Entry {
	if met == nil {
		met = make(map[topology.KeyHash][]router.Entry)
	}
	if !slices.Contains(met[hash], of) {
		met[hash] = append(met[hash][:len(met[hash]):len(met[hash])], of)
	}
	return met
}

// rowConflicts holds the conflicts that shards have reported for the new rows of a statement.
type rowConflicts struct {
	copies []copyConflict
	none   map[conflictPlace]bool // of new rows that had no conflict, and are not inserted yet
}

// copyConflict says that a new row has met a copy of a row on a shard.
type copyConflict struct {
	shard topology.ShardID
	entry globalindex.EntryChange // of the new row
}

type conflictPlace struct {
	entries string
	place   int64
}

// take notes one item of a shard's report. It returns false for an ordinary change of an entry, which the caller must still handle.
func (m *rowConflicts) take(shard topology.ShardID, e *globalindex.EntryChange) bool {
	if name, ok := strings.CutPrefix(e.Entries, globalindex.CopyMet); ok {
		c := copyConflict{shard, *e}
		c.entry.Entries = name
		m.copies = append(m.copies, c)
		return true
	}
	if name, ok := strings.CutPrefix(e.Entries, globalindex.NoneMet); ok {
		if m.none == nil {
			m.none = make(map[conflictPlace]bool)
		}
		m.none[conflictPlace{name, e.Place}] = true
		return true
	}
	if len(m.none) > 0 && !e.Gone {
		delete(m.none, conflictPlace{e.Entries, e.Place})
	}
	return false
}
