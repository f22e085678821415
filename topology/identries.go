package topology

import (
	"slices"
)

// A table that nobody reads by id can do without the entries of its Drawn indexes. Its new rows then stay on one shard.

// SpareTrigger is the name of a trigger that never fires. It stores ALTER TABLE … SET (shardproxy.id_entries = off).
const SpareTrigger = WatchPrefix + "only"

// SparesIDEntries reports whether t, or the partitioned table above it, has chosen to have no entries for its Drawn indexes.
func (t *Table) SparesIDEntries() bool {
	return slices.Contains(t.Watches, SpareTrigger) || t.Whole != nil && t.Whole.SparesIDEntries()
}

// SpareIDEntries returns the SQL after which t SparesIDEntries.
func (t *Table) SpareIDEntries() string {
	return "CREATE OR REPLACE TRIGGER " + SpareTrigger + " AFTER TRUNCATE ON " + t.SQL() + " WHEN (false) EXECUTE FUNCTION " + IndexSchema + ".given()"
}

// UnspareIDEntries returns the statements that take SpareIDEntries back, for t and its partitions.
func (s *Schema) UnspareIDEntries(t *Table) (list []string) {
	for _, part := range s.WithPartitions(t) {
		if slices.Contains(part.Watches, SpareTrigger) {
			list = append(list, "DROP TRIGGER IF EXISTS "+SpareTrigger+" ON "+part.SQL())
		}
	}
	return list
}

// WithPartitions is WithParts without inheritance children.
func (s *Schema) WithPartitions(t *Table) []*Table {
	if !t.Partitioned {
		return []*Table{t}
	}
	return s.WithParts(t)
}

// RefersToIDs reports whether a foreign key refers to a Drawn index of t, or to a table above it by the same columns.
func (s *Schema) RefersToIDs(t *Table) bool {
	for _, d := range t.Drawn() {
		refers := func(f ForeignKey) bool {
			return slices.Equal(slices.Sorted(slices.Values(f.To)), d.Unique.Targets()) && slices.Contains(s.WithWholes(t), s.ParentOf(&f))
		}
		for _, other := range s.Tables {
			if slices.ContainsFunc(other.ForeignKeys, refers) {
				return true
			}
		}
	}
	return false
}

// LacksIDEntries reports whether u, an index of t, is a Drawn that should have entries and does not have all of them.
func (s *Schema) LacksIDEntries(t *Table, u *Unique) bool {
	return !t.Spans(u) && s.Keeps(t, u) && s.Entries(t, u) == nil
}
