package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// tryPlanner makes the Try of a statement that has been placed. It proves, table by table, that the rows that matter are on one shard:
//
//	by a shard key     a constant gives the key, or the table follows one that is proven    no check
//	by a unique value  constants give it, or a column of a table that is proven             check: the shard has a row for each such value
//	by a foreign key   the same                                                             check: it has each parent, with all its children
//
// The checks are queries of their own over the tables, made of the facts alone (facts.go). So it does not matter where in the statement a table stands.
type tryPlanner struct {
	*placer
	try    *Try
	writes []tryWrite

	here        map[*relation]bool   // all its rows that matter are on the shard, if the checks hold
	bounds      map[*relation]string // of such a table: a condition that these rows meet, and few others
	bounded     []*relation          // the tables with bounds, in the order in which they got them
	checks      []string
	joins       bool // a check takes its values from a table
	allowsNoRow bool // a check also holds where the table has no such row
	many        bool // a check looks for several constants

	byOneValue []*relation // the tables that a check finds by one unique value, or by one parent
}

// tryWrite is an UPDATE or DELETE in the statement.
type tryWrite struct {
	target   *pg.RangeVar
	relation *relation
	set      []*pg.Node
	nested   bool // it stands in WITH
}

// planTry gives the statement n its Try, if one shard can check that it has all rows.
func (a *placer) planTry(n *pg.Node) {
	p := &tryPlanner{placer: a, try: &Try{Found: new(Odds), Guessed: new(Odds)}, here: map[*relation]bool{}, bounds: map[*relation]string{}}
	if !p.mayTry() || !p.findWrites(n) || !p.prove() || len(p.checks) == 0 {
		return
	}
	try := p.try
	try.Direct = len(try.keys) == 0 && len(p.checks) == 1 && !try.Children
	try.Single, try.Unconfirmed = try.Direct && !p.many, true
	if len(p.checks) > 1 || try.Children || p.allowsNoRow || p.many || p.joins || !p.givesOwnRows(n) {
		if try.text = p.write(allOf(p.checks)); try.text == nil {
			return
		}
		try.Unconfirmed = len(p.writes) > 0
	}
	a.t.across.try = try
	p.noteFollowing(n)
	a.noteMixedParams(a.t)
}

// mayTry reports whether the statement does nothing but read and write rows of tables, which any shard can do.
func (a *tryPlanner) mayTry() bool {
	t := a.t
	return (t.Kind == Keyed || t.Kind == Scatter) && t.DDL == nil && !a.env.Asks && a.rewritable() &&
		(len(t.Routing.Indexes()) > 0 || t.Kind == Scatter) && len(a.sharded) > 0 && len(a.copies)+len(a.written)+len(t.Refusal.Unknown)+len(t.Notices) == 0 &&
		a.visits == "" && a.rowLocks == "" && !t.Traits.First && !t.Traits.Single && !t.Traits.Temporary && !t.State.Changes() && len(t.Effects.Numbers) == 0
}

// findWrites lists the writes of statement n. It returns false if one of them cannot be tried.
func (a *tryPlanner) findWrites(n *pg.Node) bool {
	with := n.GetSelectStmt().GetWithClause()
	if n.GetUpdateStmt() != nil {
		with = n.GetUpdateStmt().WithClause
	} else if n.GetDeleteStmt() != nil {
		with = n.GetDeleteStmt().WithClause
	}
	for _, c := range with.GetCtes() {
		if e := c.GetCommonTableExpr(); e.SearchClause != nil || e.CycleClause != nil || !a.addWrite(e.Ctequery, true) {
			return false
		}
	}
	return a.addWrite(n, false) && (len(a.writes) == 0 || a.top == nil || tokensOf(a.sql).beginsWith("with"))
}

func (t *tokens) beginsWith(word string) bool {
	t.advance()
	return t.is(word)
}

// addWrite notes n if it is a write. It returns false if n would have an effect after a miss, or is not certain to be exact after a hit.
func (a *tryPlanner) addWrite(n *pg.Node, nested bool) bool {
	w := tryWrite{nested: nested}
	var where *pg.Node
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt:
		return true
	case *pg.Node_UpdateStmt:
		w.target, w.set, where = v.UpdateStmt.Relation, v.UpdateStmt.TargetList, v.UpdateStmt.WhereClause
	case *pg.Node_DeleteStmt:
		w.target, where = v.DeleteStmt.Relation, v.DeleteStmt.WhereClause
	default:
		return false
	}
	at := slices.IndexFunc(a.sharded, func(r *relation) bool { return r.spot != nil && r.spot.v == w.target })
	if at < 0 || a.writesView {
		return false
	}
	w.relation = a.sharded[at]
	if nested && slices.ContainsFunc(w.set, func(n *pg.Node) bool { return n.GetResTarget().Name == w.relation.table.KeyColumn() }) {
		return false // the row may have to leave the shard
	}
	triggers, known := w.relation.table.Fired(fires(n))
	a.writes = append(a.writes, w)
	return known && !slices.ContainsFunc(triggers, func(t topology.Trigger) bool { return !t.Each }) && onlySemiJoins(n, where)
}

// onlySemiJoins reports whether PostgreSQL runs all sub-queries of a write as joins. It would run any other one again for the newest version of a row whose
// lock it has waited for, and the checks have not seen that version.
func onlySemiJoins(n, where *pg.Node) bool {
	others := 0
	sqltree.Walk(n, func(n *pg.Node) {
		if isSubLink(n) {
			others++
		}
	})
	for _, c := range conjuncts(where) {
		if b := c.GetBoolExpr(); b.GetBoolop() == pg.BoolExprType_NOT_EXPR && b.Args[0].GetSubLink().GetSubLinkType() == pg.SubLinkType_EXISTS_SUBLINK {
			c = b.Args[0]
		}
		switch s := c.GetSubLink(); s.GetSubLinkType() {
		case pg.SubLinkType_ANY_SUBLINK:
			others--
		case pg.SubLinkType_EXISTS_SUBLINK:
			q := s.Subselect.GetSelectStmt()
			if q.WithClause == nil && q.Larg == nil && q.LimitOffset == nil && q.HavingClause == nil &&
				!sqltree.Contains(s.Subselect, func(n *pg.Node) bool { return n.GetFuncCall() != nil }) {
				others--
			}
		}
	}
	return others == 0
}

// givesOwnRows reports whether statement n gives or changes a row only for a row of its one table, and has had no effect if it counts none. A trigger may
// write other rows in place of its own.
func (a *placer) givesOwnRows(n *pg.Node) bool {
	if len(a.sharded) > 1 || n.GetSelectStmt() == nil && a.sharded[0].table.Triggers ||
		sqltree.Contains(n, func(n *pg.Node) bool { return isSubLink(n) || n.GetCommonTableExpr() != nil }) {
		return false
	}
	s := a.top
	return s == nil || a.last != nil && len(s.FromClause) == 1 && s.FromClause[0].GetRangeVar() == a.sharded[0].spot.v &&
		!a.last.scope.level.aggregate && s.HavingClause == nil && !groupingSets(s)
}

// prove reports whether all tables are on one shard if the checks hold.
func (a *tryPlanner) prove() bool {
	for _, r := range a.sharded {
		if set := constantsOf(reached(r.place())); set != nil {
			a.here[r] = true
			a.addKeys(set)
		}
	}
	if a.relocation != nil && !a.keepsRows() {
		return false
	}
	for {
		a.followKeys()
		left := slices.DeleteFunc(slices.Clone(a.sharded), func(r *relation) bool { return a.here[r] })
		if len(left) == 0 {
			return true
		}
		r := a.checkOne(left)
		if r == nil {
			return false
		}
		a.here[r] = true
	}
}

// checkOne adds the check that proves one of some tables, and returns that table, or nil.
// Constants come first: their checks cost least, and they may lead to the shard.
// A statement that locks rows gets no other checks: after a wait for a lock, a row may have other values than in the snapshot.
func (a *tryPlanner) checkOne(tables []*relation) *relation {
	type way = func(r *relation, joins bool) bool
	for _, ways := range [][]way{{a.byUnique, a.byKey}, {a.byParent}} {
		for _, joins := range []bool{false, !a.locks} {
			for _, by := range ways {
				if i := slices.IndexFunc(tables, func(r *relation) bool { return a.readable(r) && by(r, joins) }); i >= 0 {
					return tables[i]
				}
			}
		}
	}
	return nil
}

func (a *tryPlanner) addKeys(set keySet) {
	if !slices.ContainsFunc(a.try.keys, func(other keySet) bool { return slices.Equal(set, other) }) {
		a.try.keys, a.try.finder = append(a.try.keys, set), nil
	}
}

// keepsRows reports whether the new shard key of an UPDATE can be proven to belong to the shard. Many ORMs set all columns of a row, also the unchanged key.
func (a *tryPlanner) keepsRows() bool {
	to := a.relocation.to
	switch {
	case to == nil:
		return false
	case to[0].home == nil:
		a.addKeys(to)
		return true
	}
	r := a.writes[len(a.writes)-1].relation
	parent := keySet{to[0]}
	parent[0].home = nil
	return a.spelled(parent) && a.check(r, []int{r.table.Key}, []keySet{parent}, to[0].home)
}

// followKeys proves the tables that follow proven ones by their shard keys, and gives proven tables their bounds.
func (a *tryPlanner) followKeys() {
	for more := true; more; {
		more = false
		for _, r := range a.sharded {
			near := reached(r.place())
			if !a.here[r] && slices.ContainsFunc(a.sharded, func(o *relation) bool { return a.here[o] && near[o.place()] }) {
				a.here[r], more = true, true
			}
			if a.here[r] && a.bounds[r] == "" && a.bound(r) {
				more = true
			}
		}
	}
}

// byUnique adds the check that the shard has the row of r for each unique value, and reports whether it could. joins is as for valuesOf.
func (a *tryPlanner) byUnique(r *relation, joins bool) bool {
	return len(r.table.Parts) == 0 && slices.ContainsFunc(r.table.Uniques, func(u topology.Unique) bool {
		if u.Partial || u.Late || u.Repeats() || slices.Contains(u.Columns, r.table.KeyColumn()) || !a.schema.Holds(r.table, &u) {
			return false
		}
		var finder *Finder
		if entries := a.schema.Entries(r.table, &u); entries != nil {
			finder = &Finder{entries, r.table}
		}
		columns := columnIndexes(r.table, u.Columns)
		sets, ok := a.valuesOf(r, columns, joins)
		before := a.try.finder
		if !ok || !a.check(r, columns, sets, finder) {
			return false
		}
		if len(columns) > 1 {
			a.orByParent(r, columns, before)
		}
		return true
	})
}

// orByParent lets the last check, which is for the unique columns of r, also hold by byParent for one of these. A value that no row has is then no miss.
// The parent leads to the shard, unless the finder from before that check does.
func (a *tryPlanner) orByParent(r *relation, columns []int, before *lookup) {
	own, last := a.try.finder, len(a.checks)-1
	a.try.finder = before
	for i := range r.table.ForeignKeys {
		f := &r.table.ForeignKeys[i]
		column := r.table.ColumnIndex(f.Columns[0])
		if !slices.Contains(columns, column) {
			continue
		}
		if set := a.limits(r.columns[column].node); set != nil && a.checkChildren(r, f, column, set) {
			a.checks = append(a.checks[:last], "("+a.checks[last]+" OR "+a.checks[last+1]+")")
			break
		}
	}
	if a.try.finder == nil && len(a.try.keys) == 0 {
		a.try.finder = own
	}
}

// byKey is byUnique for the shard key: all rows of a key are where one of them is.
func (a *tryPlanner) byKey(r *relation, joins bool) bool {
	columns := []int{r.table.Key}
	sets, ok := a.valuesOf(r, columns, joins)
	return ok && a.check(r, columns, sets, a.finder(r.table))
}

// byParent adds the check that the shard has the parent for each value of a foreign key of r, and all children of these parents.
func (a *tryPlanner) byParent(r *relation, joins bool) bool {
	for i := range r.table.ForeignKeys {
		f := &r.table.ForeignKeys[i]
		column := r.table.ColumnIndex(f.Columns[0])
		if sets, ok := a.valuesOf(r, []int{column}, joins); ok && a.checkChildren(r, f, column, sets[0]) {
			return true
		}
	}
	return false
}

// valuesOf returns the constants to which each of some columns is limited. With joins a column may have none, as it may follow a table.
func (a *tryPlanner) valuesOf(r *relation, columns []int, joins bool) (sets []keySet, ok bool) {
	for _, i := range columns {
		if i < 0 || r.columns[i].node == nil {
			return nil, false
		}
		set := a.limits(r.columns[i].node)
		if sets = append(sets, set); set == nil && !joins {
			return nil, false
		}
	}
	return sets, true
}

func columnIndexes(table *topology.Table, names []string) []int {
	list := make([]int, len(names))
	for i, name := range names {
		list[i] = table.ColumnIndex(name)
	}
	return list
}

// readable reports whether a check may read r: the statement itself names the table, so the client has the rights for the columns that it compares.
func (a *tryPlanner) readable(r *relation) bool {
	if r.spot == nil || r.within != "" {
		return false
	}
	table, _ := a.table(r.spot.v)
	return table == r.table
}
