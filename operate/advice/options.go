package advice

import (
	"slices"

	"shardproxy/topology"
)

// referenceBytesMax is the size up to which a table may become a reference table. A new shard needs a copy of all of these, while their writers wait.
const referenceBytesMax = 64 << 20

// chainMax bounds how many child tables stand below each other. Each costs a look-up.
const chainMax = 4

// addOptions gives each table its options, and the statements that depend on them. A single table stays, as a job queue needs its place. So does a table with
// an exclusion constraint, which holds on each shard only.
func (m *model) addOptions(r *Request) {
	sharded := m.allSharded()
	for _, t := range m.tables {
		m.addOption(t, t.Placement(), t.SparesIDEntries())
		_, chosen := m.plan.choice.Places[t.TableName]
		if chosen || r.Stays != nil && r.Stays(t.TableName) || t.calls == 0 || t.Problem != "" || t.Kind.OnFirstShard() ||
			t.InFamily() && !t.Partitioned || len(t.Exclusions) > 0 {
			continue
		}
		for _, place := range m.placements(t, sharded, r.RulesOnly) {
			m.addOption(t, place, t.SparesIDEntries())
			if place.Kind().ByKey() && !r.RulesOnly && m.maySpare(t, place) {
				m.addOption(t, place, !t.SparesIDEntries())
			}
		}
	}
	for _, s := range m.shapes {
		for _, d := range s.depends {
			d.affect(s)
		}
		for _, w := range s.Writes {
			for _, t := range m.named[w.Table].related(w.Events) {
				t.affect(s)
			}
		}
	}
}

// placements returns the candidates for a table: the columns that statements compare and join, its foreign keys, its own key, and every shard.
func (m *model) placements(t *table, sharded *topology.Schema, rulesOnly bool) []topology.Placement {
	list := []topology.Placement{t.Placement()}
	for _, c := range t.sortedColumns() {
		own := len(t.Primary) > 0 && c.name == t.Primary[0]
		if t.Unlogged || slices.Contains(resetColumns(t.Table), c.name) || !c.wanted && !own && c.owner == nil { // no move takes unlogged rows along
			continue
		}
		list = append(list, topology.Placement{Key: c.name})
		f := sharded.ColocationKey(sharded.Tables[t.TableName], c.name)
		if f != nil && !f.Unchecked && !rulesOnly && !m.plan.db.unvalidated[foreignKey{t.TableName, f.Name}] {
			list = append(list, topology.Placement{Parent: c.name})
		}
	}
	if t.bytes <= referenceBytesMax {
		list = append(list, topology.Placement{})
	}
	if len(list) <= 2 && t.Kind.Replicated() && t.bytes <= referenceBytesMax { // nothing else can spare the other shards its writes
		list = append(list, topology.Placement{Key: topology.SingleKey})
	}
	return list
}

// maySpare reports whether a table has a choice about the entries of its ids. A foreign key needs the entries of the ids to which it refers. So does a
// statement that has nothing else to find its rows by: it would ask all shards, however seldom it runs.
func (m *model) maySpare(t *table, place topology.Placement) bool {
	referred := slices.ContainsFunc(t.from, func(l link) bool { return drawn(t.Table, l.to.name) })
	return !referred && (!t.readByID || t.SparesIDEntries()) && len(m.indexes(t, place, true)) < len(m.indexes(t, place, false))
}

func (m *model) addOption(t *table, place topology.Placement, spares bool) {
	if t.find(place, spares) >= 0 {
		return
	}
	o := option{Placement: place, spares: spares}
	if place.Kind().ByKey() {
		o.key, o.indexes = t.column(place.Key+place.Parent), m.indexes(t, place, spares)
	}
	if at := slices.IndexFunc(t.refers, func(l link) bool { return l.from.name == place.Parent }); at >= 0 {
		o.parent = t.refers[at].to
	}
	t.options = append(t.options, o)
}

// find returns the number of an option, -1 if the table lacks it.
func (t *table) find(place topology.Placement, spares bool) int {
	return slices.IndexFunc(t.options, func(o option) bool { return o.Placement == place && o.spares == spares })
}

// indexes returns the indexes of a table that have entries with a shard key.
func (m *model) indexes(t *table, place topology.Placement, spares bool) (list []*topology.Unique) {
	placed := *t.Table
	placed.Kind, placed.Key, placed.Partitioned, placed.Watches = place.Kind(), t.ColumnIndex(place.Key+place.Parent), false, nil
	if spares {
		placed.Watches = []string{topology.SpareTrigger}
	}
	for i := range t.Uniques {
		if m.plan.Schema.Keeps(&placed, &t.Uniques[i]) {
			list = append(list, &t.Uniques[i])
		}
	}
	return list
}

// related returns the tables whose placement matters for the foreign keys of a write of t. t may be nil.
func (t *table) related(events topology.TriggerEvents) (list []*table) {
	if t == nil {
		return nil
	}
	for _, l := range t.refers {
		list = append(list, l.to.table)
	}
	for _, l := range t.from {
		if events&topology.OnDelete != 0 {
			list = append(list, l.from.table)
		}
	}
	return list
}

// affect notes that the cost of a statement depends on t, and so on each table with which t could be co-located. The statements come one after another.
func (t *table) affect(s *shape) {
	if len(t.shapes) > 0 && t.shapes[len(t.shapes)-1] == s {
		return
	}
	t.shapes = append(t.shapes, s)
	for _, o := range t.options {
		if o.parent != nil {
			o.parent.affect(s)
		}
	}
}

// holds reports whether each child table has a sharded parent, and no circle of them exists.
func (m *model) holds(l layout) bool {
	for _, t := range m.tables {
		o := l.of(t)
		for depth := 0; o.parent != nil; depth++ {
			if o = l.of(o.parent.table); o.key == nil || depth == len(m.tables) || depth == chainMax && l[t.index] != 0 {
				return false
			}
		}
	}
	return true
}
