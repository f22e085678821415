package constraints

import (
	"cmp"
	"context"
	"slices"

	"shardproxy/proxy/entries"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// The entry that a new value meets is a rival. It may have a row, a writer that has not ended, or neither. The session waits for that writer on its own
// backend, so that cancels, timeouts and the search for deadlocks work as for any lock. Only a row gives 23505.

const (
	takeOverTries = 100 // each lost try is the progress of another writer
	fruitlessMax  = 2   // tries in a row that meet the same rivals
)

var errRivalsChange = wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: the entry of a unique value has changed concurrently").
	WithHint("Run the transaction again.")

// takeOver adds new entries of one table, some of whose values have rivals. It removes the rivals that have no row.
func (s *Settler) takeOver(ctx context.Context, w *entryWrite) error {
	own, err := s.sweepOf(ctx, w.list[0].Entries)
	if err != nil {
		return err
	}
	var last []*globalindex.Stored
	fruitless := 0
	for range takeOverTries {
		var rivals []*globalindex.Stored
		if own != nil {
			if rivals, err = s.judgeRivals(ctx, *own, w); err == nil {
				err = s.removeStale(ctx, *own, rivals)
			}
		}
		if fruitless++; !slices.EqualFunc(rivals, last, func(a, b *globalindex.Stored) bool { return *a == *b }) {
			fruitless, last = 0, rivals
		}
		// Without any rival, the transaction has the value twice itself.
		strict := own == nil || globalindex.Any(rivals, globalindex.Live) || globalindex.Any(rivals, globalindex.Unknown) ||
			rivals == nil && fruitless >= fruitlessMax
		if err == nil {
			err = s.changeEntries(w, strict)
		}
		if err == nil {
			err = s.receiveChange(w)
		}
		if err != nil || w.taken == nil {
			return err
		}
		if fruitless >= fruitlessMax {
			break
		}
	}
	if s.stmt.RetractAnswer(); s.cluster.Snapshot().AnyHeld() && s.stmt.MayRepeat(router.Held) {
		return router.Held
	}
	return cmp.Or(s.stmt.Missed(), error(errRivalsChange))
}

// removeStale removes the rivals that have no row. If possible, that is committed at once: while the new entry is only prepared,
// a look-up must find no entry, and so look further. The transaction removes the rest, such as the entries of rows that it has deleted itself.
func (s *Settler) removeStale(ctx context.Context, sweep globalindex.Sweep, rivals []*globalindex.Stored) error {
	var others []string
	for _, e := range globalindex.Only(rivals, globalindex.Stale) {
		if !e.SameKey {
			others = append(others, e.Entry)
		}
	}
	if outside := sweep; s.tx.Own == nil && others != nil {
		outside.Ask = s.askOutside(sweep.Snap)
		if removed, _, err := outside.Run(ctx, others); err == nil && removed == len(rivals) {
			return nil
		}
	}
	_, err := sweep.Remove(ctx, rivals)
	return err
}

// readRivals reads the rivals of w. One with the shard key of the new row is stale, as the table's own index has accepted that row.
// A later part of a long report may say that its old row is gone. The new entry must stay then.
func (s *Settler) readRivals(ctx context.Context, sweep *globalindex.Sweep, w *entryWrite) ([]*globalindex.Stored, error) {
	texts, byText := make([]string, len(w.list)), make(map[string]entries.Entry)
	for i := range w.list {
		e := s.entryOf(&w.list[i])
		texts[i], byText[e.Text] = e.Text, e
	}
	rivals, err := sweep.Read(ctx, texts)
	for _, r := range rivals {
		if r.SameKey {
			r.State = globalindex.Stale
		}
		if e, same := byText[r.Entry]; same {
			if s.changes.replaced == nil {
				s.changes.replaced = make(map[entries.Entry]bool)
			}
			s.changes.replaced[e] = true
		}
	}
	return rivals, err
}
