package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// PostgreSQL fires the triggers of an INSERT in the order of its rows. Where that order may matter to deferred statements,
// the shards get one piece of the INSERT for each run of neighbouring rows, and the deferred statements run in the order of the pieces.

// rowOrder says how the triggers of a statement depend on the order of its rows.
type rowOrder struct {
	matters bool // a deferred statement does more than to count
	whole   bool // a trigger or foreign key would notice that a shard's rows come in several pieces
}

// KeepsRowOrder reports whether an INSERT runs in such pieces.
func (e *Effects) KeepsRowOrder() bool { return e.order.matters && !e.order.whole }

// InsertsByKey reports whether the statement is an INSERT into a sharded table.
func (f *Repartition) InsertsByKey() bool { return f.row != nil && f.row.Template.Kind == Insert }

// Upserts reports whether such an INSERT has ON CONFLICT DO UPDATE.
func (f *Repartition) Upserts() bool { return f.row.Template.Routing.upserts }

// needsWholeInsert reports whether a table has a trigger FOR EACH STATEMENT, or rows that may refer to later rows of their INSERT.
func (a *catalog) needsWholeInsert(table *topology.Table) bool {
	return slices.ContainsFunc(table.Fires, func(t topology.Trigger) bool { return !t.Each && t.Events&(topology.OnInsert|topology.OnUpdate) != 0 }) ||
		slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return !f.Late && a.schema.ParentOf(&f) == table })
}

// onlyCounts reports whether n is an UPDATE that adds constants to columns, on which neither its condition nor a trigger depends. Such statements commute.
func (a *catalog) onlyCounts(n *pg.Node) bool {
	s := n.GetUpdateStmt()
	if s == nil || s.WithClause != nil || len(s.FromClause) > 0 {
		return false
	}
	table, _ := a.table(s.Relation)
	return table != nil && !table.Triggers && !slices.ContainsFunc(s.TargetList, func(n *pg.Node) bool {
		isColumn := func(ref *pg.Node) bool { return columnOf(ref) == n.GetResTarget().Name }
		e := n.GetResTarget().Val.GetAExpr()
		adds := slices.Contains([]string{"+", "-"}, sqltree.Last(sqltree.Names(e.GetName()))) && e.Rexpr.GetAConst() != nil
		return !adds || len(e.Lexpr.GetColumnRef().GetFields()) != 1 || !isColumn(e.Lexpr) || s.WhereClause != nil && sqltree.Contains(s.WhereClause, isColumn)
	})
}
