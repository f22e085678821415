package advice

import (
	"cmp"
	"context"
	"math"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

// Request asks for advice.
type Request struct {
	Statements []Statement
	Shards     int   // that the cluster has, or will have at first
	Target     int   // the number of shards to which it may grow; 0: growth times Shards
	RulesOnly  bool  // advise only what rules of the map can say: no new child table, and no switch of id entries
	CallsLeast int64 // with fewer calls, the advice has no steps

	Stays func(topology.TableName) bool // reports whether a table must stay as it is; may be nil
}

// growth is the default of Request.Target. A placement should outlast the present size of the cluster.
const growth = 4

// Advice says which placements give the statements the highest gain: their cost on one PostgreSQL, divided by their cost on the busiest shard.
type Advice struct {
	Shards, Target int
	Calls          int64 // of the statements that read or write rows
	Statements     int
	Now            Gain
	Grown          Gain    // after the steps, once the small tables have many shard keys
	Steps          []Step  // in the order in which to make them
	Bounds         []Bound // after the steps, the largest first
	Refused        []Bound // the statements that are refused now, and after the steps too

	// Placements has a step for each table, also for those that stay. It gives a new cluster the same placements.
	Placements []topology.PlacementStep
}

// Gain is a predicted gain on Advice.Shards and on Advice.Target shards.
type Gain struct{ OnShards, OnTarget float64 }

// Step is a change, with the gain after it and all steps before it.
type Step struct {
	topology.PlacementStep
	Gain
	Bytes int64 // of the table

	// Refuses has the statements that are refused after this step, until a later one. It is empty unless all orders of the steps have such a moment.
	Refuses []string
}

// Bound is a statement that limits the gain on Advice.Target shards.
type Bound struct {
	Statement
	Share   float64 // of the cost on the busiest shard, from 0 to 1
	PerCall float64 // the statements of all shards for one call
	Why     string
}

// After returns the gain after all steps.
func (a *Advice) After() Gain {
	if len(a.Steps) == 0 {
		return a.Now
	}
	return a.Steps[len(a.Steps)-1].Gain
}

// Changes returns the steps for place.Apply.
func (a *Advice) Changes() (list []topology.PlacementStep) {
	for _, s := range a.Steps {
		list = append(list, s.PlacementStep)
	}
	return list
}

// Advise searches placements and id entries for all tables together, beginning with those of p. It reads some rows of each table in use. No statement that
// runs with the placements of p is refused with the advised ones.
func (p *Plan) Advise(ctx context.Context, r Request) (*Advice, error) {
	a := &Advice{Shards: r.Shards, Target: cmp.Or(r.Target, growth*r.Shards)}
	m := newModel(p, r.Statements, [2]int{a.Shards, a.Target})
	m.addOptions(&r)
	if err := m.readSamples(ctx); err != nil {
		return nil, err
	}
	start := make(layout, len(m.tables))
	for i, f := range m.replanAll(start) {
		s := m.shapes[i]
		s.footprints[s.class(start)] = f
		if !s.Weightless {
			a.Calls, a.Statements = a.Calls+s.Calls, a.Statements+1
		}
		if s.refused = f.Refusal != nil; s.refused && s.Served {
			m.keep(s) // it depends on values or literals that are not known here
		}
	}
	best := m.stateOf(start)
	if a.Statements > 0 {
		a.Now = best.gain()
	}
	for found := a.Statements == 0 || a.Calls < r.CallsLeast; !found; found = m.confirm(best.layout) {
		if best = m.search(ctx); ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	a.Steps = m.order(best.layout)
	best.describe(a)
	return a, nil
}

// keep fixes the tables on which a statement depends at their present placements.
func (m *model) keep(s *shape) {
	for _, t := range m.tables {
		if slices.Contains(t.shapes, s) {
			t.options = t.options[:1]
		}
	}
}

// confirm plans all statements with the whole schema of a layout. If a statement turns out to be refused, confirm takes options away, and returns false.
func (m *model) confirm(l layout) bool {
	var refused []*shape
	for i, f := range m.replanAll(l) {
		if s := m.shapes[i]; !s.refused && f.Refusal != nil {
			refused = append(refused, s)
		}
	}
	for _, s := range refused {
		near := slices.ContainsFunc(m.tables, func(t *table) bool { return l[t.index] != 0 && slices.Contains(t.shapes, s) })
		for _, t := range m.tables {
			if !near && l[t.index] != 0 { // a trigger or foreign key leads further
				t.options = t.options[:1]
			}
		}
		m.keep(s)
	}
	return len(refused) == 0
}

// order returns the steps that lead to a layout. It always takes the table that brings the most next, so it avoids refusals on the way where it can.
func (m *model) order(goal layout) (steps []Step) {
	st := m.stateOf(make(layout, len(m.tables)))
	left := slices.DeleteFunc(slices.Clone(m.tables), func(t *table) bool { return goal[t.index] == 0 })
	for len(left) > 0 {
		at, least := -1, math.Inf(1)
		for i, t := range left {
			if st.make(move{t: goal[t.index]}) {
				if score, ok := st.scoreBelow(least); ok {
					at, least = i, score
				}
				st.make(move{t: 0})
			}
		}
		if at < 0 { // parents and children change their roles
			at, st = 0, m.stateOf(slices.Clone(goal))
		}
		steps = append(steps, st.step(left[at], goal[left[at].index])...)
		left = slices.Delete(left, at, at+1)
	}
	return steps
}

// step gives a table an option: first its placement, then its id entries.
func (st *state) step(t *table, option int) (steps []Step) {
	from, to := &t.options[0], &t.options[option]
	add := func(s topology.PlacementStep, option int) {
		st.make(move{t: option})
		st.exactScore()
		step := Step{PlacementStep: s, Gain: st.gain(), Bytes: int64(t.bytes)}
		for _, s := range st.shapes {
			if st.costs[s.index].refusals == newRefusalScore {
				step.Refuses = append(step.Refuses, s.SQL)
			}
		}
		steps = append(steps, step)
	}
	if to.Placement != from.Placement {
		add(topology.PlacementStep{Table: t.TableName, To: to.Placement}, t.find(to.Placement, from.spares))
	}
	if to.spares != from.spares {
		add(idStep(t, to.spares), option)
	}
	return steps
}

func idStep(t *table, spares bool) topology.PlacementStep {
	if spares {
		return topology.PlacementStep{Table: t.TableName, IDs: topology.IDEntriesOff}
	}
	return topology.PlacementStep{Table: t.TableName, IDs: topology.IDEntriesOn}
}

func (st *state) gain() Gain {
	return Gain{st.plain / st.sum.loads[0].busiest(st.sizes[0]), st.plain / st.sum.loads[1].busiest(st.sizes[1])}
}

// describe fills in the placements of a state, and the statements that bound its gain.
func (st *state) describe(a *Advice) {
	for _, t := range st.tables {
		if t.Problem != "" || t.Unshared {
			continue
		}
		o := st.layout.of(t)
		if a.Placements = append(a.Placements, topology.PlacementStep{Table: t.TableName, To: o.Placement}); o.spares || t.options[0].spares {
			a.Placements = append(a.Placements, idStep(t, o.spares))
		}
	}
	if a.Statements == 0 {
		return
	}
	st.exactScore()
	grown := &state{model: st.model, sum: st.sum}
	for i := range grown.sum.loads {
		grown.sum.loads[i].uneven = grown.sum.loads[i].lasting
	}
	a.Grown = grown.gain()
	z, all := st.sizes[1], 0.0
	for _, s := range st.shapes {
		f, l := st.footprint(s, st.layout), new(st.costs[s.index].loads[1])
		l.uneven = l.lasting
		call := st.estimate(s, f, st.layout, z, byCount())
		b := Bound{Statement: s.Statement, Share: l.busiest(z), PerCall: call.total(z), Why: why(s, f, l, z)}
		switch all += b.Share; {
		case f.Refusal != nil && !s.Served:
			a.Refused = append(a.Refused, b)
		case f.Refusal == nil && b.Share > boundFactor*s.plainCost()/z.shards:
			a.Bounds = append(a.Bounds, b)
		}
	}
	for i := range a.Bounds {
		a.Bounds[i].Share /= all
	}
	slices.SortStableFunc(a.Bounds, func(a, b Bound) int { return cmp.Compare(b.Share, a.Share) })
	slices.SortStableFunc(a.Refused, func(a, b Bound) int { return cmp.Compare(b.Calls, a.Calls) })
}

// boundFactor is how many times its share of one statement the busiest shard must execute for a call, before the statement is a Bound.
const boundFactor = 1.5

const takesIDs = "takes ids from the first shard"

// why names the largest cost of a statement.
func why(s *shape, f *router.Footprint, l *load, z size) string {
	spread := l.spread / z.shards
	switch most := max(l.every, l.first, l.numbers, l.uneven, spread-s.plainCost()/z.shards); {
	case f.Refusal != nil:
		return f.Refusal.Message
	case most == l.every && len(s.Writes) > 0:
		return "writes on every shard"
	case most == l.every:
		return "reads every shard"
	case most == l.numbers:
		return takesIDs
	case most == l.first:
		return "runs on the first shard"
	case l.uneven > spread-s.plainCost()/z.shards:
		return "has few different shard keys"
	case len(s.Writes) > 0:
		return "writes on several shards"
	case len(f.Accesses) == 1 && f.Accesses[0].Values == 1:
		return "looks its shard up"
	}
	return "reads several shards"
}
