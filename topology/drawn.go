package topology

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
)

// Drawn is a unique index without the shard key that can do without entries, because the default of its column never makes a value twice: it is a number of
// one sequence, or a random uuid. It has none in a table that SparesIDEntries. While it lacks entries, each value that a statement gives
// is compared with the rows of all other shards. A trigger reports such values.
type Drawn struct {
	Table  *Table
	Unique *Unique
	Column string

	Arbiter bool // in a plan: ON CONFLICT looks for a row in the index, but only on the shard of the new row
}

// WatchPrefix begins the name of the trigger that reports the given values of a Drawn index.
const WatchPrefix = "shardproxy_given_"

// Watch returns the name of the trigger. It depends on the columns, so a trigger from before a change of these is not used.
func (d Drawn) Watch() string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(d.Column + "\x00" + strings.Join(d.Unique.Columns, "\x00")))
	return fmt.Sprintf("%s%08x", WatchPrefix, h.Sum32())
}

// HasEntriesIn reports whether a table of IndexSchema is the one for the entries of d.
func (d Drawn) HasEntriesIn(name string) bool {
	return EntriesName(d.Table.Schema, d.Unique.Name).Name == name
}

// Drawn returns the Drawn indexes of t.
func (t *Table) Drawn() (list []Drawn) {
	for i := range t.Uniques {
		if d, ok := t.DrawnBy(&t.Uniques[i]); ok {
			list = append(list, d)
		}
	}
	return list
}

// DrawnBy returns u, an index of t, as a Drawn. ok is false if it is none.
func (t *Table) DrawnBy(u *Unique) (d Drawn, ok bool) {
	if c := t.drawnColumn(u); c != nil && t.lacksKey(u) {
		return Drawn{Table: t, Unique: u, Column: c.Name}, true
	}
	return Drawn{}, false
}

// Draws reports whether a column is that of a Drawn index of t or of one of its parts.
func (s *Schema) Draws(t *Table, column string) bool {
	return slices.ContainsFunc(s.WithParts(t), func(part *Table) bool {
		return slices.ContainsFunc(part.Drawn(), func(d Drawn) bool { return d.Column == column })
	})
}

// Compared returns the indexes of t and its parts in which a value that a statement gives to a column has to be compared with the rows of other shards.
func (s *Schema) Compared(t *Table, column string) (list []Drawn) {
	for _, part := range s.WithParts(t) {
		if len(part.Watches) == 0 {
			continue
		}
		for _, d := range part.Drawn() {
			if d.Column == column && slices.Contains(part.Watches, d.Watch()) && s.Entries(part, d.Unique) == nil {
				list = append(list, d)
			}
		}
	}
	return list
}

// drawnColumn returns the column whose default makes the values of u unique. It returns nil if there is none.
// A DEFERRABLE constraint has none, because given values are compared at once.
func (t *Table) drawnColumn(u *Unique) *Column {
	rest := slices.DeleteFunc(slices.Clone(u.Columns), t.dividedBy) // a unique index always has the columns of the partition key
	if len(rest) == 0 {
		rest = u.Columns
	}
	if u.Partial || u.Late || u.Repeats() || len(rest) != 1 || slices.Contains(t.ReferredByChildren, rest[0]) {
		return nil
	}
	refers := func(f ForeignKey) bool { return slices.Contains(f.Columns, rest[0]) }
	var drawn *Column
	for whole := t; whole != nil; whole = whole.Whole { // only the partitioned table may say that the column is an identity column, and has its foreign keys
		at := columnIndex(whole.Columns, rest[0])
		if at < 0 {
			return nil
		}
		c := &whole.Columns[at]
		if c.Cycles || c.Type == oidUUID && slices.ContainsFunc(whole.ForeignKeys, refers) {
			return nil
		}
		if c.Random || c.Sequence && c.Computes == "" {
			drawn = c
		}
	}
	return drawn
}
