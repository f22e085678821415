package constraints

import (
	"context"
	"maps"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Keys and counterparts lead to the shards of parents and of children: see topology.Referrer.

// locateParents is locate.Locator.Locate for keys that shards have reported. The result is also nil if the proxy cannot hash them.
func (s *Settler) locateParents(ctx context.Context, keys string, wanted []wantedKey) ([][]topology.KeyHash, error) {
	l, hashes := s.hashParents(keys, wanted)
	if l == nil {
		return nil, nil
	}
	located, err := s.locate.Locate(ctx, l, hashes, nil)
	if len(l.Entries) == 1 && len(located) == 1 && len(located[0]) == 1 {
		s.cluster.LookUpCache.Note(l.Entries[0].Name, hashes[0].Signed(), located[0][0])
	}
	return located, err
}

// lockRemembered is lockOn for the shard on which the proxy has last seen the parent of a statement's only key.
func (s *Settler) lockRemembered(ctx context.Context, keys string, wanted []wantedKey, found map[string]bool) error {
	if len(wanted) != 1 || wanted[0].moved {
		return nil
	}
	l, hashes := s.hashParents(keys, wanted)
	if l == nil || len(l.Entries) != 1 {
		return nil
	}
	entry := router.Entry{Finder: router.Finder{Entries: l.Entries[0]}, Place: hashes[0].Signed()}
	key, ok := s.cluster.LookUpCache.Find(entry)
	if !ok {
		return nil
	}
	err := s.lockOn(ctx, s.client.Routes.Snap.Owner(key), keys, wanted, found)
	if len(found) == 0 { // also after an error: a wrong shard that is away must not fail the next attempt too
		s.cluster.LookUpCache.Forget(entry.Entries.Name, entry.Place)
	}
	return err
}

// hashParents returns the way to the parents of some keys, and the hash of each key. Both are nil if the proxy cannot hash the keys.
func (s *Settler) hashParents(keys string, wanted []wantedKey) (*topology.Locator, []topology.KeyHash) {
	schema := s.branches.Schema.Current()
	l := schema.ParentLocator(keys)
	if l == nil {
		return nil, nil
	}
	table, _ := schema.KeyTables(keys)
	hashes := make([]topology.KeyHash, len(wanted))
	for i := range wanted {
		values, place := wanted[i].Values(len(table.Columns), s.params.Foreign), int64(0)
		for k, column := range l.Columns {
			hash, state := shardkey.HashParam(l.Types[k], []byte(values[column]), false, 0, shardkey.Use{})
			if state != shardkey.OK {
				return nil, nil
			}
			place = 31*place + hash.Signed() // as hash_record_extended
		}
		hashes[i] = topology.FromSigned(place)
	}
	return l, hashes
}

// childShards returns the shards on which the children of some counterparts may be, in the order of the map.
func (s *Settler) childShards(ctx context.Context, keys string, list []globalindex.Counterpart) ([]topology.ShardID, error) {
	schema := s.branches.Schema.Current()
	tables := make(map[topology.Tag]*topology.Table)
	for _, r := range schema.Counted(keys) {
		tables[r.Tag] = r.Table
	}
	hashes := make(map[*topology.Table][]topology.KeyHash)
	for _, c := range list {
		t := tables[c.Tag]
		// The entries of one snapshot may lack that a row of a child table has changed its shard.
		if t == nil || t.Kind.Replicated() || t.Colocation != nil && (schema.Finder(t) == nil || !s.tx.ReadsCommitted(s.branches.FirstBegun())) {
			return s.keyShards(ctx)
		}
		hashes[t] = append(hashes[t], topology.FromSigned(c.Child))
	}
	var shards []topology.ShardID
	for t, list := range hashes {
		if !t.Kind.ByKey() {
			shards = append(shards, topology.FirstShard)
			continue
		}
		l := new(topology.Locator)
		if t.Colocation != nil {
			s.branches.AwaitOwnLocks() // the statement may have waited for a transaction that has moved these children, and whose entries are not committed yet
			l.Entries, l.Of = []*topology.Table{schema.Finder(t)}, []*topology.Table{schema.Tables[t.Colocation.Table]}
		}
		found, err := s.locate.Locate(ctx, l, list, nil)
		if err != nil {
			return nil, err
		} else if found == nil {
			return s.keyShards(ctx)
		}
		for _, hash := range slices.Concat(found...) {
			shards = append(shards, s.client.Routes.Snap.Owner(hash))
		}
	}
	slices.Sort(shards)
	return slices.Compact(shards), nil
}

// lockParents locks the parents with some keys, adds their counterparts, and returns the keys that it has found.
// It asks the remembered shard of a parent, and then the shard to which its entry leads.
// A parent without an entry can only be new in this transaction. All shards are asked if the parent is not where its entry says, or if entries cannot tell.
func (s *Settler) lockParents(ctx context.Context, keys string, wanted []wantedKey) (found map[string]bool, err error) {
	found = make(map[string]bool)
	err = s.lockRemembered(ctx, keys, wanted, found)
	for again := len(found) == 0; again && err == nil; {
		again, err = s.lockLocated(ctx, keys, wanted, found)
	}
	return found, err
}

// lockLocated is one attempt of lockParents. It reports whether a parent may have changed its shard meanwhile.
func (s *Settler) lockLocated(ctx context.Context, keys string, wanted []wantedKey, found map[string]bool) (left bool, err error) {
	var writers, all []topology.ShardID
	for _, b := range s.branches.All {
		if b.Begun && b.Wrote {
			writers = append(writers, b.Shard)
		}
	}
	for i := range s.client.Routes.Snap.Shards {
		if s.client.Routes.Snap.Shards[i].State != topology.ShardJoining {
			all = append(all, topology.ShardID(i))
		}
	}
	located, err := s.locateParents(ctx, keys, wanted)
	if err != nil {
		return false, err
	}
	byKey := located != nil && len(s.branches.Schema.Current().ParentLocator(keys).Entries) == 0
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
				shards = []topology.ShardID{s.client.Routes.Snap.Owner(located[i][0])}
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
		if again || byKey || s.changes.keysFirst {
			break
		}
		var inVain []topology.ShardID
		for shard, asked := range asks {
			if slices.ContainsFunc(asked, func(w wantedKey) bool { return !found[string(w.Key)] }) {
				inVain = append(inVain, shard)
			}
		}
		if left, err = s.locate.ParentsMayHaveLeft(ctx, keys, inVain); left || err != nil {
			return left, err
		}
	}
	return false, nil
}

// lockOn locks the parents on one shard, for the keys that are not found yet.
func (s *Settler) lockOn(ctx context.Context, shard topology.ShardID, keys string, wanted []wantedKey, found map[string]bool) error {
	var list, children rowbuf.Buffer
	tagged := false
	for _, w := range wanted {
		if !found[string(w.Key)] {
			w.Old = s.changes.validates
			list.AppendText(w.Key)
			children.AppendText(w.Children(s.params.Foreign))
			tagged = tagged || w.Tag != 0
		}
	}
	if list.Rows == 0 {
		return nil
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return err
	}
	copied, err := s.hasCopiedCounterparts(ctx, shard, keys, wanted)
	if err != nil {
		return err
	}
	array, tags := list.Arrays(1)[0], children.Arrays(1)[0]
	if s.counterpartsGoFirst(b, keys, wanted) {
		if done, err := s.lockEarly(ctx, b, keys, array, tags, found); done || err != nil {
			return err
		}
	} else if s.changes.keysFirst {
		return nil
	}
	call := s.branches.Caller().FindKeys(keys, array)
	if tagged {
		call = s.branches.Caller().AddCounterparts(keys, array, tags)
	}
	if err := s.callForParents(b, call); err != nil {
		return err
	}
	if copied && len(b.Rows) > 0 {
		return errCopiedCounterparts
	}
	existed := false
	for _, row := range b.Rows {
		if existed = row[0] == globalindex.AllExisted; !existed {
			found[row[0]] = true
		}
	}
	onlyLocked := existed && !slices.ContainsFunc(wanted, func(w wantedKey) bool { return !w.Known }) && s.leadToChildren(keys, wanted, false)
	b.Changed = b.Changed || len(b.Rows) > 0 && !onlyLocked
	return nil
}

// callForParents runs a call that locks parents.
func (s *Settler) callForParents(b *branch.Branch, call globalindex.Call) error {
	b.LocksParents(s.changes.keysFirst)
	if err := b.Call(call); err != nil {
		return err
	}
	if err := s.fanout.PushOwn(b); err != nil {
		return err
	}
	return s.OwnError(b.Receive())
}

// leadToChildren reports whether new rows want these keys, and their counterparts lead a DELETE of the parents to the shards of these rows.
// For a child table they do so only byEntries.
func (s *Settler) leadToChildren(keys string, wanted []wantedKey, byEntries bool) bool {
	if s.changes.moves || s.changes.recounts {
		return false
	}
	referrers := s.branches.Schema.Current().Referrers(keys)
	return !slices.ContainsFunc(wanted, func(w wantedKey) bool {
		leads := func(r topology.Referrer) bool { return r.Tag == w.Tag && (byEntries || r.Table.Colocation == nil) }
		return w.Tag == 0 || w.from == topology.NoShard || !slices.ContainsFunc(referrers, leads)
	})
}
