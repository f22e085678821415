package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// noteSideEffects notes what a write of table may change beside its rows: entries of global indexes, and what triggers do. set are the columns of an UPDATE.
func (a *reader) noteSideEffects(table *topology.Table, event topology.TriggerEvents, set []*pg.Node) {
	if table == nil {
		return
	}
	columns := make([]string, len(set))
	for i, n := range set {
		columns[i] = n.GetResTarget().GetName()
	}
	a.t.Following.Waits = a.t.Following.Waits || event != topology.OnInsert
	a.triggering().fire(table, event, columns...)
	a.triggering().fireBehind(table, event == topology.OnDelete, columns)
	if event != topology.OnDelete {
		a.rowWork().check(table)
	}
	a.t.Effects.Reports = a.t.Effects.Reports || a.schema.Reports(table, event, columns)
	if a.bodies > 0 {
		a.writeInBody(table, event, columns)
	}
	refers := a.schema.Refers(table, event, columns)
	a.t.Effects.Refers = a.t.Effects.Refers || refers
	a.t.Effects.Reports = a.t.Effects.Reports || refers && a.bodies > 0 // a function may catch the error by which the proxy learns that a key is missing
}

// gives notes that column i of a new or updated row gets another value than its default: see topology.Drawn.
func (a *reader) gives(table *topology.Table, i int) {
	if i < 0 {
		return
	}
	drawn := func(l *Reservation) bool { return l.Sequence == table.Columns[i].Draws }
	if a.bodies > 0 && slices.ContainsFunc(a.t.Effects.Reservations, drawn) { // the function has taken the number from the column's sequence
		return
	}
	if a.catching != 0 && a.schema.Draws(table, table.Columns[i].Name) {
		a.handles(codeUniqueViolation, table)
	}
	for _, d := range a.schema.Compared(table, table.Columns[i].Name) {
		a.t.Effects.addGiven(d)
	}
}

// addGiven adds an index to Effects.Gives.
func (e *Effects) addGiven(d topology.Drawn) {
	i := slices.IndexFunc(e.Gives, func(other topology.Drawn) bool { return other.Unique == d.Unique && other.Table == d.Table })
	if i < 0 {
		e.Gives, e.Reports = append(e.Gives, d), true
	} else if d.Arbiter {
		e.Gives[i].Arbiter = true
	}
}

func (a *reader) updateStmt(s *pg.UpdateStmt, outer *scope, env *cteEnv, lv *level) rowset {
	env = a.with(s.WithClause, outer, env)
	sc := &scope{parent: outer, level: lv, ctes: env}
	w := a.target(s.Relation, topology.OnUpdate)
	set := w.through.targets(s.TargetList)
	sc.items = []*item{w.item}
	a.noteSideEffects(w.table, topology.OnUpdate, set)
	rows := rowset{drives: w.drives}
	a.fromList(s.FromClause, sc, &rows)
	if len(s.FromClause) > 0 {
		a.diverge("UPDATE … FROM may take another of several matching rows on each shard")
	}
	a.condition(s.WhereClause, sc, all)
	a.assignments(set, sc, w, lv.top)
	a.insteadOfChange(w, topology.OnUpdate, set, sc)
	a.returning(s.ReturningList, w.returned(set, sc), &rows)
	return rows
}

func (a *reader) deleteStmt(s *pg.DeleteStmt, outer *scope, env *cteEnv, lv *level) rowset {
	env = a.with(s.WithClause, outer, env)
	sc := &scope{parent: outer, level: lv, ctes: env}
	w := a.target(s.Relation, topology.OnDelete)
	sc.items = []*item{w.item}
	a.noteSideEffects(w.table, topology.OnDelete, nil)
	rows := rowset{drives: w.drives}
	a.fromList(s.UsingClause, sc, &rows)
	a.condition(s.WhereClause, sc, all)
	a.insteadOfChange(w, topology.OnDelete, nil, sc)
	a.returning(s.ReturningList, w.returned(nil, sc), &rows)
	return rows
}

// returning reads RETURNING. A condition on its rows does not change which rows are written.
func (a *reader) returning(list []*pg.Node, sc *scope, rows *rowset) {
	if sc.level.top {
		a.t.Traits.Returns = len(list) > 0
	}
	a.targets(list, sc, rows)
	for i := range rows.columns {
		rows.columns[i].filters, rows.columns[i].nulled = false, true
	}
}

// assignments reads a SET list. It refuses another value for the shard key unless moves is true, which says that the statement can move rows
// to other shards.
func (a *reader) assignments(list []*pg.Node, sc *scope, w *writeTarget, moves bool) {
	table := w.table
	if w.through != nil && slices.ContainsFunc(list, hasDefault) {
		a.viewDefaults(w.through, nil)
	}
	for _, n := range list {
		t := n.GetResTarget()
		a.expression(n, sc)
		if table == nil {
			continue
		}
		i := table.ColumnIndex(t.Name)
		if i < 0 {
			a.unknownColumn(table, t.Name)
		}
		if i >= 0 && len(t.Indirection) == 0 {
			a.noteParamType(t.Val, topology.KeyTypeOf(table.Columns[i].Type), false)
		}
		if t.Val.GetSetToDefault() != nil && i >= 0 {
			a.defaulted(table, i)
		} else {
			a.gives(table, i)
		}
		switch {
		case !table.Kind.ByKey() || i != table.Key || i < 0:
		case moves:
			a.setsKey(table, assigned(t), sc, w.row.key())
		case a.sameKey(t.Val, sc, w.row.key()):
		case a.merging != nil && a.bodies == 0 && (a.oneRow || t.Val.GetColumnRef() != nil) && a.writesKey(table, t.Val, sc):
			a.t.Routing.takesKey = true
		case !a.writesView || a.bodies == 0 || !a.writesKey(table, t.Val, sc): // an INSTEAD OF trigger often sets all columns
			a.refuse(changedKey(table))
		}
	}
}

func changedKey(table *topology.Table) *Error {
	return &Error{
		Code:    codeNotSupported,
		Message: "the shard key " + quoteName(table.Name) + "." + quoteName(table.KeyColumn()) + " cannot be updated",
		Hint:    "Delete the row and insert it with its new key.",
	}
}

// sameKey reports whether v is certain to be the value that key already has: the key column itself, or the constant that the statement's
// condition compares it with.
func (a *reader) sameKey(v *pg.Node, sc *scope, key *node) bool {
	if ref, ok := sc.resolve(v); ok {
		return ref.node == key
	}
	s, ok := a.constant(v, key.keyType)
	if !ok || s.origin == fromNull {
		return false
	}
	for _, set := range key.among {
		if len(set) != 1 || set[0].origin != s.origin || set[0].negative != s.negative {
			continue
		}
		switch s.origin {
		case fromParam:
			if set[0].index == s.index {
				return true
			}
		case fromLiteral:
			a.cacheable = false // it depends on the values
			if a.literalText(s.index) == a.literalText(set[0].index) {
				return true
			}
		case fromHash:
			if set[0].hash == s.hash {
				return true
			}
		}
	}
	return false
}

// defaulted notes that column i of a new or updated row gets its default.
func (a *reader) defaulted(table *topology.Table, i int) {
	c := &table.Columns[i]
	if c.Calls != "" && !c.Sequence {
		unique := ""
		if slices.ContainsFunc(table.Uniques, func(u topology.Unique) bool {
			return u.IsOn([]string{c.Name}) && !u.Partial && a.schema.Holds(table, &u)
		}) {
			unique = c.Name
		}
		a.rowWork().compute(table, "the default of column "+quoteName(c.Name), c.Calls, unique, "Give the value in the statement.")
	}
	switch {
	case table.Kind.OnFirstShard() && c.Sequence && !a.oneRow:
		a.drawn = append(a.drawn, c.Draws)
	case a.bodies == 0 && a.disturbs(c.Computes):
		a.undrawn = true
		a.refuse(errCurrentDefault)
	case a.copying && c.Sequence:
		a.numbers = append(a.numbers, c.Draws)
		a.diverge("column " + quoteName(c.Name) + " draws from a sequence")
	case a.bodies > 0 && table.Kind.ByKey() && c.Draws != "":
		a.reserve(Draw{Sequence: c.Draws, Identity: c.Identity})
	case a.bodies > 0 && table.Kind.ByKey() && c.Computes != "":
		tree, err := pg.Parse("SELECT " + c.Computes)
		if err != nil { // PostgreSQL may be newer than our grammar
			a.refuse(&Error{
				Code: codeNotSupported, Message: "the default of column " + quoteName(c.Name) + " cannot be analysed", Hint: "Give the value in the statement.",
			})
			return
		}
		a.expressions(tree.Stmts[0].Stmt.GetSelectStmt().TargetList, &scope{level: &level{}})
	case table.Kind != topology.View && c.Sequence:
		a.refuseDraw(&Error{
			Code: codeNotSupported,
			Message: "column " + quoteName(table.Name) + "." + quoteName(c.Name) +
				" draws from a sequence, which is only supported for INSERT … VALUES by itself",
			Hint: "Give the value in the statement, or use a uuid column with gen_random_uuid().",
		})
	case table.Kind.Replicated() && (c.Default == topology.Volatile || c.Default == topology.Stable):
		a.diverge("the default of column " + quoteName(c.Name) + " may give something else on each shard")
	}
}

// mergeStmt reads MERGE as a join of its target and source. The join keeps source rows without a partner if the MERGE has an action for them.
func (a *reader) mergeStmt(s *pg.MergeStmt, outer *scope, env *cteEnv, lv *level) rowset {
	env = a.with(s.WithClause, outer, env)
	sc := &scope{parent: outer, level: lv, ctes: env}
	target := a.target(s.Relation, 0)
	it, table, ok := target.item, target.table, target.table != nil
	for _, r := range it.drives {
		if r.spot != nil {
			r.spot.merges = true
		}
	}
	source := a.from(s.SourceRelation, sc)
	sc.items = []*item{it, source}
	filtered := left | right
	rows := rowset{drives: append(it.drives[:len(it.drives):len(it.drives)], source.drives...), why: source.why}
	for _, n := range s.MergeWhenClauses {
		switch n.GetMergeWhenClause().MatchKind {
		case pg.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_TARGET:
			filtered &^= right
			rows.drives = source.drives
		case pg.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_SOURCE:
			filtered &^= left
			a.alone("MERGE … WHEN NOT MATCHED BY SOURCE over several shards is not supported")
		}
	}
	a.condition(s.JoinCondition, sc, filtered)
	if ok && lv.top && (table.Kind.ByKey() || table.Kind.Replicated()) {
		a.merging = mergingBy(s, sc, table)
	}
	for _, n := range s.MergeWhenClauses {
		w := n.GetMergeWhenClause()
		a.expression(w.Condition, sc)
		switch w.CommandType {
		case pg.CmdType_CMD_DELETE:
			a.noteSideEffects(table, topology.OnDelete, nil)
		case pg.CmdType_CMD_UPDATE:
			a.noteSideEffects(table, topology.OnUpdate, w.TargetList)
			a.assignments(w.TargetList, sc, target, false)
		case pg.CmdType_CMD_INSERT:
			a.noteSideEffects(table, topology.OnInsert, nil)
			a.expressions(w.Values, sc)
			if ok {
				a.mergeInsert(w, sc, table)
			}
		}
	}
	a.returning(s.ReturningList, sc, &rows)
	return rows
}

// mergeInsert proves that a row inserted by MERGE belongs where the statement runs.
func (a *reader) mergeInsert(w *pg.MergeWhenClause, sc *scope, table *topology.Table) {
	columns := a.insertColumns(table, w.TargetList, len(w.Values), w.Override)
	for i := range min(len(w.Values), len(columns)) {
		switch c := columns[i]; {
		case c < 0:
		case w.Values[i].GetSetToDefault() != nil:
			a.defaulted(table, c)
		default:
			a.gives(table, c)
			a.noteParamType(w.Values[i], topology.KeyTypeOf(table.Columns[c].Type), false)
		}
	}
	if !table.Kind.ByKey() {
		return
	}
	for i, c := range columns {
		if c == table.Key && i < len(w.Values) && a.writesKey(table, w.Values[i], sc) {
			return
		}
	}
	refused := noKey(table, columns)
	if refused.Code != codeNotSupported {
		refused = &Error{
			Code: codeNotSupported, Message: "MERGE cannot insert a row without its shard key " + quoteName(table.KeyColumn()),
			Hint: "Give the key, or use INSERT.",
		}
	}
	a.refuse(refused)
}

// writesKey demands that a row with the shard key v belongs to the shard on which the statement runs. It returns false if nothing is known of v.
func (a *reader) writesKey(table *topology.Table, v *pg.Node, sc *scope) bool {
	if s, ok := a.constant(v, table.KeyType); ok {
		a.written = append(a.written, a.viaParent(table, keySet{a.stored(table, s)}))
		return true
	}
	written := &relation{name: table.Name, table: table, columns: make([]output, len(table.Columns))}
	key := &node{relation: written, keyType: table.KeyType}
	written.columns[table.Key].node = key
	ref, ok := sc.resolve(v)
	if ok = ok && a.storedFrom(table, key, ref.output); ok {
		a.sharded = append(a.sharded, written)
	}
	return ok
}

// locking reads FOR UPDATE, FOR SHARE and the other row locks.
func (a *reader) locking(list []*pg.Node, sc *scope) {
	for _, n := range list {
		l := n.GetLockingClause()
		a.locks = true
		a.diverge("row locks may wait for other rows on each shard")
		exclusive := l.Strength == pg.LockClauseStrength_LCS_FORUPDATE || l.Strength == pg.LockClauseStrength_LCS_FORNOKEYUPDATE
		if !exclusive {
			continue
		}
		of := map[string]bool{}
		for _, r := range l.LockedRels {
			of[r.GetRangeVar().GetRelname()] = true
		}
		for _, it := range sc.items {
			for _, r := range it.relations {
				if len(of) > 0 && !of[r.name] {
					continue
				}
				a.lockedQuery = a.lockedQuery || r.table == nil
				a.lockedCopies = a.lockedCopies || r.table != nil && r.table.Kind.Replicated()
			}
		}
	}
}
