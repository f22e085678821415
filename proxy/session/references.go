package session

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A foreign key that may lead to rows of other shards leads to a table of keys, which is the same on all shards (package globalindex). If a row refers
// to a key that the table lacks, the proxy looks for the row that has it, and adds the key everywhere. If a row is gone, so is its key: PostgreSQL then
// does on each shard what the foreign keys say.

// restoreKeys changes an error about tables of keys, or about SQL of the proxy's own that uses them, into one about the tables for which they stand. dropped is the only table of a DROP TABLE, or "".
func (s *settler) restoreKeys(e *wire.Error, dropped string) {
	e.Where, e.Position = "", 0
	e.Detail = strings.ReplaceAll(e.Detail, topology.IndexSchema+".", "")
	if dropped != "" {
		e.Message = strings.Replace(e.Message, "cannot drop desired object(s) because other objects depend on them", "cannot drop table "+dropped+" because other objects depend on it", 1)
	}
	schema := s.cluster.Snapshot().Schema // the map of the statement may be from before the parent got its name
	if s.tx.own != nil {
		schema = s.tx.own.Schema
	}
	for keys, parent := range schema.KeyParents() {
		if strings.HasPrefix(e.Message, "update or delete on table \""+keys+"\"") {
			here := schema.Tables[topology.TableName{Schema: topology.IndexSchema, Name: keys + topology.HereSuffix}]
			e.Detail = withParentColumns(e.Detail, &here.ForeignKeys[0])
		}
		if keys != parent.Name {
			for _, text := range []*string{&e.Message, &e.Detail} {
				*text = strings.ReplaceAll(*text, "table \""+keys+"\"", "table \""+parent.Name+"\"")
				*text = strings.ReplaceAll(*text, "references \""+keys+"\"", "references \""+parent.Name+"\"")
			}
		}
	}
}

// withParentColumns changes the detail "Key (id)=(…) is still referenced …" of a table of keys, whose columns keep their names if those of the parent get others.
// f leads from the keys to the parent.
func withParentColumns(detail string, f *topology.ForeignKey) string {
	list, rest, _ := strings.Cut(detail, ")=(")
	list, ok := strings.CutPrefix(list, "Key (")
	if !ok {
		return detail
	}
	columns := strings.Split(list, ", ")
	for i, c := range columns {
		if at := slices.Index(f.Columns, c); at >= 0 {
			columns[i] = f.To[at]
		}
	}
	return "Key (" + strings.Join(columns, ", ") + ")=(" + rest
}

// ownError gives the error of a statement of the proxy's own for tables of keys.
func (s *settler) ownError(err error) error {
	if e, ok := err.(*serverError); ok {
		s.restoreKeys((*wire.Error)(e), "")
	}
	return err
}

// keyEvents are what the shards have reported of one table of keys. The same key may be reported by several shards.
type keyEvents struct {
	wanted         []globalindex.EntryChange
	gone, was, now rowbuf.Buffer
}

// settleKeys brings the tables of keys up to date with what a statement has done. It returns what was reported of other things.
func (s *settler) settleKeys(ctx context.Context, reported []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	events := make(map[string]*keyEvents)
	late := make(map[string]bool) // tables of keys for which a row may get the same key until the end of the transaction
	seen := make(map[string]bool)
	reported = slices.DeleteFunc(reported, func(e globalindex.EntryChange) bool {
		event, keys := globalindex.CutKeyEvent(e.Entries)
		if event == "" {
			return false
		}
		of := events[keys]
		if of == nil {
			of = new(keyEvents)
			events[keys], late[keys] = of, s.tx.defers || s.currentSchema().Awaited(keys)
		}
		id := e.Entries + string(e.Entry)
		wanted := globalindex.EntryChange{Entries: string(globalindex.KeyWanted) + keys, Entry: e.Entry}
		switch {
		case event == globalindex.KeyWas:
			of.was.AppendText(e.Entry)
			if late[keys] {
				s.tx.wanted = append(s.tx.wanted, wanted)
			}
		case event == globalindex.KeyNow:
			of.now.AppendText(e.Entry)
		case seen[id]:
		case event == globalindex.KeyWanted, s.stmt.moves: // its row is on another shard now
			wanted.Gone = event == globalindex.KeyGone
			of.wanted = append(of.wanted, wanted)
		default:
			of.gone.AppendText(e.Entry)
			if late[keys] {
				s.tx.wanted = append(s.tx.wanted, wanted)
			}
		}
		seen[id] = true
		return true
	})
	for len(events) > 0 && !s.ignoresHold && s.routes.Snap.AnyHeld() { // a shard may not own the row that we look for, and the next one not yet
		if again, err := s.planner.retry(ctx, router.Held); !again {
			return nil, err
		}
	}
	for _, keys := range slices.Sorted(maps.Keys(events)) {
		of := events[keys]
		if len(of.wanted) > 0 {
			if err := s.bringKeys(ctx, keys, of.wanted); err != nil {
				return nil, err
			}
		}
		for _, change := range [][2]*rowbuf.Buffer{{&of.gone, new(rowbuf.Buffer)}, {&of.was, &of.now}} {
			if change[0].Rows == 0 {
				continue
			}
			if t := s.currentSchema().Carried(keys); t != nil && change[1].Rows > 0 {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported, "ON UPDATE CASCADE would change the shard key \"%s\".\"%s\" of rows", t.Name, t.KeyColumn()).
					WithHint("Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one.")
			}
			s.stmt.reports = true // rows that are deleted with them may have entries, and others may refer to them
			err := s.changeKeys(ctx, keys, change[0], change[1])
			s.stmt.reports = false
			if err != nil {
				return nil, err
			}
		}
	}
	return reported, nil
}

// checkKeys has the foreign keys checked that have waited for their keys.
func (s *settler) checkKeys() error {
	s.stmt.brought = false
	s.stmt.reports = true // all keys were looked for: a violation is final, and the round must not run again
	defer func() { s.stmt.reports = false }()
	check := s.cluster.Schema.Statement(globalindex.CheckKeys(true))
	var lanes []*lane
	for _, l := range s.lanes {
		if l.begun && l.node == nil {
			s.answers.ask(l, check, bindNothing)
			if err := s.pushOwn(l); err != nil {
				return err
			}
			lanes = append(lanes, l)
		}
	}
	return s.keysAnswered(lanes, false)
}

// keysAnswered waits for the answers to a statement for tables of keys, also after an error: each shard may give the same one. removes says that keys
// were taken away.
func (s *settler) keysAnswered(lanes []*lane, removes bool) (failed error) {
	for _, l := range lanes {
		err := s.answers.receiveNoticed(l, removes) // cascades may fire triggers
		if e, ok := err.(*serverError); ok && removes && (e.Code == wire.CodeForeignKeyViolation || e.Code == wire.CodeRestrictViolation) && s.hasCopies(l.shard) {
			e.Code, e.Hint = wire.CodeSerializationFailure, "Key ranges have moved, and the row that refers to it may be a copy that is not removed yet. Run the transaction again when the move has ended (shardctl finish)."
		}
		if failed == nil {
			failed = s.ownError(err)
		}
	}
	return failed
}

// keyShards returns all shards, for a table of keys. If a shard is joining, it waits.
func (s *settler) keyShards(ctx context.Context) ([]topology.ShardID, error) {
	only := !s.tx.everywhere || s.tx.keysOnly
	shards, err := s.planner.allShards()
	for err == errJoining {
		if again, refused := s.planner.retry(ctx, err); !again {
			return nil, refused
		}
		shards, err = s.planner.allShards()
	}
	s.tx.keysOnly = only
	return slices.Clone(shards), err
}

// bringLate looks again for keys that no row had when they were wanted. A foreign key that is checked at the end of the transaction, or by
// SET CONSTRAINTS, may find them then.
func (s *settler) bringLate(ctx context.Context) error {
	if len(s.tx.wanted) == 0 || s.tx.Failed {
		return nil
	}
	wanted := s.tx.wanted
	s.tx.wanted = nil
	_, err := s.settleKeys(ctx, wanted)
	s.tx.wanted = wanted // a rollback to a savepoint may take away what was found
	if err != nil {
		return s.endOwn(ctx, err)
	}
	return nil
}

// endImplicit ends the transaction if the client has not opened it.
func (s *settler) endImplicit(ctx context.Context) error {
	if s.tx.Open && s.tx.Implicit {
		if err := s.beforeCommit(ctx); err != nil {
			_ = s.control.rollback()
			return err
		}
	}
	return s.control.endImplicit(ctx)
}

// bringKeys looks on all shards for the rows that have some keys, and adds those that are found to the table of keys. It asks one shard after the other: so
// two statements that want the same keys wait for each other, and not in a circle.
func (s *settler) bringKeys(ctx context.Context, keys string, wanted []globalindex.EntryChange) error {
	s.stmt.brought = true
	shards, err := s.keyShards(ctx)
	if err != nil {
		return err
	}
	var list, found rowbuf.Buffer
	for _, e := range wanted {
		list.AppendText(e.Entry)
	}
	find := s.answers.caller().FindKeys(keys, list.Arrays(1)[0])
	known := make(map[string]bool)
	for _, shard := range shards {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		l.writes(router.Keys{})
		if err := s.answers.call(l, find); err != nil {
			return err
		}
		if err := s.pushOwn(l); err != nil {
			return err
		}
		if err := s.answers.receive(l); err != nil {
			return s.ownError(err)
		}
		for _, row := range l.rows {
			found.AppendText([]byte(row[0]))
			known[row[0]] = true
		}
	}
	for _, e := range wanted {
		switch {
		case known[string(e.Entry)]:
		case e.Gone:
			return wire.Errorf(wire.CodeFeatureNotSupported, "a row to which others refer cannot change its shard and its key in one statement").
				WithHint("Change the key first, and the shard key then.")
		default:
			s.tx.wanted = append(s.tx.wanted, e)
		}
	}
	if found.Rows == 0 {
		return nil
	}
	return s.changeKeys(ctx, keys, new(rowbuf.Buffer), &found)
}

// changeKeys changes a table of keys on all shards: see globalindex.Caller.ChangeKeys. It waits for the first shard before it asks the others, so that
// transactions with the same keys wait for each other there.
func (s *settler) changeKeys(ctx context.Context, keys string, gone, came *rowbuf.Buffer) error {
	shards, err := s.keyShards(ctx)
	if err != nil {
		return err
	}
	removes := gone.Rows > 0
	caller, was, now := s.answers.caller(), gone.Arrays(1)[0], came.Arrays(1)[0]
	for _, part := range [][]topology.ShardID{shards[:1], shards[1:]} {
		var lanes []*lane
		for _, shard := range part {
			l, err := s.backends.lane(ctx, shard)
			if err != nil {
				return err
			}
			l.writes(router.Keys{})
			if err := s.answers.call(l, caller.ChangeKeys(keys, was, now, s.hasCopies(shard))); err != nil {
				return err
			}
			if err := s.pushOwn(l); err != nil {
				return err
			}
			lanes = append(lanes, l)
		}
		if err := s.keysAnswered(lanes, removes); err != nil {
			return err
		}
	}
	return nil
}

// pushOwn sends statements of the proxy's own to a shard.
func (s *settler) pushOwn(l *lane) error {
	if !s.extended {
		l.sync()
	}
	return s.answers.push(l)
}
