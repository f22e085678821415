package constraints

import (
	"context"
	"maps"
	"slices"
	"sync"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// entryChanges are changes of entries, by the shard that stores them.
type entryChanges map[topology.ShardID][]globalindex.EntryChange

// writeEntries brings the entries up to date with a report.
func (s *Settler) writeEntries(ctx context.Context, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	s.locate.NoteWritten(reported, len(s.changes.conflicts) == 0 && !s.changes.recounts)
	s.open.relocated = s.open.relocated || s.changes.moves
	defer s.branches.SkipAwaitParts()() // changeEntries itself waits for prepared parts, where that matters
	var err error
	for later := remaining(reported); len(later) > 0 && err == nil; {
		var list []globalindex.EntryChange
		list, later = s.parentsFirst(later)
		err = s.writeOnShards(ctx, s.sortEntries(list), len(reported) > entriesAtOnce)
	}
	if e, ok := err.(*lane.ServerError); ok && e.Code == wire.CodeUniqueViolation && e.Schema == topology.IndexSchema {
		return s.taken(e.Table, reported, (*wire.Error)(e), reword)
	}
	return err
}

// sortEntries gives the changes by the shard that has the entries.
func (s *Settler) sortEntries(list []globalindex.EntryChange) entryChanges {
	changes := make(entryChanges)
	for _, e := range list {
		if e.Gone {
			s.cluster.LookUpCache.Forget(e.Entries, e.Place)
		} else if len(list) <= rememberedMax {
			s.remember(&e)
		}
		if e.Gone && (e.Hinted || len(s.changes.replaced) > 0 && s.changes.replaced[s.entryOf(&e)]) {
			s.tx.LeaveEntry(s.entryOf(&e))
			continue
		}
		shard := s.client.Routes.Snap.Owner(e.Hash())
		changes[shard] = append(changes[shard], e)
	}
	return changes
}

// remaining leaves out entries that came and went in the same statement, as when a trigger changes a new row.
func remaining(reported []globalindex.EntryChange) []globalindex.EntryChange {
	if !slices.ContainsFunc(reported, func(e globalindex.EntryChange) bool { return e.Gone }) {
		return reported
	}
	count := make(map[string]int)
	name := func(e *globalindex.EntryChange) string { return e.Entries + "\x00" + string(e.Entry) }
	for i := range reported {
		if reported[i].Gone {
			count[name(&reported[i])]--
		} else {
			count[name(&reported[i])]++
		}
	}
	return slices.DeleteFunc(slices.Clone(reported), func(e globalindex.EntryChange) bool {
		n := count[name(&e)]
		switch {
		case n == 0 || n < 0 != e.Gone:
			return true
		case n < 0:
			count[name(&e)]++
		default:
			count[name(&e)]-- // DEFERRABLE values of one shard key may be equal for a time: then each row has its entry
		}
		return false
	})
}

// entriesAtOnce is how many entries are written on one shard after another. With more, the shards work at the same time:
// that is quicker, and two such large writes seldom have the same values.
const entriesAtOnce = 1000

// writeOnShards changes the entries, on one shard after another in the order of the map: so two statements with the same values cannot deadlock.
func (s *Settler) writeOnShards(ctx context.Context, changes entryChanges, many bool) (err error) {
	var early map[topology.ShardID]*earlyWrite
	if !many {
		early = s.beginEarly(ctx, changes)
	}
	for shard, list := range changes {
		if early[shard] == nil && err == nil { // before any branch owes an answer
			changes[shard], err = s.confirmHints(ctx, list)
		}
	}
	var sent []*entryWrite
	members := sync.OnceValue(func() transaction.Members { return s.membersWith(changes) })
	for _, shard := range slices.Sorted(maps.Keys(changes)) {
		list := changes[shard]
		if w := early[shard]; w != nil && err == nil {
			list, err = s.finishEarly(ctx, w)
		}
		if err == nil {
			list, err = s.confirmHints(ctx, list)
		}
		if err != nil {
			return err
		} else if len(list) == 0 {
			continue
		}
		w := &entryWrite{list: list, others: new(members()).Beside(s.client.ShardName(shard))}
		if w.on, err = s.branches.Use(ctx, shard); err == nil {
			err = s.changeEntries(w, false)
		}
		if err == nil && !many {
			err = s.finishWrites(ctx, w)
		} else {
			sent = append(sent, w)
		}
		if err != nil {
			return err
		}
	}
	return s.finishWrites(ctx, sent...)
}

// membersWith returns the shards on which the transaction may have locks once these changes are made.
func (s *Settler) membersWith(changes entryChanges) (members transaction.Members) {
	for shard := range changes {
		members.Add(s.client.ShardName(shard))
	}
	for _, b := range s.branches.All {
		if b.Begun && b.Wrote && changes[b.Shard] == nil {
			members.Add(s.client.ShardName(b.Shard))
		}
	}
	return members
}

// entryWrite is a change of one shard's entries within the transaction.
type entryWrite struct {
	on     *branch.Branch
	others transaction.Groups // of the transaction's other shards
	list   []globalindex.EntryChange

	tables []string // of list, in the order of the call
	taken  []string // the tables to which the call has added nothing: see globalindex.Taken
}

// changeEntries sends one call for all changes of w. strict is globalindex.Change.Strict.
func (s *Settler) changeEntries(w *entryWrite, strict bool) error {
	type change struct {
		gone, came rowbuf.Buffer
		keys       router.Keys
	}
	changes, removes := make(map[string]*change), false
	for _, e := range w.list {
		c := changes[e.Entries]
		if c == nil {
			c = new(change)
			changes[e.Entries] = c
		}
		if c.keys.Note(e.Hash()); e.Gone {
			c.gone.AppendText(e.Entry)
			removes = true
		} else {
			c.came.AppendText(e.Entry)
		}
	}
	b, caller := w.on, s.branches.Caller()
	var list []globalindex.Change
	w.tables = slices.Sorted(maps.Keys(changes))
	for _, name := range w.tables {
		c := changes[name]
		b.WritesEntries(c.keys, c.gone.Rows > 0 || !s.hasDrawnValues(name))
		if caller.Secret != nil && c.came.Rows > 0 && (strict || s.tx.Own != nil || s.sweptTable(name) == nil) { // after an error it is too late to ask
			b.Ask(s.cluster.Schema.Statement(globalindex.HidesKey), lane.BindTexts(name))
		}
		list = append(list, globalindex.Change{Entries: name, Gone: c.gone.Arrays(1)[0], Came: c.came.Arrays(1)[0], Strict: strict})
	}
	if err := b.Call(caller.Change(list, s.tx.BeforeEntries(b, w.others, removes)...)); err != nil {
		return err
	}
	if !s.stmt.Extended || s.changes.commitFollows {
		b.Sync()
	}
	return b.Push()
}

// hasDrawnValues reports whether entries are those of an index of the statement's tables whose values come from a default: see topology.Drawn.
func (s *Settler) hasDrawnValues(entries string) bool {
	return slices.ContainsFunc(s.stmt.Tables, func(t *topology.Table) bool {
		return slices.ContainsFunc(t.Drawn(), func(d topology.Drawn) bool { return topology.EntriesName(t.Schema, d.Unique.Name).Name == entries })
	})
}

// finishWrites waits for the answers to changeEntries, and then sees to the values that have entries already.
func (s *Settler) finishWrites(ctx context.Context, writes ...*entryWrite) error {
	for _, w := range writes {
		if err := s.receiveChange(w); err != nil {
			return err
		}
	}
	for _, w := range writes {
		for _, name := range w.taken {
			came := slices.DeleteFunc(slices.Clone(w.list), func(e globalindex.EntryChange) bool { return e.Gone || e.Entries != name })
			if err := s.takeOver(ctx, &entryWrite{on: w.on, others: w.others, list: came}); err != nil {
				return err
			}
		}
	}
	return nil
}

// receiveChange reads the answer to changeEntries.
func (s *Settler) receiveChange(w *entryWrite) error {
	err := w.on.Receive()
	hidden := w.on.Rows // of globalindex.HidesKey
	w.taken = nil
	if last := len(hidden) - 1; err == nil && last >= 0 {
		for i, result := range hidden[last] {
			if result == globalindex.Taken {
				w.taken = append(w.taken, w.tables[i])
			} else {
				w.on.CheckAtCommit(result)
			}
		}
		hidden = hidden[:last]
	}
	for _, row := range hidden {
		s.open.hiddenKeys = branch.WithNames(s.open.hiddenKeys, row...)
	}
	return err
}

// taken gives the error of a value that another row has: that of the row's own table. If ON CONFLICT is for that value, the
// statement runs again, on the shard of the other row.
func (s *Settler) taken(entries string, reported []globalindex.EntryChange, e *wire.Error, reword func(*wire.Error)) error {
	if s.meetsByID(entries) {
		if again := s.endTry(); again != nil {
			return again
		}
	}
	if met, looked := s.met(entries, reported, e.Detail); met != nil {
		byRow := s.stmt.Entries.ByRow || s.stmt.Entries.Met != nil // Met has not helped: rows with one shard key may need different shards
		s.stmt.CarryEntries(router.Entries{Met: met, ByRow: byRow})
		if again := s.stmt.Missed(); again != nil {
			return again
		}
		if looked || byRow {
			return router.Unmet()
		}
	}
	if unreached := s.unreachedID(entries); unreached != nil {
		return unreached
	}
	if s.rewordEntry(e) {
		reword(e)
	}
	return e
}

// rememberedMax is the most entries of one statement that the proxy remembers. A bulk load would displace the rows that clients use.
const rememberedMax = 1000

// remember notes the shard key of the row for which the current statement has made an entry. A wrong key only costs a miss.
func (s *Settler) remember(e *globalindex.EntryChange) {
	if keys := s.stmt.Args.Keys.List; len(keys) == 1 {
		s.cluster.LookUpCache.Note(e.Entries, e.Place, keys[0])
		return
	}
	entries := s.stmt.Snap.Schema.Tables[topology.TableName{Schema: topology.IndexSchema, Name: e.Entries}]
	if entries == nil || entries.Entries == "" ||
		slices.ContainsFunc(s.stmt.Tables, func(t *topology.Table) bool { return t.Colocation != nil && s.stmt.Snap.Schema.HasIndexes(t) }) {
		return // the entry of a co-located row has only the id of its parent
	}
	key, null := e.Key()
	if hash, err := locate.RowKey(entries, key, null); err == nil {
		s.cluster.LookUpCache.Note(e.Entries, e.Place, hash)
	}
}
