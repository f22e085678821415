package constraints

import (
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/locate"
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
func (s *Settler) passCopies() error {
	met, again := s.changes.met, &s.stmt.History.Retries
	s.changes.met = rowConflicts{}
	doubt := len(met.none) > 0 && !again.Doubted && s.stmt.HoldsAnswer()
	if len(met.copies) == 0 && !doubt {
		return nil
	}
	again.Doubted = again.Doubted || doubt
	places := maps.Clone(s.stmt.Entries.Met)
	for _, c := range met.copies {
		i := slices.IndexFunc(s.changes.conflicts, func(f router.Finder) bool { return f.Entries.Name == c.entry.Entries })
		if i < 0 {
			return errCopyConflict()
		}
		if s.params.Foreign {
			c.entry.Entry, _ = hex.AppendDecode(nil, c.entry.Entry)
		}
		key, null := c.entry.Key()
		hash, err := locate.RowKey(s.changes.conflicts[i].Entries, key, null)
		if err != nil {
			return err
		}
		of := router.Entry{Finder: s.changes.conflicts[i], Place: c.entry.Place}
		switch keys, known := s.stmt.Entries.Known[of]; {
		case len(keys) > 0: // the new row is here as it meets another row, too
			again.Taken = append(again.Taken, of.Place)
		case known:
			if err := s.removeMet(&c, of.Finder); err != nil {
				return err
			}
		}
		places = meet(places, hash, of)
	}
	s.stmt.CarryEntries(s.stmt.Entries.Again(places))
	if stale, ok := s.stmt.Missed().(*attempt.StaleError); ok && again.Copies < copiesMax {
		stale.Freed = true
		return stale
	}
	return errCopyConflict()
}

func errCopyConflict() error {
	return wire.Errorf(wire.CodeSerializationFailure, "a new row has met the copy of a row").
		WithHint("Key ranges are moving, and the copy is not removed yet. Run the transaction again.")
}

// removeMet removes the outdated copy that a new row has met.
func (s *Settler) removeMet(c *copyConflict, f router.Finder) error {
	i := slices.IndexFunc(f.Of.Uniques, func(u topology.Unique) bool { return topology.EntriesName(f.Of.Schema, u.Name).Name == f.Entries.Name })
	x := &globalindex.Index{Table: f.Of, Unique: &f.Of.Uniques[i]}
	values, ok := globalindex.EntryValues(string(c.entry.Entry), len(x.Unique.Columns))
	if !ok {
		return errCopyConflict()
	}
	err := s.removeCopy(s.cluster.Snapshot(), c.shard, x, values)
	switch err {
	case nil, errNoCopy: // it has just changed
		return nil
	case errRowThere: // its entry is about to commit
		s.client.Waiter.Task.AnnounceBlocking()
		time.Sleep(entryPause)
		return nil
	}
	s.client.Logger().Debug("an outdated copy is in the way", "shard", s.client.ShardName(c.shard), "index", x.Unique.Name, "error", err)
	return errCopyConflict()
}
