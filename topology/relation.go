package topology

import (
	"fmt"
	"iter"
	"maps"
	"slices"
)

// Relation is a table, view or sequence as a database describes it. When it is placed, it becomes a Table of a Schema.
type Relation struct {
	Table                      // Kind is only set if the rules do not decide: for views, sequences and foreign tables
	Parents  []uint32          // OIDs of the tables of which it is a partition or an inheritance child
	Defaults map[string]string // SQL of the defaults of the columns that may be the shard key
	Numbers  []int             // of its Columns; a column keeps its number when it gets another name
	Actions  []Action          // what its foreign keys change in its rows
	Fired    TriggerEvents     // events that fire triggers of users
	Reported TriggerEvents     // events that fire triggers of global indexes
	Revision string            // a hash of its rows in the system catalogs, which a committed change alters
}

// Relation returns the relation with an OID of s.Origin, or nil. The caller must not change it.
func (s *Schema) Relation(oid uint32) *Relation { return s.relations[oid] }

// SharesRelations reports whether s has taken a relation from an earlier schema without reading it again.
func (s *Schema) SharesRelations(earlier *Schema) bool {
	for oid, r := range s.relations {
		if earlier.relations[oid] == r {
			return true
		}
	}
	return false
}

// named returns the names of the columns with these numbers.
func (r *Relation) named(numbers []int) []string {
	names := make([]string, len(numbers))
	for i, n := range numbers {
		names[i] = r.Columns[slices.Index(r.Numbers, n)].Name
	}
	return names
}

// AddPrimary notes the place of a column in r's primary key. It is -1 if the column is not in the key.
func (r *Relation) AddPrimary(at int, column string) {
	if at < 0 {
		return
	}
	for len(r.Primary) <= at {
		r.Primary = append(r.Primary, "")
	}
	r.Primary[at] = column
}

// placer places relations by the rules, or like their parents.
type placer struct {
	rules     KeyRules
	fenced    bool // false for a plain database, where the lack of a fence says nothing about a table
	relations map[uint32]*Relation
}

// place places the relations with these OIDs, and returns them by name. Their parents and children must be among them.
func place(relations map[uint32]*Relation, oids iter.Seq[uint32], rules KeyRules, mode Mode) map[TableName]*Table {
	p := placer{rules: rules, fenced: mode.Has(ModeFences), relations: make(map[uint32]*Relation)}
	for oid := range oids {
		if r := relations[oid]; r != nil {
			c := *r
			p.relations[oid] = &c
		}
	}
	tables := make(map[TableName]*Table, len(p.relations))
	for _, r := range p.relations {
		p.place(r)
		r.KeyDefault = r.Defaults[r.KeyColumn()]
		tables[r.TableName] = &r.Table
	}
	p.host(tables)
	for _, r := range p.relations {
		p.tellParents(r, r)
	}
	return tables
}

// tellParents adds child to the Parts of all tables above it, beginning with the parents of r. The triggers of child fire for these tables, too, and the rows
// of child are also theirs. That includes rows that a replica does not have, or that are on another server.
func (p *placer) tellParents(child, r *Relation) {
	for _, oid := range r.Parents {
		parent := p.relations[oid]
		if parent == nil {
			continue
		}
		if at, found := slices.BinarySearchFunc(parent.Parts, child.TableName, TableName.Compare); !found {
			parent.Parts = slices.Insert(parent.Parts, at, child.TableName)
		}
		parent.Triggers, parent.PartsFire = parent.Triggers || child.Triggers, parent.PartsFire || child.Triggers
		parent.Unlogged = parent.Unlogged || child.Unlogged
		if child.Kind == Other {
			parent.refuse(fmt.Sprintf("foreign table %v is a part of it, whose rows are on another server", child.TableName))
		}
		p.tellParents(child, parent)
	}
}

// place places r by the rules, or like its parents, because a query of a partitioned table or of an inheritance parent also reads its children.
// Inheritance has no cycles.
func (p *placer) place(r *Relation) {
	if r.Kind != 0 {
		return
	}
	var parents []*Relation
	for _, oid := range r.Parents {
		if parent := p.relations[oid]; parent != nil {
			p.place(parent)
			parents = append(parents, parent)
		}
	}
	if len(parents) == 0 {
		if p.settle(r) || p.placeUnshared(r) {
			return
		}
		var err error
		r.Kind, r.Key, r.KeyType, err = r.Table.place(p.rules)
		if err != nil {
			r.Problem = err.Error()
		}
		return
	}
	r.inherit(&parents[0].Table)
	r.Unshared = r.Kind.OnFirstShard() && p.fenced && !r.Fenced
	if parents[0].Partitioned {
		r.Whole = &parents[0].Table
	}
	for _, parent := range parents[1:] {
		if parent.Kind != r.Kind || parent.KeyColumn() != r.KeyColumn() {
			r.refuse(fmt.Sprintf("table %v inherits from %v and %v, which are placed differently", r.TableName, r.Parent, parent.TableName))
		}
	}
	if rule := p.rules.Unhold(r.TableName); rule.Column != "" && rule.Column != r.ruleKey() || rule.Reference && !r.Kind.Replicated() {
		r.refuse(fmt.Sprintf("the rules place table %v elsewhere than %v, of which it is a part", r.TableName, r.Parent))
	}
}

// inherit places t like parent. t has all columns of parent, perhaps in another order.
func (t *Table) inherit(parent *Table) {
	t.Parent, t.Kind, t.KeyType, t.Problem = parent.TableName, parent.Kind, parent.KeyType, parent.Problem
	if t.Kind.ByKey() {
		t.Key = columnIndex(t.Columns, parent.KeyColumn())
	}
}

// refuse notes why t cannot be placed.
func (t *Table) refuse(problem string) {
	t.Kind, t.KeyType, t.Problem = Sharded, KeyNone, problem
}

// follow corrects ForeignKey.To where a column that it names has got another name. fresh are the relations that were read again. It returns the OIDs of the
// tables whose foreign keys it has corrected.
func (s *Schema) follow(relations, fresh map[uint32]*Relation) (changed []uint32) {
	renamed := make(map[uint32]bool)
	for oid, now := range fresh {
		was := s.relations[oid]
		if was != nil && slices.ContainsFunc(was.Numbers, func(n int) bool {
			return slices.Contains(now.Numbers, n) && !slices.Equal(was.named([]int{n}), now.named([]int{n}))
		}) {
			renamed[oid] = true
		}
	}
	if len(renamed) == 0 {
		return nil
	}
	leads := func(f ForeignKey) bool { return renamed[f.Parent] }
	for oid, r := range relations {
		if !slices.ContainsFunc(r.ForeignKeys, leads) {
			continue
		}
		c := *r
		c.ForeignKeys = slices.Clone(r.ForeignKeys)
		for i := range c.ForeignKeys {
			if f := &c.ForeignKeys[i]; leads(*f) {
				f.To = relations[f.Parent].named(f.Numbers)
			}
		}
		relations[oid], changed = &c, append(changed, oid)
	}
	return changed
}

// replace replaces the relations of s with these OIDs by those that were read again. A relation that is not among fresh
// was dropped.
func (s *Schema) replace(fresh map[uint32]*Relation, oids []uint32) {
	family := make(map[uint32]bool)
	for _, oid := range oids {
		family[oid] = true
	}
	extend(family, s.ties)
	relations, ties := maps.Clone(s.relations), maps.Clone(s.ties)
	for _, oid := range oids {
		delete(relations, oid)
		delete(ties, oid)
	}
	maps.Copy(relations, fresh)
	maps.Copy(ties, tied(fresh))
	for _, oid := range s.follow(relations, fresh) {
		family[oid] = true
	}
	extend(family, ties)

	tables := maps.Clone(s.Tables)
	for oid := range family {
		if was := s.relations[oid]; was != nil {
			delete(tables, was.TableName)
			s.touched = append(s.touched, was.TableName)
		}
	}
	placed := place(relations, maps.Keys(family), s.Rules, s.Mode)
	s.touched = slices.AppendSeq(s.touched, maps.Keys(placed))
	maps.Copy(tables, placed)
	if s.moveTriggers(relations, family) {
		s.relations = relations
		s.act()
	}
	s.relations, s.ties, s.Tables = relations, ties, tables
	s.special = maps.Clone(s.special)
	for _, name := range s.touched {
		delete(s.special, name)
	}
	maps.Copy(s.special, special(relations, maps.Keys(family), placed))
}

// moveTriggers reports whether Acting and Reporting may have to be computed again after these relations have changed.
func (s *Schema) moveTriggers(relations map[uint32]*Relation, changed map[uint32]bool) bool {
	for oid := range changed {
		for _, r := range []*Relation{s.relations[oid], relations[oid]} {
			if r != nil && (len(r.Actions) > 0 || s.Acting[r.TableName] != nil || s.Reporting[r.TableName] != nil) {
				return true
			}
		}
	}
	return false
}

// above returns the OIDs of the tables that decide where the rows of r are: its parents, and the tables with which it is co-located.
func (r *Relation) above() []uint32 {
	above := r.Parents
	for i := range r.ForeignKeys {
		if f := &r.ForeignKeys[i]; f.Colocation || r.Schema == IndexSchema {
			above = append(above[:len(above):len(above)], f.Parent)
		}
	}
	return above
}

// tied returns, for each relation with others above it, its OID together with theirs.
func tied(relations map[uint32]*Relation) map[uint32][]uint32 {
	ties := make(map[uint32][]uint32)
	for oid, r := range relations {
		if above := r.above(); len(above) > 0 {
			ties[oid] = append([]uint32{oid}, above...)
		}
	}
	return ties
}

// extend adds to family all tables that ties connect with a member, directly or indirectly. Their placements depend on each other.
func extend(family map[uint32]bool, ties map[uint32][]uint32) {
	for more := true; more; {
		more = false
		for _, tie := range ties {
			if !slices.ContainsFunc(tie, func(oid uint32) bool { return family[oid] }) {
				continue
			}
			for _, member := range tie {
				more = more || !family[member]
				family[member] = true
			}
		}
	}
}
