package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// A condition such as email = $1 does not give a row's shard key, but the global index of that column does (package globalindex). Such a
// statement is planned as if the condition were one on the shard key. Route cannot know the key: it asks for the entries first.

// Finder finds rows by their values in a global index.
type Finder struct {
	Entries *topology.Table
	Of      *topology.Table // the table whose rows are looked up
}

// Entry is a place in the entries of a global index, of which all rows with some value have one.
type Entry struct {
	Finder
	Place int64
}

// Entries holds the entries of global indexes that Route needs, and the results of their look-ups.
type Entries struct {
	Wanted []Entry // in no order, some perhaps twice
	Known  map[Entry][]topology.KeyHash
	new    map[Entry]topology.ShardID // where the first new row with a value goes
	Needed bool                       // without them the statement cannot run: new rows are co-located with those to which they refer

	Arbiters []Finder // the entries of these indexes lead new rows to the rows that they meet
	Exact    bool     // and the statement would not recover from an entry without a row
	// Met are the places of new rows, by their shard keys, that other rows had taken when the statement ran before: see Effects.Conflicts.
	Met map[topology.KeyHash][]Entry

	ByRow  bool               // new rows went to wrong shards: now each tries its own shard first, and only Met sends it to another one
	Moves  bool               // a row that a new one meets has to come to the shard of that one: see Seek
	Placed []topology.ShardID // the shard of each row of VALUES, once all have tried

	Numbers map[string]int64 // the shard keys that functions take from sequences, by these
	Lacking []*Reservation   // where such a number is not known yet

	Unhashed []Values                      // a shard has to hash them first
	Hashes   map[string][]topology.KeyHash // what it has answered, by Values.Key

	Unset    []string              // queries for keys from settings, which a shard has to run first
	Settings map[string][][]string // their rows

	// Joined are shards whose rows the transaction sees by an older snapshot than their entries. They are asked beside those to which the entries lead.
	Joined []topology.ShardID

	Widened    bool   // all shards are asked: rows have changed their shard lately, so the snapshots of entries and rows may disagree
	Everywhere bool   // Joined or Widened covers all shards, so no row can be missed
	Trail      *Trail // gets the shards to which entries lead; may be nil

	read  bool             // entries have led to the statement's shards
	from  topology.ShardID // the shard of the last of them
	loose bool             // a value has no entry, or may have several rows: a copy with that value can be on a shard that the entries lead to

	Finds   bool // the entries are wanted to find rows that are there, which a plan with Env.Asks finds without them
	Unclear bool // a value cannot be hashed here: the statement has to be planned with Env.Asks
	Unread  bool // nor can a parameter that a shard key is compared with: it has to be planned with Env.Blind
}

// Take gives what is wanted, and makes e ready for the next attempt.
func (e *Entries) Take() []Entry {
	wanted := e.Wanted
	if e.Trail != nil {
		*e.Trail = Trail{}
	}
	e.Wanted, e.Unhashed, e.Unset, e.Finds, e.Unclear, e.Needed, e.new = nil, nil, nil, false, false, false, nil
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
	values []keySet           // of each column of the index
	hashed map[int]*hashQuery // the columns whose values a shard may have to hash: their values are nil
	late   bool               // the constraint is deferrable: a shard takes a copy beside a row with the same values
	counts bool               // the statement is a query that gives at most one row for each entry
}

// placesMax bounds the values, or their combinations, that are looked up in one index. With more, all shards are asked.
const placesMax = 10_000

// many reports whether l may find several rows.
func (l *lookup) many() bool {
	for i, set := range l.values {
		if set == nil && l.hashed[i].many || set != nil && set.many() {
			return true
		}
	}
	return false
}

// Indexes returns the names of the global indexes by which the statement finds its shards.
func (r *Routing) Indexes() (list []string) {
	lookups := slices.Clone(r.lookups)
	for _, m := range r.meetings {
		lookups = append(lookups, m.lookups...)
	}
	for _, l := range lookups {
		list = append(list, l.Entries.Name)
	}
	for _, s := range slices.Concat(r.sources()...) {
		if s.home != nil {
			list = append(list, s.home.Entries.Name)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// findByIndex finds shard keys by global indexes: for tables whose shard key no constant limits, but whose unique values are limited.
func (a *placer) findByIndex(reach []map[*node]bool) {
	for i, r := range a.sharded {
		if a.env.Asks {
			return
		}
		if slices.ContainsFunc(a.sharded, func(o *relation) bool { return reach[i][o.place()] && o.place().among != nil }) {
			continue
		}
		set := a.lookUp(r, nil)
		if set != nil && a.top != nil && r.spot != nil {
			l := &a.t.Routing.lookups[set[0].index]
			l.counts = !l.late && !l.Entries.RepeatsEntries() && a.givesOwnRows(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: a.top}})
		}
		for k := 0; k < len(r.ors) && set == nil; k++ {
			set = a.findByArms(r, r.ors[k])
		}
		if set != nil {
			r.place().among = append(r.place().among, set)
		}
	}
}

// lookUp adds the best lookup of a table's rows to the routing, and returns the keys that it finds; nil if there is none. arm has further constants, or is nil.
func (a *placer) lookUp(r *relation, arm map[*node]keySet) keySet {
	l, repeats := a.bestLookup(r, arm)
	if l == nil {
		return nil
	}
	a.t.Routing.lookups = append(a.t.Routing.lookups, *l)
	return keySet{{origin: fromEntry, keyType: r.table.KeyType, index: int32(len(a.t.Routing.lookups) - 1), several: l.many() || repeats}}
}

// findByArms returns the shard keys of the rows that meet an OR such as name = $1 OR email = $1. It is nil unless each arm has the shard key or a lookup.
func (a *placer) findByArms(r *relation, arms []map[*node]keySet) keySet {
	before := len(a.t.Routing.lookups)
	var found, given keySet
	for _, arm := range arms {
		if keys := arm[r.place()]; keys != nil {
			given = append(given, keys...)
		} else if keys := a.lookUp(r, arm); keys != nil {
			found = append(found, keys...)
		} else {
			a.t.Routing.lookups = a.t.Routing.lookups[:before]
			return nil
		}
	}
	return append(found, given...) // the first one says that the set has more than constants
}

// bestLookup gives the lookup of a table's rows by a global index, or else by the counterparts of a foreign key.
// repeats says that a value may have several rows.
func (a *placer) bestLookup(r *relation, arm map[*node]keySet) (l *lookup, repeats bool) {
	for i := 0; i < len(r.table.Uniques) && len(r.table.Parts) == 0; i++ { // the rows of parts are also in r, and have no entries in its indexes
		u := &r.table.Uniques[i]
		if l := a.lookupBy(r, u, arm); l != nil {
			return l, u.Late || u.Repeats()
		}
	}
	for i := range r.table.ForeignKeys {
		f := &r.table.ForeignKeys[i]
		column := r.columns[r.table.ColumnIndex(f.Columns[0])].node
		if column == nil {
			continue
		}
		if values := valuesIn(arm, column); values != nil {
			if here := a.schema.FindsChildren(r.table, f); here != nil {
				return &lookup{Finder: Finder{Entries: here, Of: r.table}, values: []keySet{values}}, true
			}
		}
	}
	return nil, false
}

// lookupBy gives the lookup of a table's rows by an index. It is nil if their values there are not known, or if the index may lack some of the rows.
func (a *placer) lookupBy(r *relation, u *topology.Unique, arm map[*node]keySet) *lookup {
	l := &lookup{Finder: Finder{a.schema.Entries(r.table, u), r.table}, values: make([]keySet, len(u.Columns)), hashed: map[int]*hashQuery{}, late: u.Late}
	if l.Entries == nil {
		return nil
	}
	for k, name := range u.Columns {
		if i := r.table.ColumnIndex(name); i >= 0 && r.columns[i].node != nil {
			l.values[k] = valuesIn(arm, r.columns[i].node)
		}
		if l.values[k] == nil {
			l.values[k], l.hashed[k] = a.comparedValues(r, u, k, l.Entries)
		}
		if l.values[k] == nil && l.hashed[k] == nil {
			return nil
		}
	}
	if u.Partial && !a.repeats(r, u.Where) {
		return nil
	}
	return l
}

// valuesIn gives the values of a column in an arm of an OR, or else those to which it is limited anyway.
func valuesIn(arm map[*node]keySet, column *node) keySet {
	if set := arm[column]; set != nil {
		return set
	}
	return constantsOf(reached(column))
}

// constantsOf gives the smallest set of values to which one of some nodes is limited, nil if there is none. The values that a lookup finds, or
// by which others are co-located with a row, are not known here: only the shards are.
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
		a.Entries.Unclear = a.Entries.Unclear || len(a.Entries.Unhashed) == 0
		return dst, LookUp
	}
	a.Entries.loose = a.Entries.loose || l.late
	if a.Entries.Trail != nil {
		a.Entries.Trail.counts = l.counts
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
	a.Entries.read, a.Entries.from = true, snap.Owner(topology.HashInt(place))
	a.Entries.loose = a.Entries.loose || len(keys) == 0 || f.Entries.RepeatsEntries()
	for _, key := range keys {
		if snap.Held(key) && !a.IgnoresHold {
			return dst, Held
		}
		a.Keys.Note(key)
		if a.Entries.Trail != nil && !a.Entries.Everywhere {
			a.Entries.Trail.add(f.Of, snap.Owner(key))
		}
		dst = addShard(dst, from, snap.Owner(key))
	}
	return dst, nil
}

// widen adds to dst[from:], to which entries have led, the shards that a statement needs beside those. The error is LookUp if its plan is not for several.
func (t *Template) widen(snap *topology.Snapshot, e *Entries, dst []topology.ShardID, from int) ([]topology.ShardID, *Error) {
	for _, shard := range e.Joined {
		dst = addShard(dst, from, shard)
	}
	widened := e.Widened && len(t.Routing.meetings) == 0 // a new row that misses its conflict finds the entry taken
	for id := 0; widened && id < len(snap.Shards); id++ {
		if snap.Shards[id].State != topology.ShardJoining {
			dst = addShard(dst, from, topology.ShardID(id))
		}
	}
	meets, old := len(t.Routing.meetings) > 0, len(e.Joined) > 0 || widened
	switch {
	case meets:
	case (e.loose || old) && len(snap.Moving()) > 0:
		dst = avoidCopies(snap, dst, from)
	case len(dst) == from: // any shard knows the answer, and this one has just been asked
		dst = append(dst, e.from)
	}
	if old && (meets || len(dst) > from+1 && !t.Routing.Combine) {
		e.Finds, e.Unclear = true, true
		return dst, LookUp
	}
	return dst, nil
}

// avoidCopies is for a statement that entries have led to one shard or none, in dst[from:]. Its text has no condition on the shard key.
// So while key ranges move, it may find an outdated copy of a row there. A statement for several shards leaves copies out (Template.Owned),
// so it gets a second shard.
func avoidCopies(snap *topology.Snapshot, dst []topology.ShardID, from int) []topology.ShardID {
	if len(dst) == from {
		for id := range topology.ShardID(len(snap.Shards)) {
			if len(snap.Foreign(id)) == 0 && snap.Shards[id].State != topology.ShardJoining {
				return append(dst, id)
			}
		}
		dst = append(dst, 0)
	}
	for id := topology.ShardID(0); len(dst) == from+1 && len(snap.Foreign(dst[from])) > 0; id++ { // a move has two shards, so there is another one
		if snap.Shards[id].State != topology.ShardJoining {
			dst = addShard(dst, from, id)
		}
	}
	return dst
}

// places gives the hashes of the values, as globalindex makes them by hash_record_extended. It returns false if a value is not known.
func (l *lookup) places(a *Args) (places []int64, ok bool) {
	places = []int64{0}
	for k, set := range l.values {
		var hashes []topology.KeyHash
		if set == nil {
			hashes, ok = l.hashed[k].hashes(a)
		} else {
			ok = set.hashes(a, func(h topology.KeyHash) { hashes = append(hashes, h) })
		}
		if !ok || len(places)*len(hashes) > placesMax {
			return nil, false
		}
		longer := make([]int64, 0, len(places)*len(hashes))
		for _, place := range places {
			for _, h := range hashes {
				longer = append(longer, 31*place+h.Signed())
			}
		}
		places = longer
	}
	return places, true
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
