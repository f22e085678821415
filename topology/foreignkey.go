package topology

import (
	"slices"
	"strings"
)

// Each shard checks a foreign key by itself, so the shard must have the rows that its rows refer to. If these may be on other shards, the foreign
// key leads to a table of keys instead. It has the keys of the rows of the parent to which some row refers: see Referrer.
// Until an upgrade from level 1 or below has converted it, it is a reference table. A second, sharded table says which
// of these rows are on this shard. See package globalindex.

// HereSuffix, appended to the name of a table of keys, gives the name of its second table. That table is sharded like the parent, and
// has the counterparts: see Referrer.
const HereSuffix = "/here"

// ChangeSuffix, behind the name of a table of keys, makes the name of the view through which a client's role changes the keys.
const ChangeSuffix = "/change"

// ForeignKey is a foreign key of a table.
type ForeignKey struct {
	Name    string
	Parent  uint32   // OID of the table that it refers to
	Columns []string // of the table itself
	To      []string // the columns of the parent, in the same order
	Numbers []int    // numbers of the columns in To: see Relation.Numbers

	Deferrable     bool
	UserDeferrable bool `json:"Marked"` // the user has declared it DEFERRABLE: it has DeferrableComment
	Late           bool // it is checked at the end of the transaction
	Cascades       bool // ON DELETE CASCADE
	Resets         bool // ON DELETE SET NULL or SET DEFAULT
	Colocation     bool // each row is on the shard of the row that it refers to: see Table.Colocation
	Unchecked      bool // NOT VALID: some rows may have no parent

	Triggers []string // the triggers of its table whose names begin with ReferrerPrefix
}

// ParentOf returns the table that a foreign key refers to, nil if it is not known.
func (s *Schema) ParentOf(f *ForeignKey) *Table {
	if r := s.relations[f.Parent]; r != nil {
		return s.Tables[r.TableName]
	}
	return nil
}

// Strays reports whether, by the foreign key f, a row of t may refer to a row of another shard.
func (s *Schema) Strays(t *Table, f *ForeignKey) bool {
	parent := s.ParentOf(f)
	return parent != nil && t.Schema != IndexSchema && !f.Colocation && Apart(t, parent, f.Columns, f.To)
}

// Apart reports whether a foreign key of t may lead to rows of other shards. from are its columns in t, and to the columns of the parent that they
// refer to. A key type that is not known may be any, and texts have one hash, whatever their type.
func Apart(t, parent *Table, from, to []string) bool {
	if !parent.Kind.ByKey() {
		return false
	}
	isText := func(k KeyType) bool { return k == KeyText || k == KeyChar }
	sameHash := t.Kind.ByKey() &&
		(t.KeyType == parent.KeyType || t.KeyType == KeyNone || parent.KeyType == KeyNone || isText(t.KeyType) && isText(parent.KeyType)) &&
		t.sameParent(parent)
	for i := range min(len(from), len(to)) {
		if sameHash && from[i] == t.KeyColumn() && to[i] == parent.KeyColumn() {
			return false
		}
	}
	return true
}

// HoldsKeys reports whether t is a table of keys.
func (t *Table) HoldsKeys() bool {
	return t.Kind == Local || t.Schema == IndexSchema && t.Kind.Replicated() && !strings.HasSuffix(t.Name, RowsSuffix)
}

// Refers reports whether an INSERT into t, or an UPDATE of these columns, may refer to a row whose key is not in its table of keys yet.
func (s *Schema) Refers(t *Table, event TriggerEvents, columns []string) bool {
	rekeys := slices.Contains(columns, t.KeyColumn()) // the row needs another counterpart
	refers := func(f ForeignKey) bool {
		return s.LeadsToKeys(&f) &&
			(event == OnInsert || rekeys && len(f.Triggers) > 0 || slices.ContainsFunc(f.Columns, func(c string) bool { return slices.Contains(columns, c) }))
	}
	moves := event == OnUpdate && t.Partitioned // a row may get into a partition that has a foreign key of its own
	return event != OnDelete && (slices.ContainsFunc(s.WithWholes(t), func(t *Table) bool { return slices.ContainsFunc(t.ForeignKeys, refers) }) ||
		slices.ContainsFunc(s.WithParts(t)[1:], func(t *Table) bool {
			return slices.ContainsFunc(t.ForeignKeys, func(f ForeignKey) bool { return refers(f) || moves && s.LeadsToKeys(&f) })
		}))
}

// LeadsToKeys reports whether a foreign key leads to a table of keys.
func (s *Schema) LeadsToKeys(f *ForeignKey) bool {
	parent := s.ParentOf(f)
	return parent != nil && parent.HoldsKeys()
}

// WithWholes returns t and the partitioned tables above it, whose foreign keys hold for its rows, too. The topmost one is the last.
func (s *Schema) WithWholes(t *Table) []*Table {
	list := []*Table{t}
	for t = s.Tables[t.Parent]; t != nil && t.Partitioned; t = s.Tables[t.Parent] {
		list = append(list, t)
	}
	return list
}

// KeyParents returns, by the name of each table of keys, the application's table to which the keys belong.
func (s *Schema) KeyParents() map[string]*Table {
	parents := make(map[string]*Table)
	for name, here := range s.Special() {
		keys, ok := strings.CutSuffix(name.Name, HereSuffix)
		if !ok || name.Schema != IndexSchema || len(here.ForeignKeys) == 0 {
			continue
		}
		if parent := s.ParentOf(&here.ForeignKeys[0]); parent != nil {
			parents[keys] = parent
		}
	}
	return parents
}

// KeysAbove is KeysOf for t and the partitioned tables above it.
func (s *Schema) KeysAbove(t *Table) []TableName {
	names := s.KeysOf(t)
	if t.Whole != nil {
		names = append(names, s.KeysAbove(t.Whole)...)
	}
	return names
}

// KeysOf returns the names of the tables that have keys of t's rows: the tables of keys, and the second table of each.
func (s *Schema) KeysOf(t *Table) (names []TableName) {
	for keys, parent := range s.KeyParents() {
		if parent == t {
			names = append(names, TableName{IndexSchema, keys}, TableName{IndexSchema, keys + HereSuffix})
		}
	}
	slices.SortFunc(names, func(a, b TableName) int { return strings.Compare(a.Name, b.Name) })
	return names
}

// Awaited reports whether any foreign key that leads to this table of keys is only checked at the end of the transaction.
func (s *Schema) Awaited(keys string) bool {
	of := s.Tables[TableName{IndexSchema, keys}]
	for _, t := range s.Tables {
		if slices.ContainsFunc(t.ForeignKeys, func(f ForeignKey) bool { return f.Late && s.ParentOf(&f) == of }) {
			return true
		}
	}
	return false
}

// Carried returns a table whose rows get another shard key by ON UPDATE CASCADE if a key changes in a table of keys, nil if there is none.
func (s *Schema) Carried(keys string) *Table {
	of := s.Tables[TableName{IndexSchema, keys}]
	for _, r := range s.relations {
		t := s.Tables[r.TableName]
		if t == nil || !t.Kind.ByKey() {
			continue
		}
		for _, f := range t.ForeignKeys {
			if s.ParentOf(&f) == of && r.updatesKey(t, &f) {
				return t
			}
		}
	}
	return nil
}

// updatesKey reports whether f, a foreign key of r, changes the shard key by ON UPDATE CASCADE. t is the table of r.
func (r *Relation) updatesKey(t *Table, f *ForeignKey) bool {
	cascades := func(a Action) bool { return a.Parent == f.Parent && a.Update == "c" && slices.Equal(a.To, f.Numbers) }
	return slices.Contains(f.Columns, t.KeyColumn()) && slices.ContainsFunc(r.Actions, cascades)
}

// Followers returns t and the tables whose rows get the same new shard key as the row of t to which they refer, by ON UPDATE CASCADE.
// The second tables of their tables of keys are among them.
func (s *Schema) Followers(t *Table) []*Table {
	list := []*Table{t}
	for i := 0; i < len(list); i++ {
		for _, r := range s.relations {
			other := s.Tables[r.TableName]
			follows := func(f ForeignKey) bool {
				return s.ParentOf(&f) == list[i] && (other.Schema == IndexSchema || r.updatesKey(other, &f))
			}
			if other != nil && other.Kind.ByKey() && other.Colocation == nil && slices.ContainsFunc(other.ForeignKeys, follows) &&
				!slices.Contains(list, other) {
				list = append(list, other)
			}
		}
	}
	return list
}

// Referring returns tables and all other tables that refer to them, directly or by way of other tables and tables of keys.
func (s *Schema) Referring(tables []*Table) []*Table {
	reached := make(map[*Table]bool)
	var list []*Table
	add := func(t *Table) {
		if !reached[t] {
			reached[t] = true
			list = append(list, t)
		}
	}
	for _, t := range tables {
		add(t)
	}
	for i := 0; i < len(list); i++ {
		for _, name := range s.KeysAbove(list[i]) {
			add(s.Tables[name])
		}
		for _, t := range s.Tables {
			if slices.ContainsFunc(t.ForeignKeys, func(f ForeignKey) bool { return s.ParentOf(&f) == list[i] }) {
				add(t)
			}
		}
	}
	return list
}

// WithNeighbours returns tables, followed by the application's tables that a foreign key connects with one of them, in either direction.
func (s *Schema) WithNeighbours(tables []*Table) []*Table {
	list, parents := slices.Clone(tables), s.KeyParents()
	for _, t := range s.Tables {
		for i := range t.ForeignKeys {
			parent := s.ParentOf(&t.ForeignKeys[i])
			if parent != nil && parent.HoldsKeys() {
				parent = parents[parent.Name]
			}
			if parent == nil || t.Schema == IndexSchema || t.Schema == PlaceSchema || !slices.Contains(tables, t) && !slices.Contains(tables, parent) {
				continue
			}
			for _, end := range []*Table{t, parent} {
				if !slices.Contains(list, end) {
					list = append(list, end)
				}
			}
		}
	}
	slices.SortFunc(list[len(tables):], func(a, b *Table) int { return a.TableName.Compare(b.TableName) })
	return list
}

// UnusedKeys returns the names of the tables of keys to which no foreign key leads any more, or whose parent was dropped.
func (s *Schema) UnusedKeys() (names []string) {
	parents := s.KeyParents()
	used := make(map[*Table]bool)
	for _, t := range s.Tables {
		for i := range t.ForeignKeys {
			used[s.ParentOf(&t.ForeignKeys[i])] = true
		}
	}
	for _, t := range s.Tables {
		if !t.HoldsKeys() {
			continue
		}
		if !used[t] || parents[t.Name] == nil {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return names
}

// FollowReferenceRows returns the sharded tables whose rows a foreign key changes when rows of a reference table are updated or deleted.
// concerns must hold for the table or for the reference table. A partitioned table is left out, its partitions are not.
func (s *Schema) FollowReferenceRows(concerns func(TableName) bool) (tables []*Table) {
	for _, r := range s.relations {
		acts := func(a Action) bool {
			parent := s.ParentOf(&ForeignKey{Parent: a.Parent})
			return parent != nil && parent.Kind.Replicated() && !parent.HoldsKeys() && (concerns(r.TableName) || concerns(parent.TableName))
		}
		if !slices.ContainsFunc(r.Actions, acts) {
			continue
		}
		if t := s.Tables[r.TableName]; t != nil && t.Kind.ByKey() && !t.Partitioned {
			tables = append(tables, t)
		}
	}
	return tables
}
