package advice

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
)

// model has the tables and statements of a search. It plans a statement once for each class of layouts that the router can tell apart.
type model struct {
	plan   *Plan // the start
	env    *router.Env
	sizes  [2]size
	tables []*table
	named  map[topology.TableName]*table // a partition has the table above it
	shapes []*shape
	plain  float64 // the sum of shape.plainCost

	localities map[localityKey]float64
	built      layout // the layout of schema
	schema     *topology.Schema
}

// table is a table of the application.
type table struct {
	*topology.Table // as it is at the start
	index           int
	rows, bytes     float64
	calls           float64            // of the statements that name it
	columns         map[string]*column // those that statements or foreign keys use, and that can be hashed
	refers, from    []link             // the foreign keys that lead from it, and to it
	sample          sample
	readByID        bool // a statement compares its id, and no other of its columns

	options []option // the first one is the start
	shapes  []*shape // the statements whose cost may depend on its option
}

// column is a column that could be a shard key.
type column struct {
	*table
	name   string
	unique bool
	wanted bool    // a statement compares or joins it
	owner  *column // the unique column whose values it has, if that is known
	values values
}

// link says that the values of a column are those of another one, by a foreign key or a join.
type link struct{ from, to *column }

// option is a placement that a table could have.
type option struct {
	topology.Placement
	spares  bool    // its ids have no entries
	key     *column // nil unless it is sharded
	parent  *column // of a child table: the column to which key refers
	indexes []*topology.Unique
}

// layout has the number of an option for each table.
type layout []int

func (l layout) of(t *table) *option { return &t.options[l[t.index]] }

// shape is a statement with what the router has said of it.
type shape struct {
	Statement
	router.Usage
	index      int
	text       string // what is planned
	weight     float64
	depends    []dependency
	joins      []link
	footprints map[uint64]*router.Footprint // by class
	refused    bool                         // at the start
}

// dependency is a table whose option may change the plan of a statement.
type dependency struct {
	*table
	columns []string // only as one of these columns does the shard key matter
	whole   bool     // the statement inserts rows, so any shard key matters
}

func newModel(p *Plan, statements []Statement, sizes [2]int) *model {
	m := &model{
		plan: p, env: &router.Env{ID: 1, SearchPath: p.db.searchPath, StdStrings: true}, sizes: [2]size{sizeOf(sizes[0]), sizeOf(sizes[1])},
		named: map[topology.TableName]*table{}, localities: map[localityKey]float64{},
	}
	for i, t := range p.Tables() {
		one := &table{Table: t, index: i, rows: p.db.rowCount(t), bytes: float64(p.db.size(t)), columns: map[string]*column{}}
		for _, part := range p.Schema.WithParts(t) {
			m.named[part.TableName] = one
		}
		m.tables = append(m.tables, one)
	}
	for _, t := range m.tables {
		m.addForeignKeys(t)
	}
	sharded, sequence := m.allSharded(), anySequence(p.Schema)
	var shapes []*shape
	for _, s := range statements {
		text := WithSequence(s.SQL, sequence)
		if usage, ok := router.UsageOf(sharded, m.env, text); ok && !strings.Contains(text, ownName) && !strings.Contains(text, SampleAlias) {
			shapes = append(shapes, &shape{
				Statement: s, Usage: usage, text: text, weight: max(float64(s.Calls), 1), footprints: map[uint64]*router.Footprint{},
			})
		}
	}
	telling := func(s *shape) float64 { return s.weight / float64(1+10*len(s.Joins)) } // for the time that its plan takes
	slices.SortStableFunc(shapes, func(a, b *shape) int { return cmp.Or(cmp.Compare(telling(b), telling(a)), cmp.Compare(a.SQL, b.SQL)) })
	for _, s := range shapes {
		m.addShape(s)
	}
	m.findOwners()
	return m
}

// ownName stands in the statements of shardproxy itself.
const ownName = "shardproxy_"

// allSharded returns a schema in which each table has some shard key, so that the router notes what conditions say of its columns.
func (m *model) allSharded() *topology.Schema {
	relations := clone(m.plan.relations)
	for _, t := range m.tables {
		if at := slices.IndexFunc(t.Columns, func(c topology.Column) bool { return hashable(t.Table, c.Name) }); at >= 0 {
			setOption(relations[m.plan.db.oids[t.TableName]], &option{Placement: topology.Placement{Key: t.Columns[at].Name}}, nil)
		}
	}
	return m.plan.db.schemaOf(relations, topology.KeyRules{})
}

// column returns a column of t, nil if it cannot be hashed.
func (t *table) column(name string) *column {
	if t == nil || t.columns[name] == nil && !hashable(t.Table, name) {
		return nil
	}
	if t.columns[name] == nil {
		t.columns[name] = &column{table: t, name: name, unique: slices.Equal(t.Primary, []string{name}) || t.HasUnique([]string{name})}
	}
	return t.columns[name]
}

// sortedColumns returns the columns that are in use, in the order of the table.
func (t *table) sortedColumns() []*column {
	return slices.SortedFunc(maps.Values(t.columns), func(a, b *column) int { return t.ColumnIndex(a.name) - t.ColumnIndex(b.name) })
}

func (m *model) addForeignKeys(t *table) {
	t.column(t.KeyColumn())
	if len(t.Primary) > 0 {
		t.column(t.Primary[0])
	}
	for i := range t.ForeignKeys {
		f := &t.ForeignKeys[i]
		parent := m.plan.Schema.ParentOf(f)
		if parent == nil {
			continue
		}
		last := len(f.Columns) - 1 // of (tenant_id, post_id), the column that tells the rows apart
		if l := (link{t.column(f.Columns[last]), m.named[parent.TableName].column(f.To[last])}); l.from != nil && l.to != nil {
			t.refers, l.to.from, l.from.owner = append(t.refers, l), append(l.to.from, l), l.to
		}
	}
}

func (m *model) addShape(s *shape) {
	if s.Weightless {
		s.weight = 0
	}
	s.index, m.shapes, m.plain = len(m.shapes), append(m.shapes, s), m.plain+s.plainCost()
	for _, name := range s.Tables {
		if t := m.named[name]; t != nil {
			t.calls += s.weight
			s.depend(t)
		}
	}
	use := func(name router.TableColumn) *column {
		c := m.named[name.Table].column(name.Column)
		if c == nil {
			return nil
		}
		c.wanted = true
		s.depend(c.table, c.name)
		for _, l := range c.refers {
			if l.from == c { // the counterparts beside the parent may find the rows
				s.depend(l.to.table, l.to.name)
			}
		}
		return c
	}
	for _, name := range s.Compared {
		beside := func(other router.TableColumn) bool { return other.Table == name.Table && other != name }
		if c := use(name); c != nil && drawn(c.Table, c.name) && !slices.ContainsFunc(s.Compared, beside) {
			c.readByID = true
		}
	}
	for _, join := range s.Joins {
		if l := (link{use(join[0]), use(join[1])}); l.from != nil && l.to != nil {
			if l.from.unique && !l.to.unique {
				l.from, l.to = l.to, l.from
			}
			s.joins = append(s.joins, l)
		}
	}
	for _, w := range s.Writes {
		if t := m.named[w.Table]; t != nil {
			d := s.depend(t, w.Set...)
			d.whole = d.whole || w.Events&topology.OnInsert != 0 || t.Triggers
		}
	}
}

// depend notes that the plan depends on a table, and on whether one of some columns is its shard key.
func (s *shape) depend(t *table, columns ...string) *dependency {
	at := slices.IndexFunc(s.depends, func(d dependency) bool { return d.table == t })
	if at < 0 {
		at, s.depends = len(s.depends), append(s.depends, dependency{table: t})
	}
	s.depends[at].columns = append(s.depends[at].columns, columns...)
	return &s.depends[at]
}

// findOwners gives an owner to the columns without a foreign key: by a join, by another column of the same name, or by the name of a table.
func (m *model) findOwners() {
	for _, s := range m.shapes {
		for _, l := range s.joins {
			if l.to.unique && !l.from.unique {
				l.from.owner = cmp.Or(l.from.owner, l.to)
			}
		}
	}
	byName := map[string]*column{}
	for _, t := range m.tables {
		if len(t.Primary) == 1 && t.column(t.Primary[0]) != nil {
			byName[plain(strings.TrimSuffix(t.Name, "s"))+"id"] = t.column(t.Primary[0])
		}
	}
	for _, t := range m.tables {
		for _, c := range t.sortedColumns() {
			if c.owner != nil && plain(c.name) != "id" {
				byName[plain(c.name)] = cmp.Or(byName[plain(c.name)], c.owner)
			}
		}
	}
	for _, t := range m.tables {
		for _, c := range t.columns {
			if owner := byName[plain(c.name)]; c.owner == nil && owner != c {
				c.owner = owner
			}
		}
	}
}

// plain makes user_id and userId the same name.
func plain(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "")) }

// hashable reports whether the type of a column allows it to be a shard key.
func hashable(t *topology.Table, column string) bool {
	c := columnOf(t, column)
	return topology.KeyTypeOf(c.Type) != topology.KeyNone && !c.Fuzzy && !c.Generated
}

// drawn reports whether a default gives each row another value in a column.
func drawn(t *topology.Table, column string) bool {
	c := columnOf(t, column)
	return c.Sequence || c.Random
}
