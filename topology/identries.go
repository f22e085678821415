package topology

import (
	"regexp"
	"slices"
	"strings"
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

var (
	endsTransaction = regexp.MustCompile(`(?is)^CREATE OR REPLACE PROCEDURE .*\b(commit|rollback)\b`)
	addsOrRemoves   = regexp.MustCompile(`(?i)\b(?:insert\s+into|delete\s+from|merge\s+into|truncate(?:\s+table)?)\s+(?:only\s+)?(?:(?:"[^"]+"|[\pL\d_]+)\.)?(?:"([^"]+)"|([\pL\d_]+))`)
)

// writtenByCommitters returns the names of the tables whose rows a procedure that commits seems to add or remove.
func writtenByCommitters(functions map[string]Function) map[string]bool {
	names := make(map[string]bool)
	for _, f := range functions {
		for _, r := range f.Routines {
			if !endsTransaction.MatchString(r.Definition) {
				continue
			}
			for _, m := range addsOrRemoves.FindAllStringSubmatch(r.Definition, -1) {
				names[m[1]+strings.ToLower(m[2])] = true
			}
		}
	}
	return names
}

// WrittenBetweenCommits returns the tables with Drawn indexes whose rows a procedure that commits seems to add or remove. It could not write their entries, as
// the proxy takes no part in its transactions. Tables whose entries a foreign key needs are left out.
func (s *Schema) WrittenBetweenCommits() (list []*Table) {
	if len(s.byCommitters) == 0 {
		return nil
	}
	draws := func(t *Table) bool { return len(t.Drawn()) > 0 }
	for name, t := range s.Tables {
		if s.byCommitters[name.Name] && slices.ContainsFunc(s.WithPartitions(t), draws) && !slices.ContainsFunc(s.WithPartitions(t), s.RefersToIDs) {
			list = append(list, t)
		}
	}
	slices.SortFunc(list, func(a, b *Table) int { return a.Compare(b.TableName) })
	return list
}

// SparedForCommits tells a person that t, one of WrittenBetweenCommits, SparesIDEntries from now on.
func (t *Table) SparedForCommits() string {
	return "table \"" + t.Name + "\" has shardproxy.id_entries = off, as a procedure that commits writes it"
}

// LacksIDEntries reports whether u, an index of t, is a Drawn that should have entries and does not have all of them.
func (s *Schema) LacksIDEntries(t *Table, u *Unique) bool {
	return !t.Spans(u) && s.Keeps(t, u) && s.Entries(t, u) == nil
}
