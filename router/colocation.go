package router

import (
	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// The rows of some tables are co-located with those of another one (topology.Colocation): a track is where its project is.
// So a condition on tracks.project_id leads to one shard, by the global index of projects.id.
// And where the two are joined by these columns, the rows that belong together are on one shard.

// settle finds out with which rows of the statement those of such tables live, and which constants tell where they are.
func (a *placer) settle() {
	for _, r := range a.sharded {
		if r.home = nil; r.table.Colocation != nil {
			r.home = &node{relation: r}
		}
	}
	for _, r := range a.sharded {
		if r.home == nil {
			continue
		}
		near := reached(r.key())
		if set := constantsOf(near); set != nil && !a.env.Asks && a.finder(r.table) != nil {
			r.home.among = append(r.home.among, a.viaParent(r.table, set))
		}
		for _, o := range a.sharded {
			switch {
			case o.table.TableName == r.table.Colocation.Table && len(o.table.Parts) == 0: // rows of child tables are elsewhere
				at := o.columns[o.table.ColumnIndex(r.table.Colocation.Column)].node
				if near[at] {
					r.home.follows = append(r.home.follows, o.place())
				}
				if at != nil && reached(at)[r.key()] {
					o.place().follows = append(o.place().follows, r.home)
				}
			case o != r && o.home != nil && *o.table.Colocation == *r.table.Colocation && near[o.key()]:
				r.home.follows = append(r.home.follows, o.home)
			}
		}
	}
}

// viaParent gives the values of a table's shard key with what finds the rows with which the table is co-located. For other tables it changes nothing.
func (a *reader) viaParent(table *topology.Table, set keySet) keySet {
	if table.Colocation == nil {
		return set
	}
	home := a.neededFinder(table)
	found := make(keySet, len(set))
	for i := range set {
		found[i] = set[i]
		found[i].home = home
	}
	return found
}

// neededFinder is finder for new rows, which need it.
func (a *reader) neededFinder(table *topology.Table) *Finder {
	home := a.finder(table)
	if home == nil {
		a.refuse(&Error{
			Code:    "55000",
			Message: "the rows of " + quoteName(table.Colocation.Table.Name) + " with which those of " + quoteName(table.Name) + " live cannot be found",
			Hint:    "Run: shardctl unique build",
		})
	}
	return home
}

// finder gives what finds the rows with which those of a table are co-located, nil if there is no such index.
func (a *catalog) finder(table *topology.Table) *Finder {
	f, known := a.finders[table]
	if known {
		return f
	}
	if entries := a.schema.Finder(table); entries != nil {
		f = &Finder{entries, a.schema.Tables[table.Colocation.Table]}
	}
	if a.finders == nil {
		a.finders = make(map[*topology.Table]*Finder)
	}
	a.finders[table] = f
	return f
}

// Owner returns the shard of a parent row, given the hash of the value by which its children refer to it. Any shard can report a missing parent.
func (f *Finder) Owner(snap *topology.Snapshot, a *Args, key topology.KeyHash) (topology.ShardID, *Error) {
	if key == topology.NullKey {
		return snap.Owner(key), nil
	}
	a.Entries.Needed = true
	found, err := f.owners(snap, a, key.Signed(), nil, 0)
	if err != nil || len(found) == 0 {
		return 0, err
	}
	return found[0], nil
}

// routeByParent adds the shard of a parent row to dst[from:], given the hash of the value by which its children refer to it. If there is no such row, it
// adds none: then there are none that refer to it, and any shard refuses new ones.
//
// An INSERT takes the shard from the LookUpCache. If that is outdated, a foreign key refuses the new row, as the other one is not there. That proves nothing
// while the shard has copies of rows, or while keys are held: a shard without the triggers of globalindex.FenceChildren would take the new row after the mover
// has read its last changes.
func (t *Template) routeByParent(
	snap *topology.Snapshot, a *Args, s *keySource, hash topology.KeyHash, dst []topology.ShardID, from int,
) ([]topology.ShardID, *Error) {
	if t.Kind == Insert && a.LookUpCache != nil && a.Entries.Met == nil && !snap.AnyHeld() && !t.mayReadParent() {
		if key, ok := a.LookUpCache.Find(Entry{*s.home, hash.Signed()}); ok && len(snap.Foreign(snap.Owner(key))) == 0 {
			a.Keys.Note(key)
			return addShard(dst, from, snap.Owner(key)), nil
		}
	}
	if a.Entries != nil {
		a.Entries.Needed = a.Entries.Needed || t.Kind == Insert
	}
	if t.Kind != Insert && s.null == shardkey.NullEqualsNone && a.Entries != nil && a.Entries.Met == nil {
		return s.home.owners(snap, a, hash.Signed(), dst, from) // a condition needs the shards of all parents with this hash
	}
	before := len(dst)
	found, err := s.home.owners(snap, a, hash.Signed(), dst, before)
	if err != nil || len(found) == before {
		return dst, err
	}
	shard := found[before]
	if a.Entries.Met != nil {
		shard, err = a.Entries.met(t, snap, a, hash, shard)
	}
	return addShard(dst, from, shard), err
}

// mayReadParent reports whether an INSERT may read the parents of its new rows.
// On a wrong shard it could then fail before a foreign key does, or leave out a row.
func (t *Template) mayReadParent() bool {
	sharded := 0
	for _, table := range t.Tables {
		if table.Kind.ByKey() {
			sharded++
		}
		if sharded > 1 || table.Triggers || table.Policies || len(table.Checks) > 0 {
			return true
		}
	}
	return false
}
