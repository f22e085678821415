package session

import (
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// While key ranges move, INSERT … ON CONFLICT must not take the copy of a row for a row. The shard leaves out new rows that would meet one, and reports that
// (globalindex.Meet). The statement then runs again:
//
//	the entry of the value is not known yet    where the row is that has the value
//	there is no entry: the copy is outdated    without the copy, which is removed
//
// The shard does not see a copy that a move is just writing. But ON CONFLICT waits for it, and then meets it.
// So if a new row should have met nothing, and was not inserted all the same, the statement runs once more.

// entryPause is how long a statement waits before it runs again for the entry of a row that is there.
const entryPause = 10 * time.Millisecond

// passCopies has the statement run again if new rows have met copies, or may have.
func (s *settler) passCopies() error {
	met, again := s.stmt.changes.met, &s.stmt.history.refusals
	s.stmt.changes.met = rowConflicts{}
	doubt := len(met.none) > 0 && !again.doubted && s.holdsAnswer()
	if len(met.copies) == 0 && !doubt {
		return nil
	}
	again.doubted = again.doubted || doubt
	places := maps.Clone(s.stmt.entries.Met)
	for _, c := range met.copies {
		i := slices.IndexFunc(s.stmt.changes.conflicts, func(f router.Finder) bool { return f.Entries.Name == c.entry.Entries })
		if i < 0 {
			return errCopyConflict()
		}
		if s.parameters.foreign {
			c.entry.Entry, _ = hex.AppendDecode(nil, c.entry.Entry)
		}
		key, null := c.entry.Key()
		hash, err := rowKey(s.stmt.changes.conflicts[i].Entries, key, null)
		if err != nil {
			return err
		}
		of := router.Entry{Finder: s.stmt.changes.conflicts[i], Place: c.entry.Place}
		switch keys, known := s.stmt.entries.Known[of]; {
		case len(keys) > 0: // the new row is here as it meets another row, too
			again.taken = append(again.taken, of.Place)
		case known:
			if err := s.removeMet(&c, of.Finder); err != nil {
				return err
			}
		}
		places = meet(places, hash, of)
	}
	s.stmt.entries, s.stmt.history.lookedUp = s.stmt.entries.Again(places), true
	if stale, ok := s.missed().(*staleError); ok && again.copies < copiesMax {
		stale.freed = true
		return stale
	}
	return errCopyConflict()
}

func errCopyConflict() error {
	return wire.Errorf(wire.CodeSerializationFailure, "a new row has met the copy of a row").
		WithHint("Key ranges are moving, and the copy is not removed yet. Run the transaction again.")
}

// removeMet removes the outdated copy that a new row has met.
func (s *settler) removeMet(c *copyConflict, f router.Finder) error {
	i := slices.IndexFunc(f.Of.Uniques, func(u topology.Unique) bool { return topology.EntriesName(f.Of.Schema, u.Name).Name == f.Entries.Name })
	x := &globalindex.Index{Table: f.Of, Unique: &f.Of.Uniques[i]}
	values, ok := globalindex.EntryValues(string(c.entry.Entry), len(x.Unique.Columns))
	if !ok {
		return errCopyConflict()
	}
	err := s.answers.removeCopy(s.cluster.Snapshot(), c.shard, x, values)
	switch err {
	case nil, errNoCopy: // it has just changed
		return nil
	case errRowThere: // its entry is about to commit
		time.Sleep(entryPause)
		return nil
	}
	s.logger().Debug("an outdated copy is in the way", "shard", s.shardName(c.shard), "index", x.Unique.Name, "error", err)
	return errCopyConflict()
}
