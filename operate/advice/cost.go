package advice

import (
	"cmp"
	"math"
	"slices"

	"shardproxy/internal/weight"
	"shardproxy/router"
	"shardproxy/topology"
)

// What the proxy adds to a statement, in statements on shards. `go run ./bench/gain -flat -top 20` lists them.
const (
	twoPhases    = 2 // on a further shard that writes: PREPARE TRANSACTION and COMMIT PREPARED
	report       = 1 // of changed entries and keys
	parentWrites = 2 // for a row whose parent is on another shard: its counterpart and its key
	parentChecks = 6 // and their checks
	childChecks  = 3 // on a further shard with children of a deleted row, beside their DELETE
	missedLookUp = 2 // a look-up that finds nothing asks for prepared transactions, and looks again
	finalStep    = 2 // the step itself, and a question for the settings with which values are written as text
	relocation   = 4 // an UPDATE of the shard key first reads and locks its rows

	sweep = 0.1 // for an entry that has lost its row: one statement in the background removes many
)

// weights are the costs of statements, as multiples of a read.
type weights struct{ service, write, phase float64 }

func byCount() weights { return weights{1, 1, 1} }

func byCost() weights {
	const read = float64(weight.Read)
	return weights{weight.Service / read, weight.Write / read, weight.Phase / read}
}

// of returns what one call of a statement costs one PostgreSQL.
func (w weights) of(s *shape) float64 {
	if len(s.Writes) > 0 {
		return w.write
	}
	return 1
}

// plainCost returns what all calls of a statement cost one PostgreSQL.
func (s *shape) plainCost() float64 { return s.weight * byCost().of(s) }

// Guesses where neither the statement nor the sample tells.
const (
	arrayValues    = 4       // elements of an array parameter
	rowsMax        = 50      // that an everyday statement reads
	listTogether   = 0.5     // the chance that rows which are read by a list of ids have one shard key
	furtherRowKeys = 0.25    // the chance that a further row of an INSERT has a shard key of its own
	cachedRows     = 1 << 19 // of one table, whose shards a proxy remembers
	tolerated      = 0.25    // share by which the busiest shard may exceed the mean; a rebalancing evens that out
	youngRows      = 1000    // a table with fewer rows says little of the keys that it will have
)

// estimate is the cost of one call of one statement, in one layout on one number of shards.
type estimate struct {
	*model
	*shape
	size
	layout layout
	costs  weights
	load   load
}

func (m *model) estimate(s *shape, f *router.Footprint, l layout, z size, costs weights) load {
	e := estimate{model: m, shape: s, size: z, layout: l, costs: costs}
	switch {
	case z.shards == 1:
		return load{spread: costs.of(s)}
	case f.Refusal != nil:
		return load{every: costs.of(s)}
	}
	missed := 1.0
	if f.Try != nil {
		missed = e.try(f.Try)
	}
	written := e.accesses(f, missed)
	if f.Numbers {
		e.load.numbers += costs.service
	}
	if f.Gives {
		e.load.every++
	}
	if f.Relocates {
		e.load.spread += missed * relocation
	}
	for _, w := range s.Writes {
		if t := m.named[w.Table]; t != nil {
			e.write(t, &w, written)
		}
	}
	return e.load
}

// onKeys adds statements that run on the shards of rows of t, which may be nil.
func (e *estimate) onKeys(t *table, statements float64) {
	e.load.spread += statements
	if t == nil {
		return
	}
	var uneven, lasting float64
	for o := e.layout.of(t); o.key != nil; o = e.layout.of(o.parent.table) {
		excess := e.excess(o.key.keys())
		if o.key.owner != nil || o.key.rows > 0 { // nothing is known of the other keys of an empty table
			uneven = max(uneven, excess)
		}
		if !o.key.young() {
			lasting = max(lasting, excess-tolerated/e.shards)
		}
		if o.parent == nil {
			break
		}
	}
	e.load.uneven += statements * uneven
	e.load.lasting += statements * lasting
}

// keys returns how the statements for a shard key are distributed. They also ask for values that no row has yet.
func (c *column) keys() values {
	const least = 30 // rows that tell a distribution
	v, keys := c.values, max(c.values.distinct, 1)
	if c.owner != nil || c.unique {
		keys = max(keys, c.domain().rows)
		if c.sample.own < least && c.rows < youngRows {
			v = values{}
		}
	} else if c.values.distinct == 0 && c.rows >= youngRows { // nothing could be read
		keys = math.Sqrt(c.rows)
	}
	v.collisions = max(v.collisions, 1/keys)
	return v
}

// young reports whether a column has few values only because its table has few rows.
func (c *column) young() bool {
	return c.rows < youngRows && (c.unique || c.owner != nil || c.name == c.KeyColumn() || c.values.distinct > c.rows/2)
}

// try adds the cost of a try, and returns the chance that the plan has to run after it.
func (e *estimate) try(try *router.TryFootprint) (missed float64) {
	t, hits := e.named[try.Table], 1.0
	if try.LooksUp {
		e.lookUp(t, e.forgotten(t), try.Single)
	} else {
		t = cmp.Or(e.keyed(), t)
	}
	if !try.Single {
		for _, l := range e.joins {
			hits *= e.together(l)
		}
		for _, l := range e.comparedForeignKeys() {
			if try.Children {
				hits *= e.together(l)
			}
		}
		hits += (1 - hits) * (1 - e.finds())
		if try.Many {
			hits *= listTogether
		}
	}
	const patience = 16 // see router.Odds
	e.onKeys(t, e.costs.of(e.shape)*min(1, 1.0/patience+hits*patience/2))
	return 1 - hits
}

// keyed returns a table whose shard key the statement compares, nil if there is none.
func (e *estimate) keyed() *table {
	for _, name := range e.Compared {
		if t := e.named[name.Table]; t != nil && e.layout.of(t).key != nil && e.layout.of(t).key.name == name.Column {
			return t
		}
	}
	return nil
}

// together returns the chance that a shard has all rows that a join adds.
func (e *estimate) together(l link) float64 {
	if l.from.rows == 0 || l.to.rows == 0 || e.layout.of(l.from.table).key == nil {
		return 1
	}
	local := e.locality(l, e.layout)
	return local + (1-local)/e.shards/e.fanOut()
}

func (e *estimate) comparedForeignKeys() (list []link) {
	for _, name := range e.Compared {
		if t := e.named[name.Table]; t != nil {
			if at := slices.IndexFunc(t.refers, func(l link) bool { return l.from.name == name.Column }); at >= 0 {
				list = append(list, t.refers[at])
			}
		}
	}
	return list
}

// selective returns the compared column with the fewest rows for a value, nil if there is none.
func (e *estimate) selective() (best *column) {
	for _, name := range e.Compared {
		if t := e.named[name.Table]; t != nil {
			if c := t.columns[name.Column]; c != nil && (best == nil || c.rowsOfValue() < best.rowsOfValue()) {
				best = c
			}
		}
	}
	return best
}

func (c *column) rowsOfValue() float64 {
	if c.unique || c.rows == 0 {
		return 1
	}
	if c.values.distinct == 0 {
		return min(c.rows, arrayValues)
	}
	return max(c.rows/c.values.distinct, 1)
}

// fanOut returns how many rows the conditions of the statement leave, if they leave any.
func (e *estimate) fanOut() float64 {
	if c := e.selective(); c != nil {
		return min(c.rowsOfValue(), rowsMax)
	}
	return rowsMax
}

// finds returns the chance that the conditions leave any row. Most issues have no label, for example.
func (e *estimate) finds() float64 {
	switch c := e.selective(); {
	case c != nil && c.rows == 0:
		return 0
	case c != nil && c.owner != nil && c.values.distinct > 0:
		return min(c.values.distinct/max(c.owner.rows, 1), 1)
	}
	return 1
}

// forgotten returns the chance that the proxy does not remember the shard of a row of t.
func (e *estimate) forgotten(t *table) float64 {
	if t == nil || t.rows == 0 {
		return 1
	}
	calls := max(t.calls, e.weight, 1)
	return max(t.rows*(1-math.Exp(-calls/t.rows))/calls, 1-cachedRows/t.rows)
}

// lookUp adds reads of the entries of t, and of the tables with which t is co-located. With countMisses, an empty table costs the reads that find nothing.
func (e *estimate) lookUp(t *table, reads float64, countMisses bool) {
	reads *= e.costs.service
	if e.load.spread += reads; t == nil {
		return
	}
	if countMisses && t.rows == 0 {
		e.load.spread += reads * missedLookUp
	}
	for o := e.layout.of(t); o.parent != nil; o = e.layout.of(o.parent.table) {
		if e.layout.of(o.parent.table).key != o.parent {
			e.load.spread += reads
		}
	}
}

// accesses adds the cost of the plan, which runs with some chance. It returns on how many shards its last text runs.
func (e *estimate) accesses(f *router.Footprint, chance float64) (shards float64) {
	gathered := 0.0 // the shards among which that of the final step is chosen
	for i, a := range f.Accesses {
		cost := chance
		if i == len(f.Accesses)-1 { // earlier texts only read
			cost *= e.costs.of(e.shape)
		}
		shards = 1
		switch a.Reach {
		case router.ReachAny:
			e.load.spread += cost
		case router.ReachFirst:
			e.load.first += cost
		case router.ReachEvery:
			shards = e.shards
			e.load.every += cost
		case router.ReachKeys:
			shards = e.byKeys(&a, chance, f.Try != nil && f.Try.LooksUp && !f.Try.Many)
			e.onKeys(e.named[a.Table], cost*shards)
		}
		if !a.Narrowed {
			gathered = min(gathered+shards, e.shards)
		}
	}
	if f.Final && (len(f.Accesses) > 1 || shards > 1) { // the shard with the lowest number runs it
		e.load.spread += finalStep * chance * (1 - gathered/e.shards)
		e.load.first += finalStep * chance * gathered / e.shards
	}
	return 1 + (shards-1)*chance
}

// byKeys adds the look-ups of an access whose values lead to its shards, and returns the number of shards.
// known says that a try has read the entry of the first value.
func (e *estimate) byKeys(a *router.Access, chance float64, known bool) float64 {
	t, keys := e.named[a.Table], float64(a.Values)
	switch {
	case a.Narrowed:
		keys = e.fanOut() * e.finds()
	case a.Values == 0:
		keys = arrayValues
	case e.inserts() && (t == nil || e.layout.of(t).key == nil || !e.layout.of(t).key.unique):
		keys = 1 + (keys-1)*furtherRowKeys
	}
	reads := chance * e.reached(keys)
	for _, read := range a.LookUps {
		switch of := e.named[read.Of]; {
		case read.Several: // the parent's entry, and its counterparts
			if e.load.spread += reads; !known {
				e.load.spread += reads * e.costs.service
			}
			keys *= e.fanOut()
		case e.inserts() && of != t: // the proxy remembers the shards of parents
			e.lookUp(of, reads*e.forgotten(of), false)
		case !known || a.Narrowed:
			e.lookUp(of, reads, true)
		}
	}
	return max(e.reached(keys), 1) // without values, one shard still checks the privileges
}

func (s *shape) inserts() bool { return len(s.Writes) == 1 && s.Writes[0].Rows > 0 }

// write adds what follows from a write of t that runs on some shards: its commit, its entries, and its foreign keys.
func (e *estimate) write(t *table, w *router.Write, shards float64) {
	o, commit := e.layout.of(t), twoPhases*e.costs.phase
	switch {
	case o.Kind().Replicated():
		e.load.every += commit
	case shards == e.shards: // each shard is asked whether it has written
		e.load.every++
	case shards > 1:
		e.load.spread += (shards - 1) * (commit + 1)
	}
	rows, whole := float64(max(w.Rows, 1)), w.Events != topology.OnUpdate
	changes := func(columns ...string) float64 {
		if whole {
			return 1
		}
		if slices.ContainsFunc(columns, func(c string) bool { return slices.Contains(w.Set, c) }) {
			return 1 / float64(len(w.Set)*len(w.Set)) // ORMs set all columns, also those that stay as they are
		}
		return 0
	}
	entries, reports := 0.0, false
	for _, u := range o.indexes {
		changed := changes(u.Columns...)
		entries, reports = entries+rows*changed, reports || changed > 0 || changes(o.key.name) > 0
	}
	if w.Events != topology.OnDelete { // new entries commit by themselves, ahead of their rows
		e.load.spread += e.reached(entries) * e.costs.service
	}
	if w.Events != topology.OnInsert {
		e.load.spread += entries * sweep
	}
	for _, l := range t.refers {
		if remote := e.remote(l) * changes(l.from.name); w.Events != topology.OnDelete && remote > 0 {
			e.onKeys(l.to.table, e.reached(remote*rows)*(parentWrites*e.costs.write+parentChecks+commit))
			if e.layout.of(l.to.table).key != l.to {
				e.lookUp(l.to.table, e.reached(remote*rows), false)
			}
		}
	}
	for _, l := range t.from {
		if remote := e.remote(l); w.Events&topology.OnDelete != 0 && remote > 0 {
			e.load.spread += e.reached(remote*min(l.from.rows/max(t.rows, 1), rowsMax)) * (e.costs.write + childChecks + commit)
			reports = true
		}
	}
	if reports {
		e.onKeys(t, report*min(shards, rows))
	}
}

// remote returns the chance that a foreign key of a row leads to another shard.
func (e *estimate) remote(l link) float64 {
	if e.layout.of(l.to.table).key == nil {
		return 0
	}
	return (1 - e.locality(l, e.layout)) * e.elsewhere() * (1 - l.from.values.null)
}
