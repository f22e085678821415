package topology

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
)

// A table of keys is Local: it has only the keys to which rows of its own shard refer. Its second table has the counterparts, beside each
// parent. They say where the children of that parent are.
//
//	shard of user 1                                        shard of user 2
//	posts (7) ◄── "posts/here" (7, tag, hash of user 2)    likes (2, 7) ──► shardproxy_index.posts (7)
//
// A trigger of the child adds both rows if the parent is on its shard. Else it reports the key, and the proxy adds them.
// A counterpart stays until its parent is deleted. It has a hash and no shard, so it stays right when key ranges move.

// The comments that say in which state these tables are.
const (
	LocalKeysComment    = "the keys to which rows of this shard refer"
	CounterpartsComment = "counterparts"
)

// ReferrerPrefix begins the name of the trigger that adds or reports the keys of a child's rows, and of its function.
const ReferrerPrefix = "!shardproxy_refer_"

// Tag says which foreign key a counterpart is for. The foreign key gets a new one when the hashes of its rows change their meaning. The children of a
// counterpart whose tag is not known, such as 0, may be on any shard.
type Tag int32

// Referrer is a foreign key that leads to a table of keys with counterparts.
type Referrer struct {
	Table   *Table
	Key     *ForeignKey
	Keys    string // name of the table of keys
	Tag     Tag    // 0 if it has no trigger that fits
	Trigger string // name of that trigger; "" if there is none
}

// HasCounterparts reports whether t is the second table of a table of keys, and can have several counterparts for a parent.
func (t *Table) HasCounterparts() bool {
	return t.Schema == IndexSchema && strings.TrimPrefix(t.Entries, EntriesFilling) == CounterpartsComment
}

// KeyTables returns a table of keys and its second table. Either is nil if the schema lacks it.
func (s *Schema) KeyTables(keys string) (table, here *Table) {
	return s.Tables[TableName{IndexSchema, keys}], s.Tables[TableName{IndexSchema, keys + HereSuffix}]
}

// ReferrerOf returns f, a foreign key of t, as a Referrer. ok is false if it is none.
func (s *Schema) ReferrerOf(t *Table, f *ForeignKey) (r Referrer, ok bool) {
	if !s.LeadsToKeys(f) {
		return r, false
	}
	r = Referrer{Table: t, Key: f, Keys: s.ParentOf(f).Name}
	if _, here := s.KeyTables(r.Keys); here == nil || !here.HasCounterparts() {
		return r, false
	}
	signature := r.signature()
	for _, name := range f.Triggers {
		if parts := strings.Split(strings.TrimPrefix(name, ReferrerPrefix), "_"); len(parts) == 3 && parts[1] == signature {
			tag, _ := strconv.ParseInt(parts[0], 10, 32) // NewTrigger has written it
			r.Tag, r.Trigger = Tag(tag), name
		}
	}
	return r, true
}

// signature returns a hash of all that the function of the trigger depends on.
func (r *Referrer) signature() string {
	h := fnv.New32a()
	_, _ = fmt.Fprintf(h, "%q %q %q %d %d %t", r.Keys, r.Key.Columns, r.Table.KeyColumn(), r.Table.Kind, r.Table.KeyType, r.Table.Colocation != nil)
	return fmt.Sprintf("%08x", h.Sum32())
}

// NewTrigger returns r with a trigger that is still to be made. random keeps the names of all triggers apart.
func (r Referrer) NewTrigger(tag Tag, random uint32) Referrer {
	r.Tag, r.Trigger = tag, fmt.Sprintf("%s%d_%s_%08x", ReferrerPrefix, tag, r.signature(), random)
	return r
}

// Referrers returns the foreign keys that lead to a table of keys with counterparts, or for "" to any such table.
func (s *Schema) Referrers(keys string) (list []Referrer) {
	for _, t := range s.Tables {
		for i := range t.ForeignKeys {
			if parent := s.ParentOf(&t.ForeignKeys[i]); parent != nil && (keys == "" || parent.Name == keys) {
				if r, ok := s.ReferrerOf(t, &t.ForeignKeys[i]); ok {
					list = append(list, r)
				}
			}
		}
	}
	slices.SortFunc(list, func(a, b Referrer) int {
		return cmp.Or(a.Table.Compare(b.Table.TableName), strings.Compare(a.Key.Name, b.Key.Name))
	})
	return list
}

// Counted is Referrers if each row that refers to one of these keys has a counterpart, and else nil.
func (s *Schema) Counted(keys string) []Referrer {
	if _, here := s.KeyTables(keys); here == nil || here.Entries != CounterpartsComment {
		return nil
	}
	list := s.Referrers(keys)
	if slices.ContainsFunc(list, func(r Referrer) bool { return r.Tag == 0 }) {
		return nil
	}
	return list
}

// FindsChildren returns the table of counterparts by which the rows of t can be found from the hash of the one column of f, nil if there is none.
func (s *Schema) FindsChildren(t *Table, f *ForeignKey) *Table {
	r, ok := s.ReferrerOf(t, f)
	if !ok || len(f.Columns) != 1 || f.Unchecked || !t.Hashed() || len(t.Parts) > 0 && !t.Partitioned || s.Counted(r.Keys) == nil {
		return nil
	}
	keys, here := s.KeyTables(r.Keys)
	from, errFrom := t.Columns[t.ColumnIndex(f.Columns[0])].keyType()
	to, errTo := keys.Columns[0].keyType()
	if errFrom != nil || errTo != nil || from != to || to == KeyChar || to == KeyNumeric || s.ParentLocator(r.Keys) == nil {
		return nil
	}
	return here
}

// ChildrenHereSQL returns the condition that this shard has the parents with some keys, and all rows of child that refer to them by f. keys is the SQL of an
// array. The result is "" if a shard cannot tell.
func (s *Schema) ChildrenHereSQL(child *Table, f *ForeignKey, keys string) string {
	here := s.FindsChildren(child, f)
	if here == nil || f.Late || f.UserDeferrable || child.Colocation != nil {
		return ""
	}
	r, _ := s.ReferrerOf(child, f)
	tags := []string{fmt.Sprint(r.Tag)}
	for _, other := range s.Counted(r.Keys) {
		if other.Tag != r.Tag {
			tags = append(tags, fmt.Sprint(other.Tag))
		}
	}
	keyType, _ := here.Columns[0].keyType() // FindsChildren has checked it
	keys = "(" + keys + ")::" + keyType.Type() + "[]"
	if keyType == KeyText {
		keys += ` COLLATE pg_catalog."default"`
	}
	return fmt.Sprintf("%s(%s, '{%s}'::pg_catalog.int4[])", here.SQL(), keys, strings.Join(tags, ","))
}

// Locator says how the shard of a parent follows from its key in a table of keys.
type Locator struct {
	Columns []int     // the columns of the key that are hashed, in this order
	Types   []KeyType // of each of them
	// Entries are the global indexes in which to look the hash up, and Of their tables. Without any, the hash is the parent's key hash.
	Entries, Of []*Table
}

// ParentLocator returns the Locator for a table of keys, nil if all shards have to be asked.
func (s *Schema) ParentLocator(keys string) *Locator {
	_, here := s.KeyTables(keys)
	if here == nil || len(here.ForeignKeys) == 0 {
		return nil
	}
	f := &here.ForeignKeys[0] // its columns are in the order of the table of keys
	parent, l := s.ParentOf(f), new(Locator)
	by := []string{parent.KeyColumn()}
	switch {
	case !parent.Hashed():
		return nil
	case !slices.Contains(f.To, by[0]):
		if by = l.findEntries(s, parent, f.To); by == nil {
			return nil
		}
	case parent.Colocation != nil:
		if l.Entries, l.Of = []*Table{s.Finder(parent)}, []*Table{s.Tables[parent.Colocation.Table]}; l.Entries[0] == nil {
			return nil
		}
	}
	for _, name := range by {
		c := &parent.Columns[parent.ColumnIndex(name)]
		if KeyTypeOf(c.Type) == KeyNone || c.Fuzzy {
			return nil
		}
		l.Columns, l.Types = append(l.Columns, slices.Index(f.To, name)), append(l.Types, KeyTypeOf(c.Type))
	}
	return l
}

// findEntries adds the global index of some columns, or those of all partitions. It returns the columns in the order of the index, nil if entries are missing.
func (l *Locator) findEntries(s *Schema, parent *Table, columns []string) []string {
	for i := range parent.Uniques {
		u := &parent.Uniques[i]
		if u.Partial || u.Late || u.Repeats() || !slices.Equal(slices.Sorted(slices.Values(u.Columns)), slices.Sorted(slices.Values(columns))) {
			continue
		}
		indexes := []PartIndex{{parent, u}}
		if parent.Partitioned {
			indexes = s.PartIndexes(parent, u)
		}
		for _, x := range indexes {
			l.Entries, l.Of = append(l.Entries, s.Entries(x.Table, x.Unique)), append(l.Of, x.Table)
		}
		if len(l.Entries) == 0 || slices.Contains(l.Entries, nil) {
			return nil
		}
		return u.Columns
	}
	return nil
}
