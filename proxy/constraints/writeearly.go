package constraints

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/entries"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// earlyWrite is a change of one shard's entries outside of the transaction: new entries are committed now, and old ones are left to the sweeper.
// So that shard takes no part in the commit (docs/decisions/0070-entries-go-first.md).
type earlyWrite struct {
	shard   topology.ShardID
	came    []earlyEntry
	request *entries.Request // nil until it is sent
}

type earlyEntry struct {
	globalindex.EntryChange
	table *entries.Table
}

func (s *Settler) entryOf(e *globalindex.EntryChange) entries.Entry {
	return entries.Entry{Table: e.Entries, Text: e.Text(s.params.Foreign), Place: e.Place}
}

// sweptTable returns the table of entries with a name, if its entries may be without rows. Else it returns nil.
func (s *Settler) sweptTable(name string) *entries.Table {
	if t := s.cluster.Entries.Table(name); t != nil && t.IsSwept(s.cluster.Snapshot().Schema) {
		return t
	}
	return nil
}

// parentsFirst splits off the changes of child tables whose parents get entries too. Without the parent's entry, a sweep would not find the child's writer.
func (s *Settler) parentsFirst(list []globalindex.EntryChange) (first, later []globalindex.EntryChange) {
	if len(list) == 1 || len(list) > entriesAtOnce || !slices.ContainsFunc(list, func(e globalindex.EntryChange) bool { return e.Held }) {
		return list, nil
	}
	grows := make(map[string]bool)
	for _, e := range list {
		grows[e.Entries] = grows[e.Entries] || !e.Gone
	}
	for _, e := range list {
		if t := s.sweptTable(e.Entries); t != nil && grows[t.Parent] {
			later = append(later, e)
		} else {
			first = append(first, e)
		}
	}
	return first, later
}

// beginEarly returns a write for each shard whose changes need not be in the transaction. It sends those with nothing but new numbers at once:
// no other writer has them, so they need no order.
func (s *Settler) beginEarly(ctx context.Context, changes entryChanges) map[topology.ShardID]*earlyWrite {
	writes := make(map[topology.ShardID]*earlyWrite)
	for shard, list := range changes {
		w := s.planEarly(shard, list)
		if w == nil {
			continue
		}
		writes[shard] = w
		for _, e := range list {
			if e.Gone {
				s.tx.LeaveEntry(s.entryOf(&e))
			} else {
				s.tx.Early.Added = append(s.tx.Early.Added, s.entryOf(&e))
			}
		}
		if len(changes) > 1 && s.changes.draws && !slices.ContainsFunc(w.came, func(e earlyEntry) bool { return !s.hasDrawnValues(e.Entries) }) {
			s.sendEarly(ctx, w, (*entries.Table).Add)
		}
	}
	return writes
}

// entriesGoFirst reports whether the cluster allows early writes. The merged stream orders two rows with one value by markers on its entry's shard.
func (s *Settler) entriesGoFirst() bool {
	schema := s.cluster.Snapshot().Schema
	return schema.Levels.EarlyEntries() && !schema.Streamed
}

// planEarly returns the write for the changes of one shard, or nil if they must be in the transaction.
func (s *Settler) planEarly(shard topology.ShardID, list []globalindex.EntryChange) *earlyWrite {
	if s.changes.moves || !s.entriesGoFirst() || !s.branches.MayShare(shard, true) {
		return nil
	}
	w := &earlyWrite{shard: shard}
	for _, e := range list {
		passes := func(other globalindex.EntryChange) bool {
			return other.Gone && other.Place == e.Place && other.Entries == e.Entries
		}
		switch t := s.sweptTable(e.Entries); {
		case t == nil, !e.Held, s.isMoving(e.From), e.Gone && s.cluster.Entries.IsBehind():
			return nil
		case e.Gone:
		case slices.ContainsFunc(list, passes), t.Parent != "" && s.branches.HasEntries(): // the parent's entry may not be committed
			return nil
		default:
			w.came = append(w.came, earlyEntry{e, t})
		}
	}
	return w
}

// isMoving reports whether a shard takes part in a move. Only exact entries tell its rows from their outdated copies.
func (s *Settler) isMoving(shard topology.ShardID) bool {
	name := s.client.ShardName(shard)
	return slices.ContainsFunc(s.cluster.Snapshot().Moving(), func(m topology.Moving) bool { return m.Source == name || m.Target == name })
}

func (s *Settler) sendEarly(ctx context.Context, w *earlyWrite, step func(*entries.Table, string) *backend.Step) {
	steps := make([]*backend.Step, len(w.came))
	for i, e := range w.came {
		steps[i] = step(e.table, e.Text(s.params.Foreign))
	}
	if len(steps) > 0 {
		w.request = s.branches.SendShared(ctx, w.shard, true, steps...)
	}
}

// finishEarly adds the new entries of w. It returns those that the transaction has to add itself.
func (s *Settler) finishEarly(ctx context.Context, w *earlyWrite) (left []globalindex.EntryChange, err error) {
	if w.request == nil {
		s.sendEarly(ctx, w, (*entries.Table).Add)
	}
	answered, err := s.awaitEarly(ctx, w)
	if answered && len(w.came) > 0 {
		s.sendEarly(ctx, w, func(t *entries.Table, entry string) *backend.Step { return t.Renew(s.cluster.Schema.Secret(), entry) })
		_, err = s.awaitEarly(ctx, w)
	}
	for _, e := range w.came {
		left = append(left, e.EntryChange)
	}
	return left, err
}

// awaitEarly waits for the request of w, if there is one, and removes from w the entries that it has written.
func (s *Settler) awaitEarly(ctx context.Context, w *earlyWrite) (answered bool, err error) {
	if w.request != nil {
		answered, err = s.branches.AwaitShared(ctx, w.shard, w.request)
	}
	for i := len(w.came) - 1; answered && i >= 0; i-- {
		if entries.HasWritten(w.request.Steps[i]) {
			w.came = slices.Delete(w.came, i, i+1)
		}
	}
	return answered, err
}
