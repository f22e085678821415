package router

import (
	"slices"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// Try lets one shard run a statement whose rows are probably all there, before the statement's plan asks further shards. The shard checks that assumption in
// the statement's own snapshot. Where the assumption fails, the statement gives no row and changes none: that is a miss, and the plan runs.
//
// A row that is found by a unique value proves that no other shard has such a row. That does not hold for a shard with copies of moving rows, so the
// caller must not try there.
type Try struct {
	// Direct says that unique values of one table are all that has to be found. The statement's plan then needs no more than a look-up.
	Direct bool
	// Single says that they are those of one row. So after a miss the shard has no row that matters.
	Single bool
	// Children says that the shard knows by its counterparts that no other has rows. Its snapshot may lack those that the transaction has seen elsewhere.
	Children bool
	// Unconfirmed says that an answer without rows is a miss, unless the shard has sent the notice CodeHolds. Otherwise only CodeFails makes a miss.
	Unconfirmed bool

	Found   *Odds // on the shard of a key, or of an entry
	Guessed *Odds // on the shard that the transaction has used

	keys   []keySet // shard keys, which must all belong to the shard
	values []keySet // the constants that the condition looks for
	finder *lookup  // without keys: leads to the shard; nil if no global index does
	text   *tryText // nil: the statement runs as it is written, as each of its rows is the proof
}

// SQLSTATEs of the notices by which a shard tells whether the assumption of a Try holds. The function shardproxy_index.assume sends them.
const (
	CodeHolds = "SPT01"
	CodeFails = "SPT00"
)

// Try returns how one shard may run the statement first, nil if none may.
func (t *Template) Try() *Try { return t.across.try }

// Lead says what leads to the shard of a Try.
type Lead uint8

const (
	NoTry     Lead = iota // these values are not for one shard
	NoLead                // nothing is known of the row's shard
	ByKey                 // a shard key
	ByHistory             // the LookUpCache
)

// Shard returns the shard to try, as far as it is known without a look-up.
func (t *Template) Shard(snap *topology.Snapshot, a *Args, cache *LookUpCache) (topology.ShardID, Lead) {
	try := t.across.try
	if a.Foreign && try.text != nil && try.text.wide {
		return 0, NoTry
	}
	var shards []topology.ShardID
	note := func(key topology.KeyHash) {
		a.Keys.Note(key)
		shards = addShard(shards, 0, snap.Owner(key))
	}
	for _, set := range try.values { // a value that the proxy cannot hash may be compared in another way than the unique index does
		if !set.hashes(a, func(topology.KeyHash) {}) {
			return 0, NoTry
		}
	}
	for _, set := range try.keys {
		if !set.exact(a, note) {
			return 0, NoTry
		}
	}
	lead := ByKey
	if len(try.keys) == 0 {
		lead = ByHistory
		for _, e := range try.entries(a) {
			if key, ok := cache.Find(e); ok {
				note(key)
			}
		}
	}
	switch {
	case len(shards) == 1:
		return shards[0], lead
	case len(try.keys)+len(shards) == 0:
		return 0, NoLead
	}
	return 0, NoTry
}

// exact is hashes for keys of which there must be some, and of which none may be NULL.
func (s keySet) exact(a *Args, each func(topology.KeyHash)) bool {
	if !s.many() {
		hash, state := s[0].hash1(a)
		if state == shardkey.OK {
			each(hash)
		}
		return state == shardkey.OK
	}
	return !slices.ContainsFunc(s, func(k keySource) bool { return k.null == shardkey.NullPlaced }) && s.hashes(a, each)
}

// entries returns the entries that lead to the shard.
func (t *Try) entries(a *Args) (list []Entry) {
	if t.finder != nil {
		places, _ := t.finder.places(a)
		for _, place := range places {
			list = append(list, Entry{t.finder.Finder, place})
		}
	}
	return list
}

// Row returns the entry of the one row that a hit has found. ok is false if the try is not for such a row.
func (t *Try) Row(a *Args) (e Entry, ok bool) {
	if list := t.entries(a); t.Single && len(list) == 1 {
		return list[0], true
	}
	return e, false
}

// LooksUp reports whether a look-up should lead to a try. It does where the plan would do more than that look-up. planAsks says that the plan has old
// snapshots to ask (Entries.Joined), or must ask whether the row has left.
func (t *Try) LooksUp(a *Args, planAsks bool) bool {
	values := len(t.entries(a))
	return values > 1 || values == 1 && (!t.Direct || planAsks)
}

// Owners returns the shards to which the first value leads: rows that a client asks for together are usually together.
// The error is LookUp until its entry is known.
func (t *Try) Owners(snap *topology.Snapshot, a *Args) ([]topology.ShardID, *Error) {
	shards, err := t.finder.owners(snap, a, t.entries(a)[0].Place, nil, 0)
	a.Entries.Finds = err == LookUp
	return shards, err
}

// Likely reports whether one value leads to the shard, so that the statement usually needs no other shard for its rows.
func (t *Try) Likely() bool {
	return t != nil && !t.Children && (len(t.keys) == 1 && !t.keys[0].many() || t.finder != nil && !t.finder.many())
}

// Explain returns the lines of EXPLAIN (SHARDPROXY) for the text whose literals these are.
func (t *Try) Explain(sql string, literals []Literal) []string {
	line := "First: the shard of the transaction alone, if it has the rows"
	switch {
	case len(t.keys) > 0:
		line = "First: the shard of its key alone, if it has the rows"
	case t.finder != nil && t.Direct:
		line = "First: the shard where the rows were seen last, or that of the transaction"
	case t.finder != nil:
		line = "First: one shard alone, " + FoundBy([]string{t.finder.Entries.Name}) + ", if it has the rows"
	}
	if t.text == nil {
		return []string{line}
	}
	return []string{line, "Condition: " + string(t.text.condition.append(nil, sql, literals))}
}
