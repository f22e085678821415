package topology

import "slices"

// Exclusion is an exclusion constraint, or a key WITHOUT OVERLAPS. Each shard checks only its own rows. That is enough if the constraint compares the shard key
// by "=": rows that exclude each other are then on one shard.
type Exclusion struct {
	Name  string
	OID   uint32   // on the first shard
	Equal []string // the columns that it compares by "="
}

// LooseExclusion returns a constraint of t that would not hold across shards with the placement p, or nil.
func (t *Table) LooseExclusion(p Placement) *Exclusion {
	at := slices.IndexFunc(t.Exclusions, func(e Exclusion) bool { return !slices.Contains(e.Equal, p.Key+p.Parent) })
	if at < 0 || !p.Kind().ByKey() {
		return nil
	}
	return &t.Exclusions[at]
}

// PlacementForExclusions returns a placement with which all exclusion constraints of t hold: by a column that all compare by "=", or else a reference table.
func (t *Table) PlacementForExclusions() Placement {
	for _, column := range fitColumns(t) {
		if p := (Placement{Key: column.Name}); t.LooseExclusion(p) == nil {
			return p
		}
	}
	return Placement{}
}
