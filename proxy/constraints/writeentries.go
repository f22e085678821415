package constraints

import (
	"context"
	"maps"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/firing"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/output"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Some values must be unique over all shards (package globalindex). A statement that may change them runs in a
// transaction, also on one shard: the shard reports which entries of global indexes have changed, and the proxy writes these
// on their own shards before the client hears of success.

// settle writes the entries of the rows that the current statement has changed. failed is the error of the statement: then
// its transaction is rolled back, or returns to a savepoint, and what was reported is gone. The
// client gets no rows of a statement that fails here: given is the position before them. reword changes the error of a value
// that is taken.
func (s *Settler) settle(ctx context.Context, failed error, given output.Position, reword func(*wire.Error)) error {
	s.changes.reports, s.open.reported = false, true
	if failed != nil {
		for _, b := range s.branches.All {
			b.Reports = false
		}
		return failed
	}
	var reported, awaited []globalindex.EntryChange
	var waiting []firing.Deferred
	outer := s.rights
	defer func() { s.rights = outer }()
	var err error
	for more := true; more && err == nil; {
		reported, err = s.reported(reported)
		if more = s.isReporting(); err == nil && !more {
			err = s.passCopies()
			if waiting = append(s.triggers.fired.Take(), waiting...); len(waiting) > 0 {
				reported = s.withoutAwaited(reported, &awaited)
			} else if awaited != nil {
				reported, awaited = append(awaited, reported...), nil
			}
		}
		if err == nil && len(reported) > 0 && (!more || len(reported) >= gatherMax) {
			if !more { // cascades may follow
				s.triggers.fired.NextCascade()
			}
			err = s.settleReported(ctx, reported, reword)
			reported, more = reported[:0], more || s.isReporting()
		}
		if err == nil && !more && len(waiting) > 0 {
			err = s.runDeferred(ctx, waiting[0])
			waiting, more = waiting[1:], true
		}
	}
	if e, ok := err.(*lane.ServerError); ok {
		s.rewordUncaught((*wire.Error)(e))
	}
	if err == nil && s.rights.owner != outer.owner {
		err = s.resumeRole(outer.owner)
	}
	s.noteStrays()
	if err == nil && s.changes.keysAdded {
		err = s.checkKeys()
	}
	if err == nil {
		err = s.checkAwaited()
	}
	if err != nil {
		for _, b := range s.branches.All {
			b.Reports = false
			b.DoubtRole()
		}
		return s.fanout.EndOwn(ctx, s.missedByHandler(s.stmt.Withhold(given, err)))
	}
	return nil
}

// isReporting reports whether a shard has more to report.
func (s *Settler) isReporting() bool {
	return slices.ContainsFunc(s.branches.All, func(b *branch.Branch) bool { return b.Reports })
}

// settleReported brings the tables of keys and the entries up to date with what was reported.
func (s *Settler) settleReported(ctx context.Context, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	reported, err := s.compareGiven(ctx, reported)
	if err == nil {
		var events map[string]*keyEvents
		events, reported = s.sortKeyEvents(reported)
		err = s.settleKeys(ctx, events)
	}
	if err == nil {
		err = s.awaitPlaces(ctx, reported)
	}
	if err == nil {
		err = s.writeEntries(ctx, reported, reword)
	}
	return err
}

// gatherMax is how many entries are gathered before they are written. If possible, all entries of a statement are written together:
// a shard may report the row that takes a value before the row that gives it up.
const gatherMax = 100_000

// awaitPlaces waits until no entry is about to move to another shard. If the transaction must keep its map, the statement
// runs again by the next one, or the client has to run the transaction again.
func (s *Settler) awaitPlaces(ctx context.Context, reported []globalindex.EntryChange) error {
	held := func(e globalindex.EntryChange) bool { return s.client.Routes.Snap.Held(e.Hash()) }
	for !s.client.IgnoresHold && slices.ContainsFunc(reported, held) {
		if again, err := s.locate.Retry(ctx, router.Held); !again {
			s.stmt.RetractAnswer() // the client gets an error, or the rows of the next attempt
			return err
		}
	}
	return nil
}

// entryChanges are changes of entries on one shard, by the names of their tables.
type entryChanges map[string]*entryChange

type entryChange struct {
	gone, came rowbuf.Buffer
	keys       router.Keys
	unexamined bool // no shard has said whether errors may show the values that have come
	recorded   bool // the record of the decision names one of the places
}

// sortEntries gives the changes by the shard that has the entries.
func (s *Settler) sortEntries(reported []globalindex.EntryChange) map[topology.ShardID]entryChanges {
	s.locate.NoteWritten(reported, len(s.changes.conflicts) == 0 && !s.changes.recounts)
	changes := make(map[topology.ShardID]entryChanges)
	for _, e := range remaining(reported) {
		if e.Gone {
			s.cluster.LookUpCache.Forget(e.Entries, e.Place)
		} else if len(reported) <= rememberedMax {
			s.remember(&e)
		}
		if e.Written {
			continue
		}
		shard := s.client.Routes.Snap.Owner(e.Hash())
		if changes[shard] == nil {
			changes[shard] = make(entryChanges)
		}
		c := changes[shard][e.Entries]
		if c == nil {
			c = new(entryChange)
			changes[shard][e.Entries] = c
		}
		if c.keys.Note(e.Hash()); e.Gone {
			c.gone.AppendText(e.Entry)
		} else {
			c.came.AppendText(e.Entry)
			c.unexamined = c.unexamined || !e.Examined
		}
		c.recorded = c.recorded || e.Recorded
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

// writeEntries changes the entries, on one shard after another in the order of the map: so two statements with the same values cannot deadlock.
func (s *Settler) writeEntries(ctx context.Context, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	changes := s.sortEntries(reported)
	members := s.membersWith(changes)
	defer s.branches.SkipAwaitParts()() // changeEntries itself waits for prepared parts, where that matters
	var busy []*branch.Branch
	for _, shard := range slices.Sorted(maps.Keys(changes)) {
		b, err := s.branches.Use(ctx, shard)
		if err == nil {
			err = s.changeEntries(b, changes[shard], members.Beside(s.client.ShardName(shard)))
		}
		if err != nil {
			return err
		}
		if !s.stmt.Extended || s.changes.commitFollows {
			b.Sync()
		}
		if busy = append(busy, b); len(reported) > entriesAtOnce {
			if err := b.Push(); err != nil {
				return err
			}
			continue
		}
		if err := s.entriesWritten(busy, reported, reword); err != nil {
			return err
		}
		busy = busy[:0]
	}
	return s.entriesWritten(busy, reported, reword)
}

// membersWith returns the shards on which the transaction may have locks once these changes are made.
func (s *Settler) membersWith(changes map[topology.ShardID]entryChanges) (members transaction.Members) {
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

// changeEntries sends a branch one call for all its changes. others are the groups of the transaction's other shards.
func (s *Settler) changeEntries(b *branch.Branch, changes entryChanges, others transaction.Groups) error {
	caller := s.branches.Caller()
	var list []globalindex.Change
	removes := false
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		c := changes[name]
		b.WritesEntries(c.keys, c.gone.Rows > 0 || !s.hasDrawnValues(name))
		if caller.Secret != nil && c.unexamined { // after an error it is too late to ask
			bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(name)}, lane.PlainResult)
			if err != nil {
				return err
			}
			b.Ask(s.cluster.Schema.Statement(globalindex.HidesKey), bind)
		}
		if c.recorded {
			s.tx.NoteNamed(b)
		}
		removes = removes || c.gone.Rows > 0
		list = append(list, globalindex.Change{Entries: name, Gone: c.gone.Arrays(1)[0], Came: c.came.Arrays(1)[0]})
	}
	return b.Call(caller.Change(list, s.tx.BeforeEntries(b, others, removes)...))
}

// hasDrawnValues reports whether entries are those of an index of the statement's tables whose values come from a default: see topology.Drawn.
func (s *Settler) hasDrawnValues(entries string) bool {
	return slices.ContainsFunc(s.stmt.Tables, func(t *topology.Table) bool {
		return slices.ContainsFunc(t.Drawn(), func(d topology.Drawn) bool { return topology.EntriesName(t.Schema, d.Unique.Name).Name == entries })
	})
}

// entriesWritten waits for the answers to writeEntries.
func (s *Settler) entriesWritten(branches []*branch.Branch, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	for _, b := range branches {
		err := b.Receive()
		hidden := b.Rows // of globalindex.HidesKey
		if last := len(hidden) - 1; err == nil && last >= 0 {
			b.CheckAtCommit(hidden[last]...)
			hidden = hidden[:last]
		}
		for _, row := range hidden {
			s.open.hiddenKeys = branch.WithNames(s.open.hiddenKeys, row...)
		}
		if e, ok := err.(*lane.ServerError); ok && e.Code == wire.CodeUniqueViolation && e.Schema == topology.IndexSchema {
			return s.taken(e.Table, reported, (*wire.Error)(e), reword)
		}
		if err != nil {
			return err
		}
	}
	return nil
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
