package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// placer decides where a statement runs that has been read.
type placer struct {
	*reader
	result rowset // the result of the statement itself
	pieces bool   // make a Gather even if the rows need no final step
}

// place decides where the statement n runs. rows describes its result.
//
// For each reference to a sharded table it proves that rows of other shards do not matter. That is so where the table's shard key is one of
// some constants, or is equal, directly or by way of other columns, to a key that is. Where there is no constant, all tables must follow one
// of them by their shard keys; then each shard does its part of the statement.
func (a *placer) place(rows rowset, n *pg.Node) {
	locksOnFirst := false
	switch {
	case a.numbers != nil && a.top != nil && !a.t.Traits.Single:
		a.placeNumbers()
		return
	case a.numberedBy != nil && len(a.sharded) > 0:
		a.refuse(a.numberedBy)
	case len(a.copies) > 0:
		a.placeCopies(n)
	case a.t.Traits.Single:
		a.placeSingle()
	case len(a.sharded) == 0:
		a.t.Kind = Any
	case a.t.Traits.Temporary:
		a.placeWithTemporary()
	case a.gatherLocked():
		locksOnFirst = true
	default:
		a.placeSharded(rows)
	}
	if a.setting {
		a.placeSetting()
	}
	if len(a.t.Effects.Reservations) > 0 {
		a.placeReservations()
	}
	if a.t.Traits.First && a.t.Kind != Any && (!a.t.Traits.Single || a.t.across.gather == nil) {
		a.refuse(&Error{
			Code:    codeNotSupported,
			Message: a.firstBy + " runs on the first shard, the rest of the statement does not",
			Hint:    "Use it in a statement of its own.",
		})
	}
	if a.rowLocks != "" {
		a.placeRowLocks()
	}
	for _, t := range a.t.Tables {
		a.lockedCopies = a.lockedCopies || a.lockedQuery && t.Kind.Replicated()
	}
	switch {
	case !a.lockedCopies || a.t.Kind == All:
	case a.t.Kind == Any || locksOnFirst:
		a.t.Traits.First = true // two sessions that lock the same row must lock the same copy
	default:
		a.refuse(&Error{
			Code:    codeNotSupported,
			Message: "FOR UPDATE would lock the row of a reference table on one shard only",
			Hint:    "Name the sharded tables: FOR UPDATE OF …",
		})
	}
}

// placeReservations keeps a statement to one shard whose functions draw from sequences: that of its rows, or else the one that has the sequences.
func (a *placer) placeReservations() {
	why := "a function in it draws from sequence " + a.t.Effects.Reservations[0].Sequence
	switch a.t.Kind {
	case Any:
		a.t.Traits.First = true
	case Keyed:
		a.oneShard(why)
	default:
		a.refuse(&Error{
			Code: codeNotSupported, Message: "this statement would run on several shards, and " + why, Hint: "Call the function for one shard key at a time.",
		})
	}
}

// placeRowLocks makes the first shard take the advisory locks or notify, over the rows that are gathered there: all sessions meet on it.
func (a *placer) placeRowLocks() {
	if a.t.Kind == Keyed && a.t.gathersApart() { // the scans keep the keys
		a.t.Kind, a.t.Routing.keys = Scatter, nil
	}
	if a.t.Kind != Scatter || a.t.across.gather == nil {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "function " + a.rowLocks + " runs on the first shard, the rest of the statement does not",
			Hint: "Use it in a statement of its own.",
		})
		return
	}
	a.primary("function " + a.rowLocks + " is of one session or server")
	a.t.Traits.First, a.t.Traits.Write, a.t.State.Pin = true, true, a.rowPins
}

// placeCopies places a statement that writes reference tables. Every shard runs it, so every shard must come to the same rows.
func (a *placer) placeCopies(n *pg.Node) {
	a.t.Kind = All
	table := quoteName(a.copies[0].Name)
	other := ""
	if len(a.sharded) > 0 {
		other = "sharded table " + quoteName(a.sharded[0].table.Name)
	} else if a.t.Traits.Temporary {
		other = "a temporary table"
	} else if a.t.Traits.Single {
		other = a.singleBy
	}
	if other != "" {
		a.refuse(&Error{
			Code:    codeNotSupported,
			Message: "a statement cannot write reference table " + table + " and use " + other,
			Hint:    "Read the rows first, then write the reference table with constants.",
		})
		return
	}
	a.movingTimes()
	a.diverge(a.unordered)
	write := n
	if a.writesView { // its names and its command may be others than those for the table
		write = nil
	}
	for _, t := range a.copies {
		if a.acts(write, t) {
			a.refuse(&Error{
				Code:    codeNotSupported,
				Message: "the copies of the tables that refer to reference table " + quoteName(t.Name) + " would come to differ",
				Detail:  "Its foreign keys change rows there, and triggers fire for them on each shard.",
				Hint:    "Give the foreign keys NO ACTION, and change the rows that refer to it in a statement of their own.",
			})
			return
		}
		if list, known := t.Fired(fires(write)); len(list) > 0 || !known {
			a.diverge("table " + quoteName(t.Name) + " has triggers, which may do something else on each shard")
		}
	}
	if a.diverges == "" {
		if a.planUniformWrite(n); a.refusal == nil && n != nil && sqltree.Contains(n, parsesTime) {
			a.replay(n)
		}
		return
	}
	if hint := a.replay(n); hint != "" {
		a.refuse(&Error{
			Code:    codeNotSupported,
			Message: "the copies of reference table " + table + " would come to differ",
			Detail:  upper(a.diverges) + ".",
			Hint:    hint,
		})
	}
}

// parsesTime reports whether an expression may read a computed text as a time. That text may be "now".
func parsesTime(n *pg.Node) bool {
	if c := n.GetTypeCast(); c != nil {
		return timeTypeNames[sqltree.Last(sqltree.Names(c.TypeName.Names))] && c.Arg.GetAConst() == nil && c.Arg.GetParamRef() == nil
	}
	f := n.GetFuncCall()
	name := sqltree.Last(sqltree.Names(f.GetFuncname()))
	return timeTypeNames[name] && len(f.Args) == 1 || strings.HasPrefix(name, "json") && strings.Contains(name, "_record")
}

var timeTypeNames = wordSet("date time timetz timestamp timestamptz daterange tsrange tstzrange datemultirange tsmultirange tstzmultirange")

// movingTimes notes a divergence where a text such as 'now' stands in the statement and something can read it as a time.
func (a *placer) movingTimes() {
	timed := a.timed
	for _, t := range a.t.Tables {
		for _, c := range t.Columns {
			timed = timed || sqltext.MayHoldTime(c.Type)
		}
	}
	const why = "a text may stand for the current time, which differs between shards"
	if timed && a.timeInBody {
		a.diverge(why)
	}
	for _, l := range a.lits {
		if !timed || l.Kind == sqltext.Integer || l.Kind == sqltext.Decimal {
			continue
		}
		a.cacheable = false // it depends on the value
		if s, ok := l.Text(a.sql, nil); !ok || sqltext.MovingTime(string(s)) {
			a.diverge(why)
		}
	}
}

// placeSharded places a statement that reads or writes sharded tables.
func (a *placer) placeSharded(rows rowset) {
	a.settle()
	reach := make([]map[*node]bool, len(a.sharded))
	for i, r := range a.sharded {
		reach[i] = reached(r.place())
	}
	a.findByIndex(reach)
	free := a.groups(reach)
	several := free != nil || len(a.t.Routing.keys) != 1 || a.t.Routing.keys[0].many() || a.rowLocks != ""
	if several {
		rows = a.planFinalStep(rows, reach)
	}
	root := driver(rows.drives, reach)
	if several {
		a.t.Routing.Several = a.several(free, root != nil || driver(a.sharded, reach) != nil)
	}
	if a.part != nil && a.last != nil {
		a.findDriver(reach)
	}
	switch {
	case several && (root == nil || a.single != "" || a.pieces && a.union != nil) && a.gather():
		a.t.Routing.Combine = true
		a.t.across.gather.setMerge(a.mergeUnion(reach))
	case free == nil && root == nil && a.visits != "" && a.single == "":
		a.t.Refusal.Reason = differentShards()
	case root == nil || a.single != "":
		why := a.single
		if why == "" {
			why = rows.why
		}
		if why == "" && a.visits != "" {
			why = a.visits + " needs them together"
		}
		if why == "" {
			why = "its tables are not all joined by their shard keys"
		}
		a.t.Refusal.Reason = &Error{
			Code: codeNotSupported, Message: "this statement would need rows of several shards: " + why,
			Hint: a.advice(),
		}
	case len(a.written) > 0 && several:
		a.t.Refusal.Reason = differentShards()
	default:
		a.t.Routing.Combine = true
		if a.t.across.gather == nil {
			a.t.across.anchor = a.anchor(rows.drives, reach)
		}
	}
	if free != nil && a.t.Routing.Combine {
		a.t.Routing.keys = nil
	}
	switch {
	case free == nil:
		a.t.Kind = Keyed
	case len(a.t.Routing.keys) == 0 && a.t.Routing.Combine:
		a.t.Kind = Scatter
	case len(a.t.Routing.keys) == 0 && driver(a.sharded, reach) != nil:
		a.refuse(a.t.Refusal.Reason)
	default:
		a.t.Routing.keys = nil
		refused := &Error{
			Code:    codeNotSupported,
			Message: "the statement does not tell on which shard the rows of " + quoteName(free.name) + " are",
			Detail:  "Table " + quoteName(free.table.Name) + " is sharded by " + quoteName(free.table.KeyColumn()) + ".",
			Hint:    a.advice(),
		}
		if free.within != "" {
			refused.Detail += " " + upper(free.within) + " uses it."
			refused.Hint = "Give " + free.within + " an argument with the shard key, and a condition such as " + keyOf(free) + " = … on it."
		}
		a.refuse(refused)
	}
}

// placeWithTemporary places a statement that uses temporary tables beside sharded ones. The rows of the sharded tables are gathered, and the
// backend that has the temporary tables runs the statement over them. So it does not matter which shard that is.
func (a *placer) placeWithTemporary() {
	if a.gather() {
		a.t.Kind, a.t.Routing.Combine = Scatter, true
		a.t.across.gather.spread = a.spread()
		return
	}
	a.refuse(&Error{
		Code: codeNotSupported, Message: "this statement would need rows of several shards: " + a.single,
		Hint: "Copy the rows of " + quoteName(a.sharded[0].table.Name) + " into a temporary table first: INSERT … SELECT.",
	})
}

// several gives the reason why the statement may need several shards, and a hint at the condition that would leave one. free is a table that
// no constant places, nil if each has one. together says that each shard can do its part of the statement.
func (a *placer) several(free *relation, together bool) *Error {
	var keys []string
	lives := false // some rows are co-located with others, so a join by the shard keys would mean nothing
	for _, r := range a.sharded {
		lives = lives || r.home != nil
		if key := keyOf(r); !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	switch {
	case !together && lives:
		return &Error{Message: "its tables have rows on different shards", Hint: "Give each table a condition of its own that leaves few rows."}
	case !together && len(keys) > 1:
		return &Error{
			Message: "its tables are not all joined by their shard keys",
			Hint:    "Join them by " + strings.Join(keys, " = ") + ", and give one of these a value.",
		}
	case free == nil:
		return &Error{Message: "its keys may be on several shards", Hint: "Ask for one value of " + keys[0] + " at a time."}
	}
	return &Error{
		Message: "no condition gives the shard key of " + quoteName(free.name) + " a value",
		Hint:    "Add one wherever it is read, such as " + keyOf(free) + " = …",
	}
}

func keyOf(r *relation) string { return quoteName(r.name) + "." + quoteName(r.table.KeyColumn()) }

// reach adds to seen n and all nodes that n follows, directly or not.
func (n *node) reach(seen map[*node]bool) {
	if seen[n] {
		return
	}
	seen[n] = true
	for _, other := range n.follows {
		other.reach(seen)
	}
}

// reached gives n and all nodes that n follows.
func reached(n *node) map[*node]bool {
	seen := map[*node]bool{}
	n.reach(seen)
	return seen
}

// groups fills Routing.keys with the constants that place the tables: one set of constants that places all tables, or else one set for each
// table. It returns a table that no constant places, nil if there is none.
func (a *placer) groups(reach []map[*node]bool) (free *relation) {
	var best keySet
	for n := range reach[0] {
		if inAll(n, reach) {
			best = better(best, n.smallest())
		}
	}
	if best != nil && len(a.written) == 0 {
		a.t.Routing.keys = []keySet{best}
		return nil
	}
	for i, r := range a.sharded {
		var best keySet
		for n := range reach[i] {
			best = better(best, n.smallest())
		}
		if best == nil {
			free = r
			continue
		}
		a.t.Routing.addKeys(best)
	}
	for _, set := range a.written {
		a.t.Routing.addKeys(set)
	}
	return free
}

func inAll(n *node, reach []map[*node]bool) bool {
	for _, seen := range reach {
		if !seen[n] {
			return false
		}
	}
	return true
}

// smallest gives the set of constants that limits n most, nil if no set does.
func (n *node) smallest() (best keySet) {
	for _, set := range n.among {
		best = better(best, set)
	}
	return best
}

// better chooses between two sets of constants: a single value before several, then the smaller set, then the one that stands first in the
// statement. So the choice does not depend on the order of a map.
func better(x, y keySet) keySet {
	switch {
	case x == nil:
		return y
	case y == nil:
		return x
	case x.many() != y.many():
		if y.many() {
			return x
		}
		return y
	case len(x) != len(y):
		if len(y) < len(x) {
			return y
		}
		return x
	case y[0].before(x[0]):
		return y
	}
	return x
}

func (s keySource) before(o keySource) bool {
	if s.origin != o.origin {
		return s.origin < o.origin
	}
	return s.index < o.index
}

// addKeys adds a set of keys to Routing.keys, unless it is there already.
func (r *Routing) addKeys(set keySet) {
	for _, other := range r.keys {
		if len(other) == len(set) && &other[0] == &set[0] || len(set) == 1 && len(other) == 1 && set[0] == other[0] {
			return
		}
	}
	r.keys = append(r.keys, set)
}

// driver finds a table in drives that all tables of the statement follow by their shard keys (reach has what each of them follows). Each row
// of such a table gives its own rows of the result. So the shards can do their parts, and the result is all parts one after another.
func driver(drives []*relation, reach []map[*node]bool) *relation {
	for _, r := range drives {
		if drivesAll(r, reach) {
			return r
		}
	}
	return nil
}

// drivesAll reports whether all tables follow r. Where r stands for a UNION ALL, the tables of each arm must follow a table that drives that
// arm.
func drivesAll(r *relation, reach []map[*node]bool) bool {
	if r.arms != nil {
		for _, of := range r.arms {
			if of.tables > len(reach) || driver(of.drives, reach[:of.tables]) == nil {
				return false
			}
			reach = reach[of.tables:]
		}
		return len(reach) == 0
	}
	return r.table != nil && r.table.Kind.ByKey() && inAll(r.place(), reach)
}

// advice gives a hint that names a condition with which the statement would run.
func (a *placer) advice() string {
	r := a.sharded[0]
	if r.within != "" {
		return "Give " + r.within + " an argument with the shard key, and a condition such as " + keyOf(r) + " = … on it. Or send its query by itself."
	}
	if a.itself && strings.HasPrefix(a.single, "column ctid ") {
		return "Use the primary key, or ctid IN (SELECT ctid FROM the same table …). Compare two ctids only in a join by " + keyOf(r) + "."
	}
	if a.locks && a.top != nil && a.top.LimitCount != nil && failsLocked(a.top) {
		return "Leave NOWAIT out, or add a condition on the primary key, or on the shard key, such as " + keyOf(r) + " = …"
	}
	return "Add a condition on the shard key, such as " + keyOf(r) + " = …"
}

func differentShards() *Error {
	return &Error{
		Code: codeNotSupported, Message: "the keys of this statement are on different shards",
		Hint: "Run it once for each key, or join the tables by their shard keys.",
	}
}

// places gives a table that drives the statement and satisfies ok. For a UNION ALL it gives one table for each arm, and nothing where an arm
// has none.
func places(drives []*relation, reach []map[*node]bool, ok func(*relation) bool) []*relation {
	for _, r := range drives {
		if !drivesAll(r, reach) {
			continue
		}
		if r.arms == nil {
			if ok(r) {
				return []*relation{r}
			}
			continue
		}
		var list []*relation
		rest := reach
		for _, of := range r.arms {
			one := places(of.drives, rest[:of.tables], ok)
			if one == nil {
				return nil
			}
			list, rest = append(list, one...), rest[of.tables:]
		}
		return list
	}
	return nil
}
