package locate

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// LookUp reads the entries that the current statement needs to find its shards (router.LookUp), from the primaries. The statement is then planned
// again. certain is false if entries may be missing: then all shards are asked for the rows.
func (s *Locator) LookUp(ctx context.Context) (certain bool, err error) {
	e := &s.stmt.Entries
	if err := s.branches.ReceiveAll(); err != nil {
		return false, err
	}
	if e.Unread {
		e.Take()
		e.Unread, s.stmt.History.LookedUp, s.params.Env = false, true, s.cluster.Envs.Blind(s.params.Env)
		return false, nil
	}
	defer s.reads.UsePrimaries()()
	if len(e.Unset) > 0 {
		e.Lacking = nil // the next attempt lists them again
		return true, s.askSettings(ctx)
	}
	if len(e.Lacking) > 0 {
		err := s.findNumbers(ctx)
		if s.stmt.History.LookedUp = true; err != nil || len(e.Wanted)+len(e.Unhashed) == 0 && !e.Unclear {
			return true, err
		}
	}
	mayAsk := e.Finds && !s.params.Env.Asks && (s.tx.Open || len(s.branches.All) > 0)
	if e.Finds {
		e.Joined = s.branches.Cuts.SnapshotShards()
		e.Everywhere = e.Widened || len(e.Joined) == len(s.stmt.Snap.Shards)
	}
	unhashed, needed, finds := e.Unhashed, e.Needed, e.Finds
	certain = !e.Unclear && len(e.Wanted)+len(unhashed) > 0
	if e.Known == nil {
		e.Known = make(map[router.Entry][]topology.KeyHash)
	}
	wanted := e.Take()
	if certain && len(unhashed) > 0 {
		certain, err = s.hashValues(ctx, unhashed)
	} else if certain {
		if certain, err = s.find(ctx, wanted); certain && len(e.Arbiters) > 0 {
			err = s.constraints().ConfirmFound(ctx, wanted)
		}
		mayLack := func(w router.Entry) bool { return len(e.Known[w]) == 0 || w.Entries.RepeatsEntries() }
		if certain && err == nil && finds && s.tx.Snapshots.Begun && slices.ContainsFunc(wanted, mayLack) {
			err = s.branches.Cuts.ConfirmEntries()
		}
	}
	if err != nil {
		return false, err
	}
	if !e.Everywhere && !s.tx.Snapshots.Own && s.DoubtsEntries() && s.relocatedLately(wanted) {
		e.Widened, e.Everywhere = true, true
	}
	for _, w := range wanted {
		if keys := e.Known[w]; certain && len(keys) == 1 && !w.Entries.RepeatsEntries() {
			s.cluster.LookUpCache.Note(w.Entries.Name, w.Place, keys[0])
		} else if keys != nil {
			s.cluster.LookUpCache.Forget(w.Entries.Name, w.Place)
		}
	}
	if !certain && needed && !mayAsk {
		return false, wire.Errorf(wire.CodeSerializationFailure,
			"a transaction that may have written the row to which this one refers is still being committed").
			WithHint("Run the transaction again.")
	}
	if !certain && needed { // the next plan needs them again
		clear(e.Known)
	}
	if !certain {
		s.params.IgnoreEntries()
	}
	s.stmt.History.LookedUp = true
	return certain, nil
}

// hashValues has a shard hash values that the proxy cannot hash. It returns false if a value has another type than the index.
func (s *Locator) hashValues(ctx context.Context, list []router.Values) (fit bool, err error) {
	e := &s.stmt.Entries
	if e.Hashes == nil {
		e.Hashes = make(map[string][]topology.KeyHash)
	}
	for _, v := range list {
		var types, formats, values []byte
		for _, p := range v.Params {
			size := uint32(len(p.Value))
			if p.Null {
				size = math.MaxUint32
			}
			types = binary.BigEndian.AppendUint32(types, p.Type)
			formats = binary.BigEndian.AppendUint16(formats, p.Format)
			values = append(binary.BigEndian.AppendUint32(values, size), p.Value...)
		}
		count := binary.BigEndian.AppendUint16(nil, uint16(len(v.Params)))
		st := &backend.Statement{SQL: v.SQL, Types: wire.Portable(types)}
		err := s.branches.OnPrimary(ctx, s.branches.Home.AnyShard(), func(b *branch.Branch, receive func() error) error {
			restore := b.Restore
			b.Restore = func(e *wire.Error) { e.Position = 0 } // an invalid value is the statement's error, but the text is not the client's
			defer func() { b.Restore = restore }()
			b.Ask(st, slices.Concat(count, formats, count, values, lane.PlainResult))
			if err := receive(); err != nil {
				return err
			}
			hashes := make([]topology.KeyHash, len(b.Rows))
			for i, row := range b.Rows {
				hash, err := strconv.ParseInt(row[0], 10, 64)
				if err != nil || row[1] != "t" {
					return err
				}
				hashes[i] = topology.FromSigned(hash)
			}
			e.Hashes[v.Key()] = hashes
			return nil
		})
		if err != nil || e.Hashes[v.Key()] == nil {
			return false, err
		}
	}
	return true, nil
}

// find reads entries, and notes the shard keys of their rows. It returns false if it cannot be certain that all are there.
func (s *Locator) find(ctx context.Context, wanted []router.Entry) (certain bool, err error) {
	owner := s.ownerOf
	slices.SortFunc(wanted, func(a, b router.Entry) int {
		return cmp.Or(cmp.Compare(owner(a), owner(b)), strings.Compare(a.Entries.Name, b.Entries.Name), cmp.Compare(a.Place, b.Place))
	})
	wanted = slices.Compact(wanted)
	left, err := s.findShared(ctx, wanted)
	for certain = true; len(left) > 0 && certain && err == nil; {
		if left[0].Entries.HasCounterparts() {
			of := left[0].Finder
			other := func(e router.Entry) bool { return e.Finder != of }
			certain, err = s.findChildren(ctx, slices.DeleteFunc(slices.Clone(left), other))
			left = slices.DeleteFunc(slices.Clone(left), func(e router.Entry) bool { return !other(e) })
			continue
		}
		n := s.together(left)
		// Entries make no crossing. So a shard that has joined since may refer to a row whose entry an earlier snapshot lacks.
		earlier := s.tx.Snapshots.Joined && slices.ContainsFunc(s.branches.All, func(on *branch.Branch) bool { return on.Shard == owner(left[0]) && on.Begun })
		err = s.branches.OnPrimary(ctx, owner(left[0]), func(on *branch.Branch, receive func() error) (err error) {
			certain, err = s.readEntries(on, receive, left[:n])
			return err
		})
		if earlier && slices.ContainsFunc(left[:n], func(e router.Entry) bool { return len(s.stmt.Entries.Known[e]) == 0 }) {
			certain = false
		}
		if e, ok := err.(*lane.ServerError); ok && (e.Code == wire.CodeUndefinedTable || e.Code == wire.CodeUndefinedFunction) && !s.tx.Open {
			// The index has just been dropped.
			return false, nil
		}
		left = left[n:]
	}
	if err != nil || !certain {
		return false, err
	}
	return s.findParents(ctx, wanted)
}

// ownerOf returns the shard that stores an entry.
func (s *Locator) ownerOf(e router.Entry) topology.ShardID {
	return s.stmt.Snap.Owner(topology.HashInt(e.Place))
}

// together returns how many entries at the start of a list are in the same table on the same shard.
func (s *Locator) together(list []router.Entry) int {
	n := 1
	for n < len(list) && list[n].Entries == list[0].Entries && s.ownerOf(list[n]) == s.ownerOf(list[0]) {
		n++
	}
	return n
}

// placesOf returns the parameter of globalindex.Caller.Find.
func placesOf(wanted []router.Entry) string {
	places := make([]string, len(wanted))
	for i, e := range wanted {
		places[i] = strconv.FormatInt(e.Place, 10)
	}
	if len(places) == 1 {
		return places[0]
	}
	return "{" + strings.Join(places, ",") + "}"
}

// findParents continues a look-up for child tables. The entry of a child row leads only to the entry of its parent.
// findParents reads the parents' entries, and notes their shard keys for the children.
func (s *Locator) findParents(ctx context.Context, found []router.Entry) (certain bool, err error) {
	known, schema := s.stmt.Entries.Known, s.branches.Schema.Current() // the statement may have given the parents another placement
	var next []router.Entry
	homes := make(map[router.Entry][]router.Entry)
	for _, e := range found {
		entries := schema.Finder(e.Of)
		if entries == nil {
			continue
		}
		host := router.Finder{Entries: entries, Of: schema.Tables[e.Of.Colocation.Table]}
		homes[e] = []router.Entry{}
		for _, key := range known[e] {
			if key == topology.NullKey { // the row has no parent
				continue
			}
			home := router.Entry{Finder: host, Place: key.Signed()}
			if homes[e] = append(homes[e], home); known[home] == nil {
				next = append(next, home)
			}
		}
	}
	if len(next) > 0 {
		if certain, err = s.find(ctx, next); err != nil || !certain {
			return certain, err
		}
	}
	for e, list := range homes {
		keys := slices.DeleteFunc(slices.Clone(known[e]), func(key topology.KeyHash) bool { return key != topology.NullKey })
		for _, home := range list {
			keys = append(keys, known[home]...)
		}
		known[e] = keys
	}
	return true, nil
}

// LookedUp calls place, and calls it again after each look-up that place asks for. So a step can look up entries without a restart of its statement.
// If the entries may be incomplete, LookedUp returns the error of place.
func (s *Locator) LookedUp(ctx context.Context, place func() error) error {
	for {
		err := place()
		if !attempt.LooksUp(err) || s.stmt.Entries.Unclear {
			return err
		}
		if certain, failed := s.LookUp(ctx); !certain || failed != nil {
			return cmp.Or(failed, err)
		}
	}
}

// unsettled gives a row of one column if entries may be prepared, but not committed.
var unsettled = &backend.Statement{SQL: globalindex.StillUnsettled}

// readEntries reads entries of one table from their shard. It returns false if some are missing that may only not be
// committed yet: the proxy that wrote them has died between the two phases of a commit.
func (s *Locator) readEntries(b *branch.Branch, receive func() error, wanted []router.Entry) (certain bool, err error) {
	entries, parameter, known := wanted[0].Entries, placesOf(wanted), s.stmt.Entries.Known
	// If an entry is missing, or a further row may have the value, the shard is first asked for prepared transactions. In the other order, a commit between the
	// two questions would hide its entry from both.
	for doubts := entries.RepeatsEntries(); ; doubts = true {
		if doubts {
			b.Ask(unsettled, lane.BindNothing)
		}
		if err := b.Call(s.branches.Caller().Find(entries.Name, []byte(parameter))); err != nil {
			return false, err
		}
		if err := receive(); err != nil {
			return false, err
		}
		found := b.Rows
		if certain = len(found) == 0 || len(found[0]) > 1; !certain {
			found = found[1:]
		}
		if err := noteEntries(known, wanted, found); err != nil {
			return false, err
		}
		if doubts || !slices.ContainsFunc(wanted, func(e router.Entry) bool { return len(known[e]) == 0 }) {
			return certain, nil
		}
	}
}

// noteEntries sets the shard keys of the rows for all wanted entries. found is what the shard has given.
func noteEntries(known map[router.Entry][]topology.KeyHash, wanted []router.Entry, found [][]string) error {
	for _, e := range wanted {
		known[e] = []topology.KeyHash{}
	}
	for _, row := range found {
		place, err := strconv.ParseInt(row[0], 10, 64)
		if err != nil {
			return err
		}
		hash, err := RowKey(wanted[0].Entries, row[1], row[2] == "t")
		if err != nil {
			return err
		}
		e := router.Entry{Finder: wanted[0].Finder, Place: place}
		known[e] = append(known[e], hash)
	}
	return nil
}

// RowKey gives the hash of the shard key that an entry has of its row. null says that the row has none.
func RowKey(entries *topology.Table, key string, null bool) (topology.KeyHash, error) {
	if null {
		return topology.NullKey, nil
	}
	column := entries.Columns[1]
	hash, state := shardkey.HashParam(topology.KeyTypeOf(column.Type), []byte(key), false, 0, shardkey.Into(&column))
	if state != shardkey.OK {
		return 0, shardkey.ValueError(state)
	}
	return hash, nil
}

// Locate returns the key hashes that a topology.Locator gives for some hashes of keys. It does not ask for the entries in read.
// The result is nil if entries may be missing.
func (s *Locator) Locate(
	ctx context.Context, l *topology.Locator, hashes []topology.KeyHash, read map[router.Entry][]topology.KeyHash,
) ([][]topology.KeyHash, error) {
	entry := func(i int, hash topology.KeyHash) router.Entry {
		return router.Entry{Finder: router.Finder{Entries: l.Entries[i], Of: l.Of[i]}, Place: hash.Signed()}
	}
	var wanted []router.Entry
	known, outer := make(map[router.Entry][]topology.KeyHash), s.stmt.Entries.Known
	for i := range l.Entries {
		for _, hash := range hashes {
			e := entry(i, hash)
			if known[e] = read[e]; known[e] == nil {
				wanted = append(wanted, e)
			}
		}
	}
	if len(wanted) > 0 {
		s.stmt.Entries.Known = known
		certain, err := s.find(ctx, wanted)
		if s.stmt.Entries.Known = outer; !certain {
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
