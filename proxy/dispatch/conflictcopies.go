package dispatch

import (
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"shardproxy/proxy/session"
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
// The shard does not see a copy that a move is just writing. But ON CONFLICT waits for it, and then meets it. So if a new row should have met nothing, and was not
// inserted all the same, the statement runs once more.

// entryPause is how long a statement waits before it runs again for the entry of a row that is there.
const entryPause = 10 * time.Millisecond

// passCopies has the statement run again if new rows have met copies, or may have.
func (s *settler) passCopies() error {
	met, again := s.Stmt.Met, &s.Stmt.Refusals
	s.Stmt.Met = session.RowConflicts{}
	doubt := len(met.None) > 0 && !again.Doubted && s.Client.BytesWritten <= s.Stmt.Unanswered
	if len(met.Copies) == 0 && !doubt {
		return nil
	}
	again.Doubted = again.Doubted || doubt
	places := maps.Clone(s.Stmt.Entries.Met)
	for _, c := range met.Copies {
		i := slices.IndexFunc(s.Stmt.Conflicts, func(f router.Finder) bool { return f.Entries.Name == c.Entry.Entries })
		if i < 0 {
			return errCopyConflict()
		}
		if s.Parameters.Foreign {
			c.Entry.Entry, _ = hex.AppendDecode(nil, c.Entry.Entry)
		}
		key, null := c.Entry.Key()
		hash, err := session.RowKey(s.Stmt.Conflicts[i].Entries, key, null)
		if err != nil {
			return err
		}
		of := router.Entry{Finder: s.Stmt.Conflicts[i], Place: c.Entry.Place}
		switch keys, known := s.Stmt.Entries.Known[of]; {
		case len(keys) > 0: // the new row is here as it meets another row, too
			again.Taken = append(again.Taken, of.Place)
		case known:
			if err := s.removeMet(&c, of.Finder); err != nil {
				return err
			}
		}
		places = meet(places, hash, of)
	}
	s.Stmt.Entries, s.Stmt.Looked = s.Stmt.Entries.Again(places), true
	if stale, ok := s.Missed().(*session.StaleError); ok && again.Copies < session.CopiesMax {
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
func (s *settler) removeMet(c *session.CopyConflict, f router.Finder) error {
	i := slices.IndexFunc(f.Of.Uniques, func(u topology.Unique) bool { return topology.EntriesName(f.Of.Schema, u.Name).Name == f.Entries.Name })
	x := &globalindex.Index{Table: f.Of, Unique: &f.Of.Uniques[i]}
	values, ok := globalindex.EntryValues(string(c.Entry.Entry), len(x.Unique.Columns))
	if !ok {
		return errCopyConflict()
	}
	err := s.Answers.RemoveCopy(s.Cluster.Snapshot(), c.Shard, x, values)
	switch err {
	case nil, session.ErrNoCopy: // it has just changed
		return nil
	case session.ErrRowThere: // its entry is about to commit
		time.Sleep(entryPause)
		return nil
	}
	s.Logger().Debug("an outdated copy is in the way", "shard", s.ShardName(c.Shard), "index", x.Unique.Name, "error", err)
	return errCopyConflict()
}
