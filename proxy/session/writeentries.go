package session

import (
	"context"
	"maps"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/firing"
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

// reporting runs a statement on one shard as it is, and then settles its entries. Before that it reserves numbers for the shard if a function needs some.
func (s *several) reporting(ctx context.Context, t *router.Template, p execute.Fragment) error {
	s.beginAnswer()
	if err := s.planner.claim(ctx, p.Shard); err != nil {
		return err
	}
	s.stmt.attempt.reserves, s.stmt.tables = s.reserves(t, p.Shard), t.Tables
	atOnce := s.reportsAtOnce(t)
	if s.stmt.attempt.commitFollows = atOnce && s.commitsAtOnce(); s.stmt.attempt.commitFollows {
		defer func() { s.stmt.attempt.commitFollows = false }()
		if err := s.beginAlone(ctx, p.Shard); err != nil {
			return err
		}
	}
	var watch *rowWatch
	if s.planner.watchesOne(t, s.stmt.attempt.try.runs) {
		watch = &rowWatch{template: t, shards: []topology.ShardID{p.Shard}}
	}
	tag, err := s.atomically(ctx, watch, s.checkingBuilt(ctx, t, func() (string, error) {
		l, err := s.backends.lane(ctx, p.Shard)
		if err != nil {
			return "", err
		}
		if s.backends.wantIdentity(l, t); atOnce && l.reports {
			return s.runAndAskReport(l, p)
		}
		return s.withNumbersReserved(ctx, l, t, []execute.Fragment{p}, true)
	}))
	if err != nil {
		return err
	}
	s.sendTag(tag)
	return nil
}

// settle writes the entries of the rows that the current statement has changed. failed is the error of the statement: then
// its transaction is rolled back, or returns to a savepoint, and what was reported is gone. The
// client gets no rows of a statement that fails here: given is the position before them. reword changes the error of a value
// that is taken.
func (s *settler) settle(ctx context.Context, failed error, given output.Position, reword func(*wire.Error)) error {
	s.stmt.changes.reports, s.tx.reported = false, true
	if failed != nil {
		for _, l := range s.lanes {
			l.reports = false
		}
		return failed
	}
	var reported, awaited []globalindex.EntryChange
	var waiting []firing.Deferred
	outer := s.stmt.rights
	defer func() { s.stmt.rights = outer }()
	var err error
	for more := true; more && err == nil; {
		reported, err = s.reported(reported)
		if more = s.isReporting(); err == nil && !more {
			err = s.passCopies()
			if waiting = append(s.stmt.triggers.fired.Take(), waiting...); len(waiting) > 0 {
				reported = s.withoutAwaited(reported, &awaited)
			} else if awaited != nil {
				reported, awaited = append(awaited, reported...), nil
			}
		}
		if err == nil && len(reported) > 0 && (!more || len(reported) >= gatherMax) {
			if !more { // cascades may follow
				s.stmt.triggers.fired.NextCascade()
			}
			err = s.settleReported(ctx, reported, reword)
			reported, more = reported[:0], more || s.isReporting()
		}
		if err == nil && !more && len(waiting) > 0 {
			err = s.runDeferred(ctx, waiting[0])
			waiting, more = waiting[1:], true
		}
	}
	if e, ok := err.(*serverError); ok {
		s.rewordUncaught((*wire.Error)(e))
	}
	if err == nil && s.stmt.rights.owner != outer.owner {
		err = s.resumeRole(outer.owner)
	}
	s.noteStrays()
	if err == nil && s.stmt.changes.keysAdded {
		err = s.checkKeys()
	}
	if err == nil {
		err = s.checkAwaited()
	}
	if err != nil {
		for _, l := range s.lanes {
			l.reports = false
			l.doubtRole()
		}
		if err != errSent { // else the client has the error by now
			s.out.TakeBack(given)
		}
		return s.endOwn(ctx, s.missedByHandler(err))
	}
	return nil
}

// isReporting reports whether a shard has more to report.
func (s *settler) isReporting() bool {
	return slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.reports })
}

// settleReported brings the tables of keys and the entries up to date with what was reported.
func (s *settler) settleReported(ctx context.Context, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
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
func (s *settler) awaitPlaces(ctx context.Context, reported []globalindex.EntryChange) error {
	held := func(e globalindex.EntryChange) bool { return s.routes.Snap.Held(e.Hash()) }
	for !s.ignoresHold && slices.ContainsFunc(reported, held) {
		if again, err := s.planner.retry(ctx, router.Held); !again {
			s.retractAnswer() // the client gets an error, or the rows of the next attempt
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
func (s *settler) sortEntries(reported []globalindex.EntryChange) map[topology.ShardID]entryChanges {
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
		shard := s.routes.Snap.Owner(e.Hash())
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
func (s *settler) writeEntries(ctx context.Context, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	changes := s.sortEntries(reported)
	members := s.membersWith(changes)
	defer func(snapshot bool) { s.held.snapshot = snapshot }(s.held.snapshot)
	s.held.snapshot = false // changeEntries itself waits for prepared parts, where that matters
	var busy []*lane
	for _, shard := range slices.Sorted(maps.Keys(changes)) {
		l, err := s.backends.lane(ctx, shard)
		if err == nil {
			err = s.changeEntries(l, changes[shard], members.Beside(s.shardName(shard)))
		}
		if err != nil {
			return err
		}
		if !s.stmt.extended || s.stmt.attempt.commitFollows {
			l.sync()
		}
		if busy = append(busy, l); len(reported) > entriesAtOnce {
			if err := s.answers.push(l); err != nil {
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
func (s *settler) membersWith(changes map[topology.ShardID]entryChanges) (members transaction.Members) {
	for shard := range changes {
		members.Add(s.shardName(shard))
	}
	for _, l := range s.lanes {
		if l.begun && l.wrote && changes[l.shard] == nil {
			members.Add(s.shardName(l.shard))
		}
	}
	return members
}

// changeEntries sends a lane one call for all its changes. others are the groups of the transaction's other shards.
func (s *settler) changeEntries(l *lane, changes entryChanges, others transaction.Groups) error {
	caller := s.answers.caller()
	var list []globalindex.Change
	removes, locking := false, l.locking
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		c := changes[name]
		l.writesEntries(c.keys)
		if caller.Secret != nil && c.unexamined { // after an error it is too late to ask
			bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(name)}, plainResult)
			if err != nil {
				return err
			}
			s.answers.ask(l, s.cluster.Schema.Statement(globalindex.HidesKey), bind)
		}
		if c.recorded && s.tx.recordedBy == s.routes.Snap.Epoch {
			l.namedIn = s.tx.gid
		}
		removes, locking = removes || c.gone.Rows > 0, locking || !s.hasDrawnValues(name)
		list = append(list, globalindex.Change{Entries: name, Gone: c.gone.Arrays(1)[0], Came: c.came.Arrays(1)[0]})
	}
	l.locking = locking || removes // a new id is no lock that protects anything: the next statement need not wait for prepared parts
	var before []string
	// The last writer of a row may be committed there, while its entry is only prepared: DELETE would miss that entry. INSERT waits in the unique index.
	if awaited := others | s.held.on; removes && awaited != 0 {
		before = append(before, transaction.AwaitPartsCondition(awaited))
	}
	if hold := s.holdAhead(l, others); hold != "" {
		before = append(before, hold)
	}
	return s.answers.call(l, caller.Change(list, before...))
}

// hasDrawnValues reports whether entries are those of an index of the statement's tables whose values come from a default: see topology.Drawn.
func (s *settler) hasDrawnValues(entries string) bool {
	return slices.ContainsFunc(s.stmt.tables, func(t *topology.Table) bool {
		return slices.ContainsFunc(t.Drawn(), func(d topology.Drawn) bool { return topology.EntriesName(t.Schema, d.Unique.Name).Name == entries })
	})
}

// holdAhead returns the condition by which a lane takes the locks of its prepared part now, and not by a statement of the commit. It is "" if the lane has
// them, is likely to decide, or could lose them by a return to a savepoint.
func (s *settler) holdAhead(l *lane, others transaction.Groups) string {
	var decider *lane
	for _, other := range s.lanes {
		if other.begun && other.wrote && (decider == nil || other.turn() < decider.turn()) {
			decider = other
		}
	}
	if decider == l || s.stmt.attempt.savepoints > 0 || s.tx.Has(func(e transaction.Logged) bool { return e.Savepoint != "" }) {
		return ""
	}
	if gid := s.gidFor(decider); l.heldFor != gid {
		l.heldFor, l.held = gid, 0
	}
	lacking := others &^ l.held
	if l.held |= lacking; lacking == 0 {
		return ""
	}
	return transaction.HoldPartCondition(l.heldFor, s.shardName(l.shard), lacking)
}

// entriesWritten waits for the answers to writeEntries.
func (s *settler) entriesWritten(lanes []*lane, reported []globalindex.EntryChange, reword func(*wire.Error)) error {
	for _, l := range lanes {
		err := s.answers.receive(l)
		hidden := l.rows // of globalindex.HidesKey
		if last := len(hidden) - 1; err == nil && last >= 0 {
			hidden, l.late = hidden[:last], withNames(l.late, hidden[last]...)
		}
		for _, row := range hidden {
			s.tx.hiddenKeys = withNames(s.tx.hiddenKeys, row...)
		}
		if e, ok := err.(*serverError); ok && e.Code == wire.CodeUniqueViolation && e.Schema == topology.IndexSchema {
			return s.taken(e.Table, reported, (*wire.Error)(e), reword)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withNames appends the names that are neither empty nor in the list already.
func withNames(list []string, names ...string) []string {
	for _, name := range names {
		if name != "" && !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}

// taken gives the error of a value that another row has: that of the row's own table. If ON CONFLICT is for that value, the
// statement runs again, on the shard of the other row.
func (s *settler) taken(entries string, reported []globalindex.EntryChange, e *wire.Error, reword func(*wire.Error)) error {
	if s.meetsByID(entries) {
		if again := s.endTry(); again != nil {
			return again
		}
	}
	if met, looked := s.met(entries, reported, e.Detail); met != nil {
		byRow := s.stmt.entries.ByRow || s.stmt.entries.Met != nil // Met has not helped: rows with one shard key may need different shards
		s.stmt.entries, s.stmt.history.lookedUp = router.Entries{Met: met, ByRow: byRow}, true
		if again := s.missed(); again != nil {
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
