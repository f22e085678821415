package advice

import (
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"shardproxy/router"
	"shardproxy/topology"
)

// class returns a number that is the same for all layouts in which the statement has the same plan.
func (s *shape) class(l layout) (class uint64) {
	for _, d := range s.depends {
		o := l.of(d.table)
		switch {
		case d.whole || o.parent != nil:
			class = mix(class, l.chain(d.table))
		case o.key == nil:
			class = mix(class, uint64(o.Kind()))
		default:
			class = mix(class, uint64(slices.Index(d.columns, o.key.name)+1)<<8)
			if o.spares && slices.ContainsFunc(d.columns, func(name string) bool { return drawn(d.Table, name) }) {
				class = mix(class, 1)
			}
		}
	}
	return class
}

// chain returns a number that stands for the option of t, and for those of the tables with which t is co-located.
func (l layout) chain(t *table) (sum uint64) {
	for {
		sum = mix(sum, uint64(l[t.index]))
		if l.of(t).parent == nil {
			return sum
		}
		t = l.of(t).parent.table
	}
}

func mix(sum, value uint64) uint64 {
	sum = (sum + value + 1) * 0x9e3779b97f4a7c15
	return sum ^ sum>>29
}

// footprint plans a statement, unless its plan in such a layout is known.
func (m *model) footprint(s *shape, l layout) *router.Footprint {
	class := s.class(l)
	if s.footprints[class] == nil {
		m.build(l)
		s.footprints[class] = m.replan(s)
	}
	return s.footprints[class]
}

// replanAll plans all statements, on several cores.
func (m *model) replanAll(l layout) []*router.Footprint {
	m.build(l)
	list := make([]*router.Footprint, len(m.shapes))
	var next atomic.Int64
	var wg sync.WaitGroup
	for range max(runtime.GOMAXPROCS(0)/2, 1) { // a proxy that advises also has clients
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(list)); i = next.Add(1) - 1 {
				list[i] = m.replan(m.shapes[i])
			}
		})
	}
	wg.Wait()
	return list
}

// build makes the schema of a layout, by which replan plans.
func (m *model) build(l layout) {
	if !slices.Equal(l, m.built) || m.schema == nil {
		m.built, m.schema = slices.Clone(l), m.schemaOf(l)
	}
}

func (m *model) replan(s *shape) *router.Footprint {
	f := router.FootprintOf(m.schema, m.env, s.text)
	if f.Refusal != nil && s.First != "" && s.First != s.SQL { // the plan may depend on literals
		return router.FootprintOf(m.schema, m.env, s.First)
	}
	return f
}

func (m *model) schemaOf(l layout) *topology.Schema {
	db, relations := m.plan.db, maps.Clone(m.plan.relations)
	for _, t := range m.tables {
		r := *relations[db.oids[t.TableName]]
		r.ForeignKeys = slices.Clone(r.ForeignKeys)
		setOption(&r, l.of(t), db.oids)
		relations[db.oids[t.TableName]] = &r
	}
	return db.installed(db.schemaOf(relations, topology.KeyRules{}), relations)
}

// setOption stores an option in a relation whose foreign keys are its own.
func setOption(r *topology.Relation, o *option, oids map[topology.TableName]uint32) {
	r.PlacementComment, r.Watches = topology.PlacementCommentOf(o.Key), nil
	if o.spares {
		r.Watches = []string{topology.SpareTrigger}
	}
	for i := range r.ForeignKeys {
		f := &r.ForeignKeys[i]
		f.Colocation = o.parent != nil && slices.Equal(f.Columns, []string{o.Parent}) && f.Parent == oids[o.parent.TableName]
	}
}
