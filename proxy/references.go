package proxy

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A foreign key that may lead to rows of other shards leads to a table of keys, which is the same on all shards (package globalindex). If a row refers
// to a key that the table lacks, the proxy looks for the row that has it, and adds the key everywhere. If a row is gone, so is its key: PostgreSQL then
// does on each shard what the foreign keys say.

// followReferences makes the tables of keys for new foreign keys, and removes those that nobody needs any more. The result has the new foreign keys,
// which are still to be bound to them.
func (s *definer) followReferences(ctx context.Context) ([]globalindex.Reference, error) {
	own := s.tx.own.Schema
	if !own.Indexed {
		return nil, nil
	}
	var statements []string
	for _, keys := range own.UnusedKeys() {
		statements = append(statements, globalindex.DropKeys(keys))
	}
	if t := s.stmt.reshapes; t != nil {
		for keys, parent := range own.KeyParents() {
			if parent.TableName == t.TableName {
				statements = append(statements, globalindex.OwnKeys(keys, parent))
			}
		}
	}
	references := globalindex.Unbound(own)
	for _, r := range references {
		statements = append(statements, r.MakeKeys())
	}
	if len(statements) == 0 {
		return nil, nil
	}
	return references, s.onBegunThenRead(ctx, strings.Join(statements, ";"))
}

// bindReferences has foreign keys lead to their tables of keys, which get the keys to which rows refer already.
func (s *definer) bindReferences(ctx context.Context, references []globalindex.Reference) error {
	if len(references) == 0 {
		return nil
	}
	var want, bind []string
	for _, r := range references {
		want, bind = append(want, r.Want()), append(bind, r.Bind(s.stmt.loose))
	}
	if err := s.settleExisting(ctx, strings.Join(want, ";"), func(*wire.Error) {}); err != nil {
		return err
	}
	return s.ownError(s.onBegunThenRead(ctx, strings.Join(bind, ";")))
}

// bringValidated looks for the keys to which rows refer that were there before a foreign key, which was made with NOT VALID: their rows may have come since.
func (s *definer) bringValidated(ctx context.Context, list []router.Validated) error {
	if len(list) == 0 {
		return nil
	}
	if err := s.enterAll(); err != nil {
		return err
	}
	want := make([]string, len(list))
	for i, v := range list {
		want[i] = globalindex.WantAgain(v.Table, v.Key, v.Keys)
	}
	return s.settleExisting(ctx, strings.Join(want, ";"), func(*wire.Error) {})
}

// freeNames makes plain foreign keys deferrable that have the name of one which leads to a table of keys: SET CONSTRAINTS means all constraints of a name.
func (s *definer) freeNames() error {
	own := s.tx.own.Schema
	if !own.HasKeys() {
		return nil
	}
	type name struct{ schema, constraint string }
	bound := make(map[name]bool)
	var plain []string
	for _, keys := range []bool{true, false} {
		for _, t := range own.Tables {
			for i := range t.ForeignKeys {
				f := &t.ForeignKeys[i]
				parent := own.ParentOf(f)
				switch n := (name{t.Schema, f.Name}); {
				case keys != (parent != nil && parent.HoldsKeys()):
				case keys:
					bound[n] = true
				case bound[n] && !f.Deferrable:
					plain = append(plain, "ALTER TABLE "+t.TableName.SQL()+" ALTER CONSTRAINT "+topology.Identifier(f.Name)+" DEFERRABLE")
				}
			}
		}
	}
	if len(plain) == 0 {
		return nil
	}
	slices.Sort(plain)
	return s.onBegun(strings.Join(plain, ";"))
}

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
		if keys != parent.Name {
			for _, text := range []*string{&e.Message, &e.Detail} {
				*text = strings.ReplaceAll(*text, "table \""+keys+"\"", "table \""+parent.Name+"\"")
				*text = strings.ReplaceAll(*text, "references \""+keys+"\"", "references \""+parent.Name+"\"")
			}
		}
	}
}

// wantsKey reports whether an error is that of a foreign key which leads to a table of keys.
func (s *answers) wantsKey(e *wire.Error) bool {
	schema := s.stmt.snap.Schema
	table := schema.Tables[topology.TableName{Schema: e.Schema, Name: e.Table}]
	return table != nil && slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool {
		parent := schema.ParentOf(&f)
		return f.Name == e.Constraint && parent != nil && parent.HoldsKeys()
	})
}

// schema is that of the statement, or as the transaction has changed it.
func (s *sender) schema() *topology.Schema {
	if s.tx.own != nil {
		return s.tx.own.Schema
	}
	return s.stmt.snap.Schema
}

// ownError gives the error of a statement of the proxy's own for tables of keys.
func (s *settler) ownError(err error) error {
	if e, ok := err.(*serverError); ok {
		s.restoreKeys((*wire.Error)(e), "")
	}
	return err
}

// keyEvents are what the shards have told of one table of keys. The same key may be told by several shards.
type keyEvents struct {
	wanted         []globalindex.EntryChange
	gone, was, now pulledRows
}

// settleKeys brings the tables of keys up to date with what a statement has done. It returns what was told of other things.
func (s *settler) settleKeys(ctx context.Context, told []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	events := make(map[string]*keyEvents)
	late := make(map[string]bool) // tables of keys for which a row may get the same key until the end of the transaction
	seen := make(map[string]bool)
	told = slices.DeleteFunc(told, func(e globalindex.EntryChange) bool {
		event, keys := globalindex.CutKeyEvent(e.Entries)
		if event == "" {
			return false
		}
		of := events[keys]
		if of == nil {
			of = new(keyEvents)
			events[keys], late[keys] = of, s.tx.defers || s.schema().Awaited(keys)
		}
		id := e.Entries + string(e.Entry)
		wanted := globalindex.EntryChange{Entries: string(globalindex.KeyWanted) + keys, Entry: e.Entry}
		switch {
		case event == globalindex.KeyWas:
			of.was.appendText(e.Entry)
			if late[keys] {
				s.tx.wanted = append(s.tx.wanted, wanted)
			}
		case event == globalindex.KeyNow:
			of.now.appendText(e.Entry)
		case seen[id]:
		case event == globalindex.KeyWanted, s.stmt.moves: // its row is on another shard now
			of.wanted = append(of.wanted, wanted)
		default:
			of.gone.appendText(e.Entry)
			if late[keys] {
				s.tx.wanted = append(s.tx.wanted, wanted)
			}
		}
		seen[id] = true
		return true
	})
	for len(events) > 0 && !s.ignoresHold && s.routes.snap.AnyHeld() { // a shard may not own the row that we look for, and the next one not yet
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
		for _, change := range [][2]*pulledRows{{&of.gone, new(pulledRows)}, {&of.was, &of.now}} {
			if change[0].rows == 0 {
				continue
			}
			if t := s.schema().Carried(keys); t != nil && change[1].rows > 0 {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported, "ON UPDATE CASCADE would change the shard key \"%s\".\"%s\" of rows", t.Name, t.KeyColumn()).
					WithHint("Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one.")
			}
			s.stmt.tells = true // rows that are deleted with them may have entries, and others may refer to them
			err := s.changeKeys(ctx, keys, change[0], change[1])
			s.stmt.tells = false
			if err != nil {
				return nil, err
			}
		}
	}
	return told, nil
}

// checkKeys has the foreign keys checked that have waited for their keys.
func (s *settler) checkKeys() error {
	s.stmt.brought = false
	check := s.cluster.schema.statement(globalindex.CheckKeys(true))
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
		err := s.answers.receive(l)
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
	if len(s.tx.wanted) == 0 || s.tx.failed {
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
	if s.tx.open && s.tx.implicit {
		if err := s.bringLate(ctx); err != nil {
			_ = s.control.rollback()
			return err
		}
	}
	return s.control.endImplicit(ctx)
}

// followConstraints is called after SET CONSTRAINTS: foreign keys that lead to tables of keys need to know.
func (s *runner) followConstraints(ctx context.Context, set *router.ConstraintsStmt) error {
	if !s.tx.open || !s.stmt.snap.Schema.HasKeys() {
		return nil
	}
	sql := globalindex.FollowConstraints(set.Names, set.Deferred)
	if _, err := s.onLanes(ctx, sql); err != nil {
		return err
	}
	s.tx.defers = s.tx.defers || set.Deferred
	s.tx.note(logged{sql: sql, settings: s.parameters.settings})
	return nil
}

// bringKeys looks on all shards for the rows that have some keys, and adds those that are found to the table of keys. It asks one shard after the other: so
// two statements that want the same keys wait for each other, and not in a circle.
func (s *settler) bringKeys(ctx context.Context, keys string, wanted []globalindex.EntryChange) error {
	s.stmt.brought = true
	shards, err := s.keyShards(ctx)
	if err != nil {
		return err
	}
	var list, found pulledRows
	for _, e := range wanted {
		list.appendText(e.Entry)
	}
	bind, err := (&wire.Bind{}).With(nil, nil, list.arrays(1), plainResult)
	if err != nil {
		return err
	}
	known := make(map[string]bool)
	for _, shard := range shards {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		l.writes(router.Keys{})
		s.answers.ask(l, s.cluster.schema.statement(globalindex.FindKeys(keys, s.parameters.foreign)), bind)
		if err := s.pushOwn(l); err != nil {
			return err
		}
		if err := s.answers.receive(l); err != nil {
			return s.ownError(err)
		}
		for _, row := range l.rows {
			found.appendText([]byte(row[0]))
			known[row[0]] = true
		}
	}
	for _, e := range wanted {
		switch {
		case known[string(e.Entry)]:
		case s.stmt.moves:
			return wire.Errorf(wire.CodeFeatureNotSupported, "a row to which others refer cannot change its shard and its key in one statement").
				WithHint("Change the key first, and the shard key then.")
		default:
			s.tx.wanted = append(s.tx.wanted, e)
		}
	}
	if found.rows == 0 {
		return nil
	}
	return s.changeKeys(ctx, keys, new(pulledRows), &found)
}

// changeKeys changes a table of keys on all shards: see globalindex.ChangeKeys. It waits for the first shard before it asks the others, so that
// transactions with the same keys wait for each other there.
func (s *settler) changeKeys(ctx context.Context, keys string, gone, came *pulledRows) error {
	shards, err := s.keyShards(ctx)
	if err != nil {
		return err
	}
	removes := gone.rows > 0
	bind, err := (&wire.Bind{}).With(nil, nil, append(gone.arrays(1), came.arrays(1)...), plainResult)
	if err != nil {
		return err
	}
	for _, part := range [][]topology.ShardID{shards[:1], shards[1:]} {
		var lanes []*lane
		for _, shard := range part {
			l, err := s.backends.lane(ctx, shard)
			if err != nil {
				return err
			}
			l.writes(router.Keys{})
			s.answers.ask(l, s.cluster.schema.statement(globalindex.ChangeKeys(keys, s.parameters.foreign, s.hasCopies(shard))), bind)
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

// hasCopies reports whether a shard may have copies of rows that count on another one.
func (s *conversation) hasCopies(shard topology.ShardID) bool {
	return len(s.stmt.snap.ForeignOf(s.cluster.Snapshot(), shard)) > 0
}

// pushOwn sends statements of the proxy's own to a shard.
func (s *settler) pushOwn(l *lane) error {
	if !s.extended {
		l.sync()
	}
	return s.answers.push(l)
}
