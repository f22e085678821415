package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A deferred statement runs after the client's statement. In PostgreSQL, later triggers and functions of the same statement would see its write.
// So a statement is refused if they use what a deferred statement writes. The proxy can still run a routine, because it settles each of its statements.

// phase says when code runs within a write.
type phase uint8

const (
	beforeStatement phase = iota
	withRows              // BEFORE triggers for each row, and functions
	afterRows
	afterStatement
)

func phaseOf(t *topology.Trigger) phase {
	switch {
	case t.Before && t.Each:
		return withRows
	case t.Before:
		return beforeStatement
	case t.Each:
		return afterRows
	}
	return afterStatement
}

// access is a statement of a trigger or function.
type access struct {
	statement *pg.Node
	by        string            // the function
	tables    []*topology.Table // the tables that a deferred statement writes, or that another statement reads
	deferred  bool
	counts    bool // see onlyCounts
	phase     phase
}

// noteAccess notes a statement of the body.
func (b *bodyReader) noteAccess(n *pg.Node) {
	use := access{statement: n, by: b.r.name, counts: b.onlyCounts(n) && returningOf(n) == nil, phase: withRows}
	add := func(v *pg.RangeVar) {
		if v == nil {
			return
		}
		if table, _ := b.table(v); table != nil {
			use.tables = append(use.tables, table)
		}
	}
	if target, _ := writes(n); n.GetInsertStmt() == nil {
		add(target)
	}
	sqltree.Walk(n, func(n *pg.Node) { add(n.GetRangeVar()) })
	if use.tables != nil {
		b.accesses = append(b.accesses, use)
	}
	if !b.r.stable && !b.r.immutable {
		b.t.Effects.Rereads = append(b.t.Effects.Rereads, use.tables...)
	}
}

// checkAccesses checks the accesses of one statement or loop, which begin at from. repeats says that they may run for several rows or turns.
// Afterwards they count as a part of the code around them.
func (a *findings) checkAccesses(from int, repeats bool) {
	list := a.accesses[from:]
	for i, write := range list {
		for j := 0; j < len(list) && write.deferred; j++ {
			use := &list[j]
			later := use.phase > write.phase || use.phase == write.phase && (j > i || repeats && use.phase != afterStatement)
			if table := use.misses(&write); later && table != nil {
				a.undivided = true
				a.refuse(&Error{
					Code:    codeNotSupported,
					Message: use.by + " uses " + quoteName(table.Name) + ", which trigger " + write.by + " can only write after the statement",
					Hint:    "Use that table in a later statement of the transaction.",
				})
			}
		}
	}
	for i := range list {
		list[i].phase = withRows
	}
}

// misses returns the table in which a statement would miss a deferred write, or nil.
func (use *access) misses(write *access) *topology.Table {
	at := slices.IndexFunc(use.tables, func(t *topology.Table) bool { return slices.Contains(write.tables, t) })
	if at < 0 || use.deferred || use.counts && write.counts {
		return nil
	}
	set := write.statement.GetUpdateStmt().GetTargetList()
	changed := func(n *pg.Node) bool {
		return n.GetAStar() != nil || slices.ContainsFunc(set, func(target *pg.Node) bool {
			name := target.GetResTarget().Name
			return name == columnOf(n) || name == n.GetResTarget().GetName()
		})
	}
	if set != nil && !sqltree.Contains(use.statement, changed) {
		return nil
	}
	return use.tables[at]
}

// writesRows reports whether n is a write that may concern more than one row.
func (a *catalog) writesRows(n *pg.Node) bool {
	u, d := n.GetUpdateStmt(), n.GetDeleteStmt()
	switch s := n.GetInsertStmt().GetSelectStmt().GetSelectStmt(); {
	case s != nil:
		return len(s.ValuesLists) != 1
	case u != nil:
		return !a.fixedTable(u.Relation, conjuncts(u.WhereClause), u.FromClause == nil)
	case d != nil:
		return !a.fixedTable(d.Relation, conjuncts(d.WhereClause), d.UsingClause == nil)
	}
	return n.GetMergeStmt() != nil
}
