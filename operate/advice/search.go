package advice

import (
	"cmp"
	"context"
	"math"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
)

// The score of a layout is the sum of the logarithms of its prices on both numbers of shards, and of these amounts. 0.02 is worth about 1 % of the gain.
const (
	moveScore       = 0.01  // for each table whose rows move, and again for each tenfold of largeBytes
	switchScore     = 0.004 // for each table whose id entries are switched
	oldRefusalScore = 0.05  // for each statement that stays refused
	newRefusalScore = 1000  // for each statement that becomes refused; no gain makes up for it

	largeBytes = 100 << 20
	roundsMax  = 4 // of all joint moves; the second round seldom finds anything
)

// state is a layout with its load. A change of one table costs an estimate of the statements that depend on that table.
//
// To plan a join over shards takes milliseconds, and most options lose on the simple statements already. So a statement without a plan counts with the least
// that it could cost, until scoreBelow has to know better.
type state struct {
	*model
	layout layout
	costs  []cost // by statement
	sum    cost
}

// cost is the load of all calls on both numbers of shards.
type cost struct {
	loads    [2]load
	refusals float64 // their score
	guessed  bool    // the statement is not planned yet
}

func (c *cost) add(other *cost, times float64) {
	c.refusals += other.refusals * times
	for i := range c.loads {
		c.loads[i].add(other.loads[i], times)
	}
}

func (m *model) stateOf(l layout) *state {
	st := &state{model: m, layout: l, costs: make([]cost, len(m.shapes))}
	st.update(m.shapes)
	st.exactScore()
	return st
}

func (st *state) clone() *state {
	return &state{st.model, slices.Clone(st.layout), slices.Clone(st.costs), st.sum}
}

// update estimates some statements anew.
func (st *state) update(shapes []*shape) {
	for _, s := range shapes {
		f := s.footprints[s.class(st.layout)]
		c := cost{guessed: f == nil}
		if c.guessed {
			f = &router.Footprint{Accesses: []router.Access{{Reach: router.ReachAny}}}
		}
		for i, z := range st.sizes {
			c.loads[i].add(st.estimate(s, f, st.layout, z, byCost()), s.weight)
		}
		switch {
		case f.Refusal != nil && s.refused:
			c.refusals = oldRefusalScore
		case f.Refusal != nil:
			c.refusals = newRefusalScore
		}
		st.sum.add(&st.costs[s.index], -1)
		st.sum.add(&c, 1)
		st.costs[s.index] = c
	}
}

// move gives some tables other options.
type move map[*table]int

// make makes a move, unless a child table would be left without a sharded parent.
func (st *state) make(m move) bool {
	before := slices.Clone(st.layout)
	for t, option := range m {
		st.layout[t.index] = option
	}
	if !st.holds(st.layout) {
		st.layout = before
		return false
	}
	for _, t := range st.tables {
		if st.layout[t.index] != before[t.index] {
			st.update(t.shapes)
		}
	}
	return true
}

// scoreBelow plans the guessed statements, the most telling first, until the score reaches a limit. ok says that the score is exact, and below the limit.
func (st *state) scoreBelow(limit float64) (score float64, ok bool) {
	score = st.leastScore()
	for i := 0; i < len(st.shapes) && score < limit-tolerance; i++ {
		if st.costs[i].guessed {
			st.footprint(st.shapes[i], st.layout)
			st.update(st.shapes[i : i+1])
			score = st.leastScore()
		}
	}
	return score, score < limit-tolerance
}

func (st *state) exactScore() float64 {
	score, _ := st.scoreBelow(math.Inf(1))
	return score
}

// leastScore returns the score with the guesses.
func (st *state) leastScore() float64 {
	score := st.sum.refusals
	for i, z := range st.sizes {
		score += math.Log(max(st.sum.loads[i].price(z), tolerance))
	}
	for _, t := range st.tables {
		if st.layout[t.index] == 0 {
			continue
		}
		o, start := st.layout.of(t), &t.options[0]
		if o.Placement != start.Placement {
			score += moveScore * (1 + math.Log10(1+t.bytes/largeBytes))
		}
		if o.spares != start.spares {
			score += switchScore
		}
	}
	return score
}

// tolerance keeps errors of rounding from passing for a gain.
const tolerance = 1e-6

// promising reports whether another option of t could pay at all: the statements that depend on t cost more than one statement each.
func (st *state) promising(t *table) bool {
	room := 0.0
	for _, s := range t.shapes {
		room += st.costs[s.index].refusals
		for i, z := range st.sizes {
			room += (st.costs[s.index].loads[i].price(z) - s.plainCost()*(1+totalWeight)/z.shards) / st.sum.loads[i].price(z)
		}
	}
	return room > switchScore
}

// descend gives one table after another its best option, until none changes.
func (st *state) descend(ctx context.Context, tables []*table) {
	for changed := true; changed && ctx.Err() == nil; {
		changed = false
		for _, t := range tables {
			was, least := st.layout[t.index], st.exactScore()
			best, options := was, len(t.options)
			if !st.promising(t) {
				options = 1 // it may still return to the start
			}
			for option := range options {
				if option == was || !st.make(move{t: option}) {
					continue
				}
				if score, ok := st.scoreBelow(least); ok {
					best, least = option, score
				}
			}
			st.make(move{t: best})
			changed = changed || best != was
		}
	}
}

// tryJointly returns the state after those parts of a joint move that pay together, nil if none do. A table stays behind if even the guesses speak for that.
func (st *state) tryJointly(joint move) *state {
	next, limit := st.clone(), st.exactScore()
	if !st.worthTrying(joint) || !next.make(joint) {
		return nil
	}
	for again := false; ; again = true {
		dropped := false
		for _, t := range st.tables {
			if _, moves := joint[t]; !moves || next.layout[t.index] == st.layout[t.index] {
				continue
			}
			with := next.leastScore()
			if next.make(move{t: st.layout[t.index]}) {
				if _, ok := next.scoreBelow(with); ok {
					dropped = true
				} else {
					next.make(move{t: joint[t]})
				}
			}
		}
		switch _, ok := next.scoreBelow(limit); {
		case ok:
			return next
		case again && !dropped: // the plans of the last pass have shown no further table that should stay
			return nil
		}
	}
}

// search returns the best layout that it finds. Single changes lead to a local optimum: a join gets cheap only when both of its tables move. So it also
// makes joint moves.
func (m *model) search(ctx context.Context) *state {
	best := m.stateOf(make(layout, len(m.tables)))
	tables := slices.Clone(m.tables)
	slices.SortStableFunc(tables, func(a, b *table) int { return cmp.Compare(b.calls, a.calls) })
	best.descend(ctx, tables)
	for range roundsMax {
		before := best.exactScore()
		for _, joint := range best.jointMoves(tables) {
			if ctx.Err() == nil {
				best = cmp.Or(best.tryJointly(joint), best)
			}
		}
		if best.descend(ctx, tables); best.exactScore() > before-switchScore {
			break
		}
	}
	return best
}

func (st *state) worthTrying(m move) bool {
	for t, option := range m {
		if st.layout.of(t).Placement != t.options[option].Placement && st.promising(t) {
			return true
		}
	}
	return false
}

// jointMoves returns the moves of several tables: all tables with the values of one column, the tables of one statement, and a table with its children.
func (st *state) jointMoves(tables []*table) (moves []move) {
	seen := map[uint64]bool{}
	add := func(m move) {
		var sum uint64
		for t, option := range m {
			sum += mix(mix(0, uint64(t.index)), uint64(option))
		}
		if len(m) > 1 && !seen[sum] {
			seen[sum], moves = true, append(moves, m)
		}
	}
	var domains []*column
	groups := map[*column]move{}
	for _, t := range tables {
		for _, c := range t.sortedColumns() {
			if groups[c.domain()] == nil {
				groups[c.domain()], domains = move{}, append(domains, c.domain())
			}
			groups[c.domain()].place(t, topology.Placement{Key: c.name})
		}
	}
	for _, domain := range domains {
		add(groups[domain])
	}
	for _, s := range st.shapes {
		copied := move{}
		for _, l := range s.joins {
			pair := move{}
			for _, c := range []*column{l.from, l.to} {
				pair.place(c.table, topology.Placement{Key: c.name})
				copied.place(c.table, topology.Placement{})
			}
			add(pair)
		}
		add(copied)
	}
	for _, t := range tables {
		family := move{}
		for _, other := range tables {
			if st.layout.below(other, t) {
				family.place(other, topology.Placement{})
			}
		}
		add(family)
	}
	return moves
}

// place adds a table to the move, if the table may have this placement and is not in the move yet.
func (m move) place(t *table, place topology.Placement) {
	if _, has := m[t]; !has && t.find(place, t.options[0].spares) >= 0 {
		m[t] = t.find(place, t.options[0].spares)
	}
}

// below reports whether t is top, or co-located with top.
func (l layout) below(t, top *table) bool {
	return t == top || l.of(t).parent != nil && l.below(l.of(t).parent.table, top)
}
