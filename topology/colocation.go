package topology

import (
	"slices"
	"strings"
)

// The rows of a table without a shard key may be co-located with those of another table: each row is on the shard of the row that it refers to. An example is
// tracks (project_id … REFERENCES projects ON DELETE CASCADE), where each track is on the shard of its project. So foreign keys and joins between the two
// tables stay on one shard. To find the shard of a project, the proxy looks up the project's entry in a global index.

// Colocation is a column of another table, such as projects.id.
// Each row of the table that has this Colocation is on the shard of the other table's row with the same value.
type Colocation struct {
	Table  TableName
	Column string
}

// ColocationComment is the comment, on a foreign key in the shards, that says that the rows of its table are co-located with those to which they refer.
const ColocationComment = "shardproxy: its rows live with those to which they refer"

// ChildFencePrefix begins the names of the triggers that refuse child rows of an unowned parent row.
const ChildFencePrefix = "shardproxy_guest_"

// DeferrableComment is the comment, on a foreign key that leads to a table of keys, that says that the user has made it DEFERRABLE.
const DeferrableComment = "DEFERRABLE"

// settle places r as a child table if one of its foreign keys has the ColocationComment, and reports whether it did. The parent may be a child table, too.
func (p *placer) settle(r *Relation) bool {
	for i := range r.ForeignKeys {
		f := &r.ForeignKeys[i]
		parent := p.relations[f.Parent]
		if parent == nil || parent == r || !f.Colocation && r.Schema != IndexSchema {
			continue
		}
		p.place(parent)
		if r.Schema == IndexSchema { // the second table of a table of keys: each row is on the shard of the parent's row whose key it has
			r.Colocation = parent.Colocation
			return false
		}
		if !parent.Kind.ByKey() || parent.Problem != "" {
			return false
		}
		r.LiveWith(&parent.Table, f)
		return true
	}
	return false
}

// LiveWith makes t a child table of parent, to which it refers by f.
func (t *Table) LiveWith(parent *Table, f *ForeignKey) {
	t.Kind, t.Key = Sharded, columnIndex(t.Columns, f.Columns[0])
	t.KeyType, t.Settled = KeyTypeOf(t.Columns[t.Key].Type), true
	if t.Colocation = parent.Colocation; f.To[0] != parent.KeyColumn() {
		t.Colocation = &Colocation{parent.TableName, f.To[0]}
	}
}

// CouldLiveWith reports whether t could be a child table of parent by f, a foreign key of this one column, whatever the placement of t is.
func (s *Schema) CouldLiveWith(t *Table, column string, parent *Table, f *ForeignKey) bool {
	reference := *t
	reference.Kind = Reference
	return slices.Equal(f.Columns, []string{column}) && s.couldLive(&reference, parent, f)
}

// host sets Table.ReferredByChildren of the parent tables.
func (p *placer) host(tables map[TableName]*Table) {
	for _, r := range p.relations {
		if r.Colocation == nil {
			continue
		}
		if t := tables[r.Colocation.Table]; !slices.Contains(t.ReferredByChildren, r.Colocation.Column) {
			t.ReferredByChildren = append(t.ReferredByChildren, r.Colocation.Column)
		}
	}
}

// MayColocate reports whether the rows of t, a reference table, could be co-located with the rows of parent to which they refer by f.
// For that, each row of t must refer to a row of parent and be deleted with it, and PostgreSQL must check that at once.
// No rule or placement comment may say that t is a reference table.
func (s *Schema) MayColocate(t, parent *Table, f *ForeignKey) bool {
	return f.Cascades && s.couldLive(t, parent, f) && s.Undecided(t)
}

// Undecided reports whether t is a reference table only for lack of a shard key: nobody has asked for that.
func (s *Schema) Undecided(t *Table) bool {
	return t.Kind.Replicated() && (t.PlacementComment == "" || s.lacksKey(t)) && !s.Rules.Unhold(t.TableName).Reference
}

// Children returns the tables whose rows are co-located with those of t, also by way of others. Each comes after the table with which it is co-located.
func (s *Schema) Children(t *Table) []*Table {
	list := []*Table{t}
	for i := 0; i < len(list); i++ {
		from := len(list)
		for _, other := range s.Tables {
			leads := func(f ForeignKey) bool { return f.Colocation && s.ParentOf(&f) == list[i] }
			if other.Settled && slices.ContainsFunc(other.ForeignKeys, leads) && !slices.Contains(list, other) {
				list = append(list, other)
			}
		}
		slices.SortFunc(list[from:], func(a, b *Table) int { return a.TableName.Compare(b.TableName) })
	}
	return list[1:]
}

// ColocationColumn returns the column of the first foreign key with ON DELETE CASCADE by which the rows of t can be co-located with others, or "".
func (s *Schema) ColocationColumn(t *Table) string {
	for _, f := range t.ForeignKeys {
		if key := s.ColocationKey(t, f.Columns[0]); key != nil && key.Cascades {
			return f.Columns[0]
		}
	}
	return ""
}

// couldLive is MayColocate without regard to the rules and the placement comment of t. It also accepts a foreign key without an action, if that is a part
// of the primary key: such a row has no identity without its parent.
func (s *Schema) couldLive(t, parent *Table, f *ForeignKey) bool {
	if !t.Kind.Replicated() || t.Schema == IndexSchema || t.InParts() || parent == nil || parent.InParts() ||
		!parent.Kind.ByKey() || parent.Problem != "" || parent.Schema == IndexSchema || f.Deferrable || len(f.Columns) != 1 ||
		!f.Cascades && (f.Resets || !slices.Contains(t.Primary, f.Columns[0])) {
		return false
	}
	from, to := columnIndex(t.Columns, f.Columns[0]), columnIndex(parent.Columns, f.To[0])
	if from < 0 || to < 0 || !t.Columns[from].NotNull {
		return false
	}
	a, errA := t.Columns[from].keyType()
	b, errB := parent.Columns[to].keyType()
	return errA == nil && errB == nil && a == b
}

// ColocationKey returns the foreign key of this one column, if the rows of t can be co-located with others by it, else nil.
func (s *Schema) ColocationKey(t *Table, column string) *ForeignKey {
	for i := range t.ForeignKeys {
		f := &t.ForeignKeys[i]
		if !slices.Equal(f.Columns, []string{column}) {
			continue
		}
		asked := *f
		if parent := s.ParentOf(f); parent != nil && parent.HoldsKeys() { // a foreign key to a table of keys is always DEFERRABLE
			asked.Deferrable = f.Late || f.UserDeferrable
		}
		if parent := s.KeyParent(f); parent != t && s.CouldLiveWith(t, column, parent, &asked) {
			return f
		}
	}
	return nil
}

// KeyParent is ParentOf, but where f leads to a table of keys, it returns the application's table to which the keys belong.
func (s *Schema) KeyParent(f *ForeignKey) *Table {
	parent := s.ParentOf(f)
	if parent != nil && parent.HoldsKeys() {
		return s.KeyParents()[parent.Name]
	}
	return parent
}

// Unsettled returns the tables that were child tables in the schema before, and have lost the foreign key to their parent in s.
func (s *Schema) Unsettled(before *Schema) (list []*Table) {
	for name, was := range before.Tables {
		if t := s.Tables[name]; was.Settled && t != nil && !t.Settled {
			list = append(list, t)
		}
	}
	return s.ParentsFirst(list)
}

// ParentsFirst sorts tables so that each one comes after the tables to which its foreign keys lead. Otherwise the order is that of their names.
// Where foreign keys form a circle, the first table by name comes first.
func (s *Schema) ParentsFirst(list []*Table) []*Table {
	slices.SortFunc(list, func(a, b *Table) int { return strings.Compare(a.String(), b.String()) })
	ordered := make([]*Table, 0, len(list))
	for len(list) > 0 {
		next := slices.IndexFunc(list, func(t *Table) bool {
			return !slices.ContainsFunc(t.ForeignKeys, func(f ForeignKey) bool {
				parent := s.ParentOf(&f)
				return parent != t && slices.Contains(list, parent)
			})
		})
		next = max(next, 0)
		ordered, list = append(ordered, list[next]), slices.Delete(list, next, next+1)
	}
	return ordered
}

// Resettled is for a table of Unsettled. The foreign key to its parent may only have been made anew, or have lost its comment (ColocationComment).
// Then Resettled returns the foreign key that has taken its place, and the rows can stay where they are. Otherwise it returns nil.
func (s *Schema) Resettled(t, before *Table) *ForeignKey {
	toParent := func(f ForeignKey) bool { return f.Colocation }
	was := &before.ForeignKeys[slices.IndexFunc(before.ForeignKeys, toParent)]
	for i := range t.ForeignKeys {
		f := &t.ForeignKeys[i]
		if f.Parent == was.Parent && slices.Equal(f.Columns, was.Columns) && slices.Equal(f.To, was.To) &&
			!f.Deferrable && !f.Resets && s.ParentOf(f).Kind.ByKey() {
			return f
		}
	}
	return nil
}

// InParts reports whether t has partitions, or is a partition or child of another table.
func (t *Table) InParts() bool { return t.Partitioned || t.Parent != (TableName{}) }

// InFamily reports whether t has partitions or inheritance children, or is one. Then statements on other tables may change rows of t, or statements on t may
// change rows of other tables.
func (t *Table) InFamily() bool { return len(t.Parts) > 0 || t.Parent != (TableName{}) }

// Finder returns the table of entries by which the proxy finds the shard of a row of the child table t.
// It is nil if t has a shard key of its own, or if there are no such entries.
func (s *Schema) Finder(t *Table) *Table {
	if t.Colocation == nil {
		return nil
	}
	host := s.Tables[t.Colocation.Table]
	for i := range host.Uniques {
		if u := &host.Uniques[i]; u.IsOn([]string{t.Colocation.Column}) && !u.Partial && !u.Late {
			if e := s.Entries(host, u); e != nil {
				return e
			}
		}
	}
	return nil
}
