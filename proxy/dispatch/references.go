package dispatch

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/session"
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
	schema := s.Cluster.Snapshot().Schema // the map of the statement may be from before the parent got its name
	if s.Tx.Own != nil {
		schema = s.Tx.Own.Schema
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

// OwnError gives the error of a statement of the proxy's own for tables of keys.
func (s *settler) OwnError(err error) error {
	if e, ok := err.(*session.ServerError); ok {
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
			events[keys], late[keys] = of, s.Tx.Defers || s.CurrentSchema().Awaited(keys)
		}
		id := e.Entries + string(e.Entry)
		wanted := globalindex.EntryChange{Entries: string(globalindex.KeyWanted) + keys, Entry: e.Entry}
		switch {
		case event == globalindex.KeyWas:
			of.was.AppendText(e.Entry)
			if late[keys] {
				s.Tx.Wanted = append(s.Tx.Wanted, wanted)
			}
		case event == globalindex.KeyNow:
			of.now.AppendText(e.Entry)
		case seen[id]:
		case event == globalindex.KeyWanted, s.Stmt.Moves: // its row is on another shard now
			wanted.Gone = event == globalindex.KeyGone
			of.wanted = append(of.wanted, wanted)
		default:
			of.gone.AppendText(e.Entry)
			if late[keys] {
				s.Tx.Wanted = append(s.Tx.Wanted, wanted)
			}
		}
		seen[id] = true
		return true
	})
	for len(events) > 0 && !s.IgnoresHold && s.Routes.Snap.AnyHeld() { // a shard may not own the row that we look for, and the next one not yet
		if again, err := s.Planner.Retry(ctx, router.Held); !again {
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
			if t := s.CurrentSchema().Carried(keys); t != nil && change[1].Rows > 0 {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported, "ON UPDATE CASCADE would change the shard key \"%s\".\"%s\" of rows", t.Name, t.KeyColumn()).
					WithHint("Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one.")
			}
			s.Stmt.Reports = true // rows that are deleted with them may have entries, and others may refer to them
			err := s.changeKeys(ctx, keys, change[0], change[1])
			s.Stmt.Reports = false
			if err != nil {
				return nil, err
			}
		}
	}
	return reported, nil
}

// checkKeys has the foreign keys checked that have waited for their keys.
func (s *settler) checkKeys() error {
	s.Stmt.Brought = false
	s.Stmt.Reports = true // all keys were looked for: a violation is final, and the round must not run again
	defer func() { s.Stmt.Reports = false }()
	check := s.Cluster.Schema.Statement(globalindex.CheckKeys(true))
	var lanes []*session.Lane
	for _, l := range s.Lanes {
		if l.Begun && l.Node == nil {
			s.Answers.Ask(l, check, session.BindNothing)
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
func (s *settler) keysAnswered(lanes []*session.Lane, removes bool) (failed error) {
	for _, l := range lanes {
		err := s.Answers.ReceiveNoticed(l, removes) // cascades may fire triggers
		if e, ok := err.(*session.ServerError); ok && removes && (e.Code == wire.CodeForeignKeyViolation || e.Code == wire.CodeRestrictViolation) && s.HasCopies(l.Shard) {
			e.Code, e.Hint = wire.CodeSerializationFailure, "Key ranges have moved, and the row that refers to it may be a copy that is not removed yet. Run the transaction again when the move has ended (shardctl finish)."
		}
		if failed == nil {
			failed = s.OwnError(err)
		}
	}
	return failed
}

// keyShards returns all shards, for a table of keys. If a shard is joining, it waits.
func (s *settler) keyShards(ctx context.Context) ([]topology.ShardID, error) {
	only := !s.Tx.Everywhere || s.Tx.KeysOnly
	shards, err := s.Planner.AllShards()
	for err == session.ErrJoining {
		if again, refused := s.Planner.Retry(ctx, err); !again {
			return nil, refused
		}
		shards, err = s.Planner.AllShards()
	}
	s.Tx.KeysOnly = only
	return slices.Clone(shards), err
}

// BringLate looks again for keys that no row had when they were wanted. A foreign key that is checked at the end of the transaction, or by
// SET CONSTRAINTS, may find them then.
func (s *settler) BringLate(ctx context.Context) error {
	if len(s.Tx.Wanted) == 0 || s.Tx.Failed {
		return nil
	}
	wanted := s.Tx.Wanted
	s.Tx.Wanted = nil
	_, err := s.settleKeys(ctx, wanted)
	s.Tx.Wanted = wanted // a rollback to a savepoint may take away what was found
	if err != nil {
		return s.EndOwn(ctx, err)
	}
	return nil
}

// EndImplicit ends the transaction if the client has not opened it.
func (s *settler) EndImplicit(ctx context.Context) error {
	if s.Tx.Open && s.Tx.Implicit {
		if err := s.BeforeCommit(ctx); err != nil {
			_ = s.Control.Rollback()
			return err
		}
	}
	return s.Control.EndImplicit(ctx)
}

// bringKeys looks on all shards for the rows that have some keys, and adds those that are found to the table of keys. It asks one shard after the other: so
// two statements that want the same keys wait for each other, and not in a circle.
func (s *settler) bringKeys(ctx context.Context, keys string, wanted []globalindex.EntryChange) error {
	s.Stmt.Brought = true
	shards, err := s.keyShards(ctx)
	if err != nil {
		return err
	}
	var list, found rowbuf.Buffer
	for _, e := range wanted {
		list.AppendText(e.Entry)
	}
	find := s.Answers.Caller().FindKeys(keys, list.Arrays(1)[0])
	known := make(map[string]bool)
	for _, shard := range shards {
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		l.Writes(router.Keys{})
		if err := s.Answers.Call(l, find); err != nil {
			return err
		}
		if err := s.pushOwn(l); err != nil {
			return err
		}
		if err := s.Answers.Receive(l); err != nil {
			return s.OwnError(err)
		}
		for _, row := range l.Rows {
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
			s.Tx.Wanted = append(s.Tx.Wanted, e)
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
	caller, was, now := s.Answers.Caller(), gone.Arrays(1)[0], came.Arrays(1)[0]
	for _, part := range [][]topology.ShardID{shards[:1], shards[1:]} {
		var lanes []*session.Lane
		for _, shard := range part {
			l, err := s.Backends.Lane(ctx, shard)
			if err != nil {
				return err
			}
			l.Writes(router.Keys{})
			if err := s.Answers.Call(l, caller.ChangeKeys(keys, was, now, s.HasCopies(shard))); err != nil {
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
func (s *settler) pushOwn(l *session.Lane) error {
	if !s.Extended {
		l.Sync()
	}
	return s.Answers.Push(l)
}
