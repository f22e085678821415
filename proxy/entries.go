package proxy

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"shardproxy/backend"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Some values must be unique over all shards (package globalindex). A statement that may change them runs in a
// transaction, also on one shard: the shard tells which entries of global indexes have changed, and the proxy writes these
// on their own shards before the client hears of success.

// listenFor has a lane's backend keep what the current statement changes in global indexes. The setting ends with told. Before that, it sets the
// savepoint of several.marked.
func (s *backends) listenFor(l *lane) {
	if s.stmt.marks && !l.marked {
		l.execute("SAVEPOINT " + metSavepoint)
		l.marked = true
	}
	if s.stmt.tells && !l.tells {
		l.execute("SET LOCAL shardproxy.telling = '1'")
		if s.meetsCopies() {
			names := make([]string, len(s.stmt.conflicts))
			for i, f := range s.stmt.conflicts {
				names[i] = f.Entries.Name
			}
			l.execute(globalindex.Meet(names, s.stmt.refusals.taken))
		}
		l.tells = true
	}
}

// telling runs a statement on one shard as it is, and then settles its entries. Before that it lends numbers to the shard if a function needs some.
func (s *several) telling(ctx context.Context, t *router.Template, p part) error {
	s.stmt.unanswered = s.client.Given()
	if err := s.planner.claim(ctx, p.shard); err != nil {
		return err
	}
	s.stmt.borrows = s.borrows(t, p.shard)
	tag, err := s.atomically(ctx, func() (string, error) {
		l, err := s.backends.lane(ctx, p.shard)
		if err != nil {
			return "", err
		}
		s.backends.askIdentity(l, t)
		return s.withNumbersLent(ctx, l, t, []part{p}, true)
	})
	if err != nil {
		return err
	}
	s.complete(tag)
	return nil
}

// settle writes the entries of the rows that the current statement has changed. failed is the error of the statement: then
// its transaction is rolled back, or returns to a savepoint, and what was told is gone. The
// client gets no rows of a statement that fails here: given is client.Given before them. reword changes the error of a value
// that is taken.
func (s *settler) settle(ctx context.Context, failed error, given int64, reword func(*wire.Error)) error {
	s.stmt.tells = false
	if failed != nil {
		for _, l := range s.lanes {
			l.tells = false
		}
		return failed
	}
	var told []globalindex.EntryChange
	var waiting []errand
	var err error
	for more := true; more && err == nil; {
		told, err = s.told(told)
		if more = s.isTelling(); err == nil && !more {
			err = s.passCopies()
		}
		if err == nil && len(told) > 0 && (!more || len(told) >= gatherMax) {
			err = s.settleTold(ctx, told, reword)
			told, more = told[:0], more || s.isTelling()
		}
		if waiting = append(s.stmt.errands, waiting...); err == nil && !more && len(waiting) > 0 {
			err = s.runErrand(ctx, waiting[0])
			waiting, more = waiting[1:], true
		}
		s.stmt.errands = nil
	}
	if err == nil && s.stmt.brought {
		err = s.checkKeys()
	}
	if err != nil {
		for _, l := range s.lanes {
			l.tells = false
		}
		if err != errSent { // else the client has the error by now
			s.client.TakeBack(given)
		}
		return s.endOwn(ctx, err)
	}
	return nil
}

// isTelling reports whether a shard has more to tell.
func (s *settler) isTelling() bool {
	return slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.tells })
}

// settleTold brings the tables of keys and the entries up to date with what was told.
func (s *settler) settleTold(ctx context.Context, told []globalindex.EntryChange, reword func(*wire.Error)) error {
	told, err := s.settleKeys(ctx, told)
	if err == nil {
		err = s.awaitPlaces(ctx, told)
	}
	if err == nil {
		err = s.writeEntries(ctx, told, reword)
	}
	return err
}

// gatherMax is how many entries are gathered before they are written. They should be all of a statement: a value that one row gives up may be told
// of after the row that gets it.
const gatherMax = 100_000

// awaitPlaces waits until no entry is about to move to another shard. If the transaction must keep its map, the statement
// runs again by the next one, or the client has to run the transaction again.
func (s *settler) awaitPlaces(ctx context.Context, told []globalindex.EntryChange) error {
	held := func(e globalindex.EntryChange) bool { return s.routes.snap.Held(e.Hash()) }
	for !s.ignoresHold && slices.ContainsFunc(told, held) {
		if again, err := s.planner.retry(ctx, router.Held); !again {
			s.client.TakeBack(s.stmt.unanswered) // the client gets an error, or the rows of the next attempt
			return err
		}
	}
	return nil
}

// entryChanges are changes of entries on one shard, by the names of their tables.
type entryChanges map[string]*entryChange

type entryChange struct {
	gone, came pulledRows
	keys       router.Keys
}

// sortEntries gives the changes by the shard that has the entries.
func (s *settler) sortEntries(told []globalindex.EntryChange) map[topology.ShardID]entryChanges {
	changes := make(map[topology.ShardID]entryChanges)
	for _, e := range remaining(told) {
		shard := s.routes.snap.Owner(e.Hash())
		if changes[shard] == nil {
			changes[shard] = make(entryChanges)
		}
		c := changes[shard][e.Entries]
		if c == nil {
			c = new(entryChange)
			changes[shard][e.Entries] = c
		}
		if c.keys.Note(e.Hash()); e.Gone {
			c.gone.appendText(e.Entry)
		} else {
			c.came.appendText(e.Entry)
		}
	}
	return changes
}

// appendText adds a row with one column.
func (p *pulledRows) appendText(text []byte) {
	if p.columns == nil {
		p.columns = make([][]byte, 1)
	}
	p.columns[0] = append(binary.BigEndian.AppendUint32(p.columns[0], uint32(len(text))), text...)
	p.rows++
}

// remaining leaves out entries that came and went in the same statement, as when a trigger changes a new row.
func remaining(told []globalindex.EntryChange) []globalindex.EntryChange {
	if !slices.ContainsFunc(told, func(e globalindex.EntryChange) bool { return e.Gone }) {
		return told
	}
	count := make(map[string]int)
	name := func(e *globalindex.EntryChange) string { return e.Entries + "\x00" + string(e.Entry) }
	for i := range told {
		if told[i].Gone {
			count[name(&told[i])]--
		} else {
			count[name(&told[i])]++
		}
	}
	return slices.DeleteFunc(slices.Clone(told), func(e globalindex.EntryChange) bool {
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

// told asks the lanes what the statement has changed, and adds it to a list. It gets a part of it if there is much: then lane.tells stays.
func (s *settler) told(list []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	var lanes []*lane
	var rows []pulledRows
	bounds := s.quota.pullBounds()
	for _, l := range s.lanes {
		if l.tells {
			l.tells = false
			lanes, rows = append(lanes, l), append(rows, pulledRows{bounds: &bounds, gives: "entries of unique values"})
		}
	}
	told := s.cluster.schema.statement(globalindex.Told(s.parameters.foreign))
	var check *backend.Statement
	if s.schema().HasKeys() {
		check = s.cluster.schema.statement(globalindex.CheckKeys(false))
	}
	for i, l := range lanes {
		s.answers.sendParse(l, told, parseHidden)
		l.pulls = append(l.pulls[:0], &rows[i])
		l.runOwn(told.Name, bindNothing, executePull)
		if check != nil {
			s.answers.sendParse(l, check, parseHidden)
			l.runOwn(check.Name, bindNothing, executeHidden)
		}
		if err := s.pushOwn(l); err != nil {
			return nil, err
		}
	}
	for i, l := range lanes {
		err := s.drainOwn(l)
		if err == nil {
			l.tells = string(element(&rows[i].columns[1])[4:]) == "t"
			before := len(list)
			if list, err = globalindex.ReadTold(list, element(&rows[i].columns[0])[4:], s.parameters.foreign); err == nil {
				list = s.takeErrands(list, before, l)
			}
		}
		if err != nil {
			return nil, s.ownError(err)
		}
	}
	return list, nil
}

// entriesAtOnce is how many entries are written on one shard after another. With more, the shards work at the same time: that is
// quicker, and who writes so many rows seldom meets another one who writes the same.
const entriesAtOnce = 1000

// writeEntries changes the entries, on one shard after another in the order of the map: so two statements with the same
// values wait for each other, and not in a circle.
func (s *settler) writeEntries(ctx context.Context, told []globalindex.EntryChange, reword func(*wire.Error)) error {
	changes := s.sortEntries(told)
	var busy []*lane
	for _, shard := range slices.Sorted(maps.Keys(changes)) {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(changes[shard])) {
			c := changes[shard][name]
			l.writesEntries(c.keys)
			bind, err := (&wire.Bind{}).With(nil, nil, append(c.gone.arrays(1), c.came.arrays(1)...), plainResult)
			if err != nil {
				return err
			}
			s.answers.ask(l, s.cluster.schema.statement(globalindex.Change(name, s.parameters.foreign)), bind)
		}
		if !s.extended {
			l.sync()
		}
		if busy = append(busy, l); len(told) > entriesAtOnce {
			if err := s.answers.push(l); err != nil {
				return err
			}
			continue
		}
		if err := s.entriesWritten(busy, told, reword); err != nil {
			return err
		}
		busy = busy[:0]
	}
	return s.entriesWritten(busy, told, reword)
}

// entriesWritten waits for the answers to writeEntries.
func (s *settler) entriesWritten(lanes []*lane, told []globalindex.EntryChange, reword func(*wire.Error)) error {
	for _, l := range lanes {
		err := s.answers.receive(l)
		if e, ok := err.(*serverError); ok && e.Code == wire.CodeUniqueViolation && e.Schema == topology.IndexSchema {
			return s.taken(e.Table, told, (*wire.Error)(e), reword)
		}
		if err != nil {
			return err
		}
		for _, row := range l.rows {
			if row[0] != "" && !slices.Contains(l.late, row[0]) {
				l.late = append(l.late, row[0])
			}
		}
	}
	return nil
}

// checkEntries checks the entries of DEFERRABLE constraints before the transaction commits. It waits here for others who write the same values, as
// nobody finds a deadlock with a transaction that is prepared.
func (s *control) checkEntries() error {
	for _, l := range s.lanes {
		if len(l.late) > 0 {
			l.query(globalindex.Defer(l.late, false), queryHidden)
			_ = l.be.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	for _, l := range slices.Clone(s.lanes) {
		if len(l.late) > 0 {
			if err := s.answers.receive(l); err != nil {
				return err
			}
		}
	}
	return nil
}

// taken gives the error of a value that another row has: that of the row's own table. If ON CONFLICT is for that value, the
// statement runs again, on the shard of the other row.
func (s *settler) taken(entries string, told []globalindex.EntryChange, e *wire.Error, reword func(*wire.Error)) error {
	if met, looked := s.met(entries, told, e.Detail); met != nil {
		s.stmt.entries, s.stmt.looked = router.Entries{Met: met}, true
		if again := s.missed(); again != nil {
			return again
		}
		if looked {
			return wire.Errorf(wire.CodeSerializationFailure, "another transaction has written a row with the same unique value at the same time").
				WithHint("Run the transaction again.")
		}
	}
	if s.rewordEntry(e) {
		reword(e)
	}
	return e
}

// rewordEntry turns the error of an entry whose value is taken into that of the row's own table. It reports whether the error was one.
func (s *conversation) rewordEntry(e *wire.Error) bool {
	if e.Code != wire.CodeUniqueViolation || e.Schema != topology.IndexSchema {
		return false
	}
	schema := s.stmt.snap.Schema
	if s.tx.own != nil {
		schema = s.tx.own.Schema
	}
	for _, x := range globalindex.All(schema) {
		if x.Entries() == e.Table {
			e.Message, e.Detail = strings.Replace(e.Message, e.Constraint, x.Unique.Name, 1), x.Detail(e.Detail)
			e.Schema, e.Table, e.Constraint, e.Where, e.Position = x.Table.Schema, x.Table.Name, x.Unique.Name, "", 0
			return true
		}
	}
	return false
}
