package constraints

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A foreign key that may lead to rows of other shards leads to a table of keys (topology.Referrer).
// If a row refers to a parent on another shard, the proxy locks that parent, adds its counterpart, and gives the row's shard the key (but see keysfirst.go).
// If a parent is gone, so is its key on the shards of its children: PostgreSQL then does there what the foreign keys say.

// wantedKey is a key whose parent has to be found.
type wantedKey struct {
	globalindex.Counterpart
	keys  string           // name of its table of keys
	from  topology.ShardID // where the child is; topology.NoShard: the counterpart tells
	old   bool             // the child is older than its foreign key
	since int              // transaction.Block.Sequence when it became a part of openWork.wanted
	moved bool             // the parent has left its shard, and its counterpart with it

	hinted bool // the child's shard has the key, or a client has made the report up: see takesKeysFirst
}

// mayBeOrphan reports whether r is the key's foreign key, and has allowed rows without a parent.
func (w *wantedKey) mayBeOrphan(r topology.Referrer) bool {
	return r.Tag == w.Tag && r.Key.Unchecked && !r.Key.Late
}

// keyChange is what has happened to parents with children: they are gone, or have the keys in now.
type keyChange struct {
	was, now rowbuf.Buffer
	children []globalindex.Counterpart
	has      map[string]bool // the keys in was
}

// keyEvents are what the shards have reported of one table of keys.
type keyEvents struct {
	wanted        []wantedKey
	gone, changed keyChange
	late          bool // a row may get the same key until the end of the transaction
}

// FindLateParents looks again for keys that no row had when they were wanted. A foreign key that is checked at the end of the transaction, or by
// SET CONSTRAINTS, may find them then. With ends, the transaction is about to commit.
func (s *Settler) FindLateParents(ctx context.Context, ends bool) error {
	if len(s.open.wanted) == 0 || s.tx.Failed {
		return nil
	}
	wanted, events := s.open.wanted, make(map[string]*keyEvents)
	for _, w := range wanted {
		if table, _ := s.branches.Schema.Current().KeyTables(w.keys); table != nil { // else the transaction has dropped it
			events[w.keys] = cmp.Or(events[w.keys], new(keyEvents))
			events[w.keys].wanted = append(events[w.keys].wanted, w)
		}
	}
	s.open.wanted = nil
	err := s.settleKeys(ctx, events)
	for i := 0; i < len(s.open.wanted) && err == nil && ends; i++ {
		_, err = s.orphanError(&s.open.wanted[i])
	}
	s.open.wanted = wanted // a rollback to a savepoint may take away what was found
	if err != nil {
		return s.fanout.EndOwn(ctx, err)
	}
	return nil
}

// sortKeyEvents takes what is about keys out of the reports, by the names of their tables. A key may be reported for each counterpart, and by several shards.
func (s *Settler) sortKeyEvents(reported []globalindex.EntryChange) (events map[string]*keyEvents, rest []globalindex.EntryChange) {
	events = make(map[string]*keyEvents)
	seen := make(map[string]bool)
	first := func(id string) bool {
		defer func() { seen[id] = true }()
		return !seen[id]
	}
	var was globalindex.Counterpart
	return events, slices.DeleteFunc(reported, func(e globalindex.EntryChange) bool {
		event, keys, c := globalindex.ReadKeyEvent(&e, s.params.Foreign)
		if event == "" {
			return false
		}
		of := events[keys]
		if of == nil {
			of = &keyEvents{late: s.tx.Defers || s.branches.Schema.Current().Awaited(keys)}
			of.gone.has, of.changed.has = make(map[string]bool), make(map[string]bool)
			events[keys] = of
		}
		if event == globalindex.KeyWanted && !e.Hinted {
			if b := s.branches.On(e.From); !slices.Contains(s.changes.wanting, b) {
				s.changes.wanting = append(s.changes.wanting, b)
			}
		}
		change := &of.gone
		switch {
		case event == globalindex.KeyWanted, event == globalindex.KeyGone && s.changes.moves:
			w := wantedKey{Counterpart: c, keys: keys, from: e.From, moved: event == globalindex.KeyGone, hinted: e.Hinted}
			// The mover may bring the key with the copy of another row, before the foreign key is checked.
			w.Known = w.Known || !s.changes.recounts && s.stmt.HasCopies(e.From)
			if first(fmt.Sprint(e.From, e.Entries, string(e.Entry))) {
				of.wanted = append(of.wanted, w)
			}
			return true
		case event == globalindex.KeyWas:
			was = c
			return true
		case event == globalindex.KeyNow:
			if change = &of.changed; first(e.Entries + string(was.Key) + string(c.Key)) {
				change.was.AppendText(was.Key)
				change.now.AppendText(c.Key)
			}
			c = was
		case first(e.Entries + string(c.Key)):
			change.was.AppendText(c.Key)
		}
		change.has[string(c.Key)] = true
		if change.children = append(change.children, c); of.late {
			s.open.wanted = append(s.open.wanted, wantedKey{Counterpart: c, keys: keys, from: topology.NoShard, since: s.tx.Sequence})
		}
		return true
	})
}

// settleKeys brings the tables of keys up to date with what a statement has done.
func (s *Settler) settleKeys(ctx context.Context, events map[string]*keyEvents) error {
	for len(events) > 0 && !s.client.IgnoresHold && s.client.Routes.Snap.AnyHeld() { // during a hold, neither the old shard nor the new one may own the parent
		before := s.client.Routes.Snap
		if again, err := s.locate.Retry(ctx, router.Held); !again {
			return err
		}
		for _, of := range events {
			for i, w := range of.wanted {
				if w.from != topology.NoShard { // it has written, so it is in the new map
					of.wanted[i].from, _ = s.client.Routes.Snap.ShardByName(before.Shards[w.from].Name)
				}
			}
		}
	}
	for n, keys := range slices.Sorted(maps.Keys(events)) {
		of := events[keys]
		for i, w := range of.wanted { // a child that the same statement has written has no counterpart yet, but must follow its parent
			for _, change := range []*keyChange{&of.gone, &of.changed} {
				if change.has[string(w.Key)] {
					change.children, of.wanted[i].Known = append(change.children, w.Counterpart), false
				}
			}
		}
		if len(of.wanted) > 0 {
			last := n == len(events)-1 && of.gone.was.Rows+of.changed.was.Rows == 0 && !s.isReporting() && len(s.triggers.awaited) == 0
			if err := s.addKeys(ctx, keys, of.wanted, last); err != nil {
				return err
			}
		}
		for _, change := range []*keyChange{&of.gone, &of.changed} {
			if change.was.Rows == 0 {
				continue
			}
			if t := s.branches.Schema.Current().Carried(keys); t != nil && change.now.Rows > 0 {
				return wire.Errorf(wire.CodeFeatureNotSupported, "ON UPDATE CASCADE would change the shard key \"%s\".\"%s\" of rows", t.Name, t.KeyColumn()).
					WithHint("Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one.")
			}
			shards, err := s.childShards(ctx, keys, change.children)
			if err != nil {
				return err
			}
			s.changes.reports = true // cascades may delete rows that have entries or children
			err = s.changeKeys(ctx, keys, shards, &change.was, &change.now)
			if s.changes.reports = false; err != nil {
				return err
			}
		}
	}
	return nil
}

// checkKeys has the foreign keys checked that have waited for their keys.
func (s *Settler) checkKeys() error {
	orphan, wanting := s.changes.orphan, s.changes.wanting
	s.changes.keysAdded, s.changes.orphan, s.changes.wanting = false, nil, nil
	s.changes.reports = true // all keys were looked for: a violation is final, and the round must not run again
	defer func() { s.changes.reports = false }()
	check := s.cluster.Schema.Statement(globalindex.CheckKeys(true))
	var branches []*branch.Branch
	for _, b := range s.branches.All {
		if b.Begun && b.Node == nil && slices.Contains(wanting, b) {
			b.Ask(check, lane.BindNothing)
			if err := s.fanout.PushOwn(b); err != nil {
				return err
			}
			branches = append(branches, b)
		}
	}
	return cmp.Or(s.keysAnswered(branches, false), orphan)
}

// keysAnswered waits for the answers to a statement for tables of keys, also after an error: each shard may give the same one. removes says that keys
// were taken away.
func (s *Settler) keysAnswered(branches []*branch.Branch, removes bool) (failed error) {
	for _, b := range branches {
		err := b.ReceiveNoticed(removes) // cascades may fire triggers
		if e, ok := err.(*lane.ServerError); ok && removes && (e.Code == wire.CodeForeignKeyViolation || e.Code == wire.CodeRestrictViolation) &&
			s.stmt.HasCopies(b.Shard) {
			e.Code, e.Hint = wire.CodeSerializationFailure, "Key ranges have moved, and the row that refers to it may be a copy that is not removed yet. "+
				"Run the transaction again when the move has ended (shardctl finish)."
		}
		if failed == nil {
			failed = s.OwnError(err)
		}
	}
	return failed
}

// keyShards returns all shards, for a table of keys. If a shard is joining, it waits.
func (s *Settler) keyShards(ctx context.Context) ([]topology.ShardID, error) {
	for {
		shards, err := s.branches.Map.AllShardsForKeys()
		if err != branch.ErrJoining {
			return slices.Clone(shards), err
		}
		if again, refused := s.locate.Retry(ctx, err); !again {
			return nil, refused
		}
	}
}

// addKeys finds the parents with some keys, and gives the shards of their children these keys. last says that no reported change of keys follows.
func (s *Settler) addKeys(ctx context.Context, keys string, wanted []wantedKey, last bool) error {
	s.changes.keysAdded = true
	if err := s.checkHintedKeys(keys, wanted); err != nil {
		return err
	}
	if s.changes.keysFirst {
		return s.lockParentsOfKeys(ctx, keys, wanted)
	}
	found, err := s.lockParents(ctx, keys, wanted)
	if err != nil {
		return err
	}
	table, _ := s.branches.Schema.Current().KeyTables(keys)
	everywhere := table == nil || table.Kind.Replicated() || slices.ContainsFunc(s.branches.Schema.Current().Referrers(keys), func(r topology.Referrer) bool {
		return r.Table.Kind.Replicated() && slices.ContainsFunc(wanted, func(w wantedKey) bool { return w.Tag == r.Tag && !w.moved }) // all shards get its rows
	})
	placed := make(map[topology.ShardID][]wantedKey)
	var unplaced []globalindex.Counterpart
	var unplacedKeys rowbuf.Buffer
	for _, w := range wanted {
		switch {
		case !found[string(w.Key)] && w.moved:
			return wire.Errorf(wire.CodeFeatureNotSupported, "a row to which others refer cannot change its shard and its key in one statement").
				WithHint("Change the key first, and the shard key then.")
		case !found[string(w.Key)] && s.changes.moves && slices.ContainsFunc(s.branches.Schema.Current().Referrers(keys), w.mayBeOrphan):
			return wire.Errorf(wire.CodeFeatureNotSupported, "a row that violates a NOT VALID foreign key cannot change its shard").
				WithHint("Let the row refer to an existing row first, or to none.")
		case !found[string(w.Key)]:
			if late, err := s.orphanError(&w); !late {
				s.changes.orphan, w.Known = cmp.Or(s.changes.orphan, err), false
			}
			w.from, w.since = topology.NoShard, s.tx.Sequence
			s.open.wanted = append(s.open.wanted, w)
		case !w.moved: // else the shards of its children have the key
			if everywhere {
				w.from, w.Tag = topology.NoShard, 0
			}
			if w.from == topology.NoShard {
				unplaced = append(unplaced, w.Counterpart)
				unplacedKeys.AppendText(w.Key)
			} else {
				placed[w.from] = append(placed[w.from], w)
			}
		}
	}
	if unplaced != nil {
		shards, err := s.childShards(ctx, keys, unplaced)
		if err == nil {
			err = s.changeKeys(ctx, keys, shards, new(rowbuf.Buffer), &unplacedKeys)
		}
		if err != nil {
			return err
		}
	}
	checks := last && !s.LacksParents() // a violation waits for checkKeys, as PostgreSQL finds a unique value that is taken first
	for _, shard := range slices.Sorted(maps.Keys(placed)) {
		if err := s.addKeysOn(ctx, shard, keys, placed[shard], checks); err != nil {
			return err
		}
	}
	return nil
}

// notedMax is the most references of one statement that a shard notes as locked. The next statement of a bulk load has other parents.
const notedMax = 8

// referencesToNote returns the argument of globalindex.Caller.NoteLocked for keys whose parents are locked, or nil if their shard is to note nothing.
func (s *Settler) referencesToNote(keys string, wanted []wantedKey) []byte {
	if s.changes.commitFollows || len(wanted) > notedMax || s.branches.Schema.Current().Levels.Installed < 7 || !s.leadToChildren(keys, wanted, false) {
		return nil
	}
	var references rowbuf.Buffer
	for _, w := range wanted {
		references.AppendText(w.Reference(s.params.Foreign))
	}
	return references.Arrays(1)[0]
}

// addKeysOn gives a shard keys that it has reported, and whose parents are locked. With checks, the same statement does the shard's part of checkKeys.
func (s *Settler) addKeysOn(ctx context.Context, shard topology.ShardID, keys string, wanted []wantedKey, checks bool) error {
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return err
	}
	var none, list rowbuf.Buffer
	for _, w := range wanted {
		list.AppendText(w.Key)
	}
	caller := s.branches.Caller()
	call := caller.ChangeKeys(keys, none.Arrays(1)[0], list.Arrays(1)[0], false)
	if references := s.referencesToNote(keys, wanted); references != nil {
		call = caller.NoteLocked(call, references)
	}
	if checks {
		call = call.ThenCheckKeys()
		s.changes.wanting = slices.DeleteFunc(s.changes.wanting, func(other *branch.Branch) bool { return other == b })
		s.changes.reports = true // as in checkKeys
		defer func() { s.changes.reports = false }()
	}
	if err := s.sendKeys(b, call); err != nil {
		return err
	}
	return s.keysAnswered([]*branch.Branch{b}, false)
}

// sendKeys sends a call that changes a table of keys.
func (s *Settler) sendKeys(b *branch.Branch, call globalindex.Call) error {
	b.Writes(router.Keys{})
	b.Changed = true // most likely: the commit need not ask
	if err := b.Call(call); err != nil {
		return err
	}
	return s.fanout.PushOwn(b)
}

// changeKeys changes a table of keys on some shards: see globalindex.Caller.ChangeKeys. It waits for the first shard before it asks the others, so that
// transactions with the same keys wait for each other there.
func (s *Settler) changeKeys(ctx context.Context, keys string, shards []topology.ShardID, gone, came *rowbuf.Buffer) error {
	if len(shards) == 0 {
		return nil
	}
	removes := gone.Rows > 0
	caller, was, now := s.branches.Caller(), gone.Arrays(1)[0], came.Arrays(1)[0]
	for _, part := range [][]topology.ShardID{shards[:1], shards[1:]} {
		var branches []*branch.Branch
		for _, shard := range part {
			b, err := s.branches.Use(ctx, shard)
			if err != nil {
				return err
			}
			if err := s.sendKeys(b, caller.ChangeKeys(keys, was, now, s.stmt.HasCopies(shard))); err != nil {
				return err
			}
			branches = append(branches, b)
		}
		if err := s.keysAnswered(branches, removes); err != nil {
			return err
		}
	}
	return nil
}

// straysFor is how many executions of a statement report their keys at the first attempt, after its rows have referred to another shard.
// A failed first attempt costs about as much as that many reports.
const straysFor = 4

// noteStrays restarts the countdown of straysFor if the statement needed keys from other shards, and counts down otherwise.
func (s *Settler) noteStrays() {
	switch n := s.changes.strays; {
	case n == nil:
	case s.changes.keysAdded:
		n.Store(straysFor)
	case n.Load() > 0:
		n.Add(-1)
	}
	s.changes.strays = nil
}
