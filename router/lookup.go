package router

import (
	"slices"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// A condition such as email = $1 does not give a row's shard key, but the global index of that column does (package globalindex). Such a
// statement is planned as if the condition were one on the shard key. Route cannot know the key: it asks for the entries first.

// Finder finds rows by their values in a global index.
type Finder struct {
	Entries *topology.Table
	Of      *topology.Table // whose rows they are
}

// Entry is a place in the entries of a global index, of which all rows with some value have one.
type Entry struct {
	Finder
	Place int64
}

// Entries hold what Route needs to know of entries, and what it has been told.
type Entries struct {
	Wanted []Entry // in no order, some perhaps twice
	Known  map[Entry][]topology.KeyHash
	new    map[Entry]topology.ShardID // where the first new row with a value goes
	Needed bool                       // without them the statement cannot run: new rows live with those to which they refer

	// Met are the places of new rows, by their shard keys, that other rows had taken when the statement ran before: see Template.Conflicts.
	Met map[topology.KeyHash][]Entry

	ByRow  bool               // new rows went to wrong shards: now each tries its own shard first, and only Met sends it to another one
	Placed []topology.ShardID // the shard of each row of VALUES, once all have tried

	Numbers map[string]int64 // the shard keys that functions take from sequences, by these
	Lacking []*Lend          // where such a number is not known yet

	Unclear bool // a value cannot be hashed here: the statement has to be planned with Env.Asks
}

// Take gives what is wanted, and makes e ready for the next attempt.
func (e *Entries) Take() []Entry {
	wanted := e.Wanted
	e.Wanted, e.Unclear, e.Needed, e.new = nil, false, false, nil
	return wanted
}

// placeAnew forgets where new rows went, before all of them get their shards again.
func (e *Entries) placeAnew() {
	if e != nil {
		e.new = nil
	}
}

// LookUp is the error of a statement that has to be planned again once Args.Entries.Wanted are Known, or as Unclear says.
var LookUp = &Error{
	Code: codeNotSupported, Message: "the shard of this statement has to be looked up by a unique value",
	Hint: "Add a condition on the shard key.",
}

// lookup finds the shard keys of rows by their values in a global index.
type lookup struct {
	Finder
	values []keySet // of each column; if there are several columns, each has one value
}

// findByIndex finds shard keys by global indexes: for tables whose shard key no constant limits, but whose unique values are limited.
func (a *placer) findByIndex(reach []map[*node]bool) {
	for i, r := range a.sharded {
		if a.env.Asks || !a.schema.Indexed {
			return
		}
		if len(r.table.Parts) > 0 { // their rows are also in r, and have no entries in its indexes
			continue
		}
		if slices.ContainsFunc(a.sharded, func(o *relation) bool { return reach[i][o.place()] && o.place().among != nil }) {
			continue
		}
		for u := range r.table.Uniques {
			l := a.lookupBy(r, &r.table.Uniques[u])
			if l == nil {
				continue
			}
			s := keySource{origin: fromEntry, keyType: r.table.KeyType, index: int32(len(a.t.lookups)), several: l.values[0].many() || r.table.Uniques[u].Late}
			a.t.lookups = append(a.t.lookups, *l)
			r.place().among = append(r.place().among, keySet{s})
			break
		}
	}
}

// lookupBy gives the lookup of a table's rows by an index, nil if their values there are not known, or not hashed here as on a shard.
func (a *placer) lookupBy(r *relation, u *topology.Unique) *lookup {
	l := &lookup{Finder: Finder{a.schema.Entries(r.table, u), r.table}}
	if l.Entries == nil || u.Partial {
		return nil
	}
	for _, name := range u.Columns {
		i := columnIndex(r.table, name)
		if i < 0 || r.table.Columns[i].Fuzzy || r.columns[i].node == nil || r.columns[i].node.keyType == topology.KeyNone {
			return nil
		}
		best := constantsOf(reached(r.columns[i].node))
		if best == nil || len(u.Columns) > 1 && best.many() {
			return nil
		}
		l.values = append(l.values, best)
	}
	return l
}

// constantsOf gives the smallest set of values to which one of some nodes is limited, nil if there is none. The values that a lookup finds, or
// by which others live with a row, are not known here: only the shards are.
func constantsOf(nodes map[*node]bool) (best keySet) {
	for n := range nodes {
		for _, set := range n.among {
			if set[0].origin != fromEntry && set[0].home == nil {
				best = better(best, set)
			}
		}
	}
	return best
}

// route adds the owners of the rows that a lookup finds to dst[from:]. It asks for the entries that are not known.
func (l *lookup) route(snap *topology.Snapshot, a *Args, dst []topology.ShardID, from int) (_ []topology.ShardID, err *Error) {
	if a.Entries == nil {
		return dst, LookUp
	}
	places, ok := l.places(a)
	if !ok {
		a.Entries.Unclear = true
		return dst, LookUp
	}
	var unknown *Error
	for _, place := range places {
		if dst, err = l.owners(snap, a, place, dst, from); err == LookUp {
			unknown = err
		} else if err != nil {
			return dst, err
		}
	}
	return dst, unknown
}

// owners adds the owners of the rows that have an entry in a place to dst[from:].
func (f *Finder) owners(snap *topology.Snapshot, a *Args, place int64, dst []topology.ShardID, from int) ([]topology.ShardID, *Error) {
	if a.Entries == nil {
		return dst, LookUp
	}
	e := Entry{*f, place}
	keys, known := a.Entries.Known[e]
	if !known {
		a.Entries.Wanted = append(a.Entries.Wanted, e)
		return dst, LookUp
	}
	for _, key := range keys {
		if snap.Held(key) && !a.IgnoresHold {
			return dst, Held
		}
		a.Keys.Note(key)
		dst = addShard(dst, from, snap.Owner(key))
	}
	return dst, nil
}

// places gives the hashes of the values, as globalindex makes them by hash_record_extended. It returns false if a value is not known.
func (l *lookup) places(a *Args) (places []int64, ok bool) {
	if len(l.values) == 1 {
		ok = l.values[0].hashes(a, func(h topology.KeyHash) { places = append(places, h.Signed()) })
		return places, ok
	}
	place, given := int64(0), 0
	for _, set := range l.values {
		if !set.hashes(a, func(h topology.KeyHash) { place, given = 31*place+h.Signed(), given+1 }) {
			return nil, false
		}
	}
	if given < len(l.values) { // nothing is equal to NULL
		return nil, true
	}
	return []int64{place}, true
}

// hashes calls each with the hash of each value that is not NULL. It returns false if one is not known.
func (s keySet) hashes(a *Args, each func(topology.KeyHash)) bool {
	for i := range s {
		if s[i].origin == fromArrayLiteral || s[i].origin == fromArrayParam {
			if s[i].elements(a, each) != shardkey.OK {
				return false
			}
			continue
		}
		switch hash, state := s[i].hash1(a); state {
		case shardkey.OK:
			each(hash)
		case shardkey.Unknown, shardkey.Foreign:
			return false
		}
	}
	return true
}
