package topology

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
)

// Drawn is a unique index without the shard key that needs no entries, because the default of its column never makes a value twice: it is a number of one
// sequence, or a random uuid. Only a value that a statement gives has to be compared with the rows of other shards. A trigger tells such values.
type Drawn struct {
	Table  *Table
	Unique *Unique
	Column string

	Arbiter bool // in a plan: ON CONFLICT looks for a row in the index, but only on the shard of the new row
}

// WatchPrefix begins the name of that trigger.
const WatchPrefix = "shardproxy_given_"

// Watch returns the name of the trigger. It depends on the columns, so a trigger from before a change of these is not used.
func (d Drawn) Watch() string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(d.Column + "\x00" + strings.Join(d.Unique.Columns, "\x00")))
	return fmt.Sprintf("%s%08x", WatchPrefix, h.Sum32())
}

// Drawn returns such indexes of t.
func (t *Table) Drawn() (list []Drawn) {
	for i := range t.Uniques {
		if u := &t.Uniques[i]; t.lacksKey(u) {
			if c := t.drawnColumn(u); c != nil {
				list = append(list, Drawn{Table: t, Unique: u, Column: c.Name})
			}
		}
	}
	return list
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

// drawnColumn returns the column whose default keeps the values of u apart. It returns nil if there is none. A DEFERRABLE constraint has none, because given values
// are compared at once.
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
