package session

import (
	"context"
	"maps"
	"slices"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// This file finds the shards of parents and of children, by keys and counterparts: see topology.Referrer.

// locate returns the key hashes that a Locator gives for some hashes of keys. It does not ask for the entries in read.
// The result is nil if entries may be missing.
func (s *planner) locate(
	ctx context.Context, l *topology.Locator, hashes []topology.KeyHash, read map[router.Entry][]topology.KeyHash,
) ([][]topology.KeyHash, error) {
	entry := func(i int, hash topology.KeyHash) router.Entry {
		return router.Entry{Finder: router.Finder{Entries: l.Entries[i], Of: l.Of[i]}, Place: hash.Signed()}
	}
	var wanted []router.Entry
	known, outer := make(map[router.Entry][]topology.KeyHash), s.stmt.entries.Known
	for i := range l.Entries {
		for _, hash := range hashes {
			e := entry(i, hash)
			if known[e] = read[e]; known[e] == nil {
				wanted = append(wanted, e)
			}
		}
	}
	if len(wanted) > 0 {
		s.stmt.entries.Known = known
		certain, err := s.find(ctx, wanted)
		if s.stmt.entries.Known = outer; !certain {
			return nil, err
		}
	}
	found := make([][]topology.KeyHash, len(hashes))
	for n, hash := range hashes {
		for i := range l.Entries {
			found[n] = append(found[n], known[entry(i, hash)]...)
		}
		if len(l.Entries) == 0 {
			found[n] = hashes[n : n+1]
		}
	}
	return found, nil
}

// locateParents is locate for keys that shards have reported. The result is also nil if the proxy cannot hash them.
func (s *settler) locateParents(ctx context.Context, keys string, wanted []wantedKey) ([][]topology.KeyHash, error) {
	schema := s.currentSchema()
	l := schema.ParentLocator(keys)
	if l == nil {
		return nil, nil
	}
	table, _ := schema.KeyTables(keys)
	hashes := make([]topology.KeyHash, len(wanted))
	for i := range wanted {
		values, place := wanted[i].Values(len(table.Columns), s.parameters.foreign), int64(0)
		for k, column := range l.Columns {
			hash, state := shardkey.HashParam(l.Types[k], []byte(values[column]), false, 0, shardkey.Use{})
			if state != shardkey.OK {
				return nil, nil
			}
			place = 31*place + hash.Signed() // as hash_record_extended
		}
		hashes[i] = topology.FromSigned(place)
	}
	return s.planner.locate(ctx, l, hashes, nil)
}

// childShards returns the shards on which the children of some counterparts may be, in the order of the map.
func (s *settler) childShards(ctx context.Context, keys string, list []globalindex.Counterpart) ([]topology.ShardID, error) {
	schema := s.currentSchema()
	tables := make(map[topology.Tag]*topology.Table)
	for _, r := range schema.Counted(keys) {
		tables[r.Tag] = r.Table
	}
	hashes := make(map[*topology.Table][]topology.KeyHash)
	for _, c := range list {
		t := tables[c.Tag]
		// The entries of one snapshot may lack that a row of a child table has changed its shard.
		if t == nil || t.Kind.Replicated() || t.Colocation != nil && (schema.Finder(t) == nil || !s.backends.readsCommitted(s.firstBegun())) {
			return s.keyShards(ctx)
		}
		hashes[t] = append(hashes[t], topology.FromSigned(c.Child))
	}
	var shards []topology.ShardID
	for t, list := range hashes {
		if !t.Kind.ByKey() {
			shards = append(shards, firstShard)
			continue
		}
		l := new(topology.Locator)
		if t.Colocation != nil {
			s.noteLocks() // the statement may have waited for a transaction that has moved these children, and whose entries are not committed yet
			s.held.snapshot = true
			l.Entries, l.Of = []*topology.Table{schema.Finder(t)}, []*topology.Table{schema.Tables[t.Colocation.Table]}
		}
		found, err := s.planner.locate(ctx, l, list, nil)
		if err != nil {
			return nil, err
		} else if found == nil {
			return s.keyShards(ctx)
		}
		for _, hash := range slices.Concat(found...) {
			shards = append(shards, s.routes.Snap.Owner(hash))
		}
	}
	slices.Sort(shards)
	return slices.Compact(shards), nil
}

// lockParents locks the parents with some keys, adds their counterparts, and returns the keys that it has found.
// It asks the shard to which the entry of a parent leads.
// A parent without an entry can only be new in this transaction. All shards are asked if the parent is not where its entry says, or if entries cannot tell.
func (s *settler) lockParents(ctx context.Context, keys string, wanted []wantedKey) (found map[string]bool, err error) {
	found = make(map[string]bool)
	for again := true; again && err == nil; {
		again, err = s.lockLocated(ctx, keys, wanted, found)
	}
	return found, err
}

// lockLocated is one attempt of lockParents. It reports whether a parent may have changed its shard meanwhile.
func (s *settler) lockLocated(ctx context.Context, keys string, wanted []wantedKey, found map[string]bool) (left bool, err error) {
	var writers, all []topology.ShardID
	for _, l := range s.lanes {
		if l.begun && l.wrote {
			writers = append(writers, l.shard)
		}
	}
	for i := range s.routes.Snap.Shards {
		if s.routes.Snap.Shards[i].State != topology.ShardJoining {
			all = append(all, topology.ShardID(i))
		}
	}
	located, err := s.locateParents(ctx, keys, wanted)
	if err != nil {
		return false, err
	}
	byKey := located != nil && len(s.currentSchema().ParentLocator(keys).Entries) == 0
	moved := make(map[string]bool) // all counterparts of a parent must go to the same shards, as found tells only of keys
	for _, w := range wanted {
		moved[string(w.Key)] = moved[string(w.Key)] || w.moved
	}
	for _, again := range []bool{false, true} {
		asks := make(map[topology.ShardID][]wantedKey)
		for i, w := range wanted {
			var shards []topology.ShardID
			switch {
			case found[string(w.Key)]:
			case located == nil && !again:
				shards = all
			case located == nil, byKey && again:
			case moved[string(w.Key)] || len(located[i]) == 0:
				if !again {
					shards = writers
				}
			case again:
				shards = all
			default:
				shards = []topology.ShardID{s.routes.Snap.Owner(located[i][0])}
			}
			for _, shard := range shards {
				asks[shard] = append(asks[shard], w)
			}
		}
		for _, shard := range slices.Sorted(maps.Keys(asks)) { // one shard after another, so that two statements that want the same keys cannot deadlock
			if err := s.lockOn(ctx, shard, keys, asks[shard], found); err != nil {
				return false, err
			}
		}
		if again || byKey {
			continue
		}
		var inVain []topology.ShardID
		for shard, asked := range asks {
			if slices.ContainsFunc(asked, func(w wantedKey) bool { return !found[string(w.Key)] }) {
				inVain = append(inVain, shard)
			}
		}
		if left, err = s.parentsMayHaveLeft(ctx, keys, inVain); left || err != nil {
			return left, err
		}
	}
	return false, nil
}

// lockOn locks the parents on one shard, for the keys that are not found yet.
func (s *settler) lockOn(ctx context.Context, shard topology.ShardID, keys string, wanted []wantedKey, found map[string]bool) error {
	var list, children rowbuf.Buffer
	tagged := false
	for _, w := range wanted {
		if !found[string(w.Key)] {
			w.Old = s.stmt.changes.validates
			list.AppendText(w.Key)
			children.AppendText(w.Children(s.parameters.foreign))
			tagged = tagged || w.Tag != 0
		}
	}
	if list.Rows == 0 {
		return nil
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return err
	}
	copied, err := s.hasCopiedCounterparts(ctx, shard, keys, wanted)
	if err != nil {
		return err
	}
	array := list.Arrays(1)[0]
	call := s.answers.caller().FindKeys(keys, array)
	if tagged {
		call = s.answers.caller().AddCounterparts(keys, array, children.Arrays(1)[0])
	}
	l.writes(router.Keys{})
	if err := s.answers.call(l, call); err != nil {
		return err
	}
	if err := s.pushOwn(l); err != nil {
		return err
	}
	if err := s.answers.receive(l); err != nil {
		return s.ownError(err)
	}
	if copied && len(l.rows) > 0 {
		return errCopiedCounterparts
	}
	for _, row := range l.rows {
		found[row[0]], l.changed = true, true // the lock has given the transaction an id
	}
	return nil
}
