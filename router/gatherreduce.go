package router

import (
	"fmt"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A reduced scan does more of a query's work than the conditions on one table: it joins co-located tables (see colocated), or it groups their rows (see
// partialAggregates). The final step does not repeat its conditions, so the columns that only they use stay on the shards.
//
// The scan stands in the place of its first table, and has the columns of the others under names of the proxy:
//
//	FROM (scan) AS u(name, c2), …, LATERAL (SELECT u.c2 AS title) AS t

// reducible reports whether the query shows which columns of t it uses, and may evaluate its expressions for fewer rows.
func (f *gatherFrom) reducible(t *fromTable) bool {
	volatile := func(n *pg.Node) bool {
		return f.a.schema.Functions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))].Volatility == topology.Volatile
	}
	return f.of != nil && len(f.readings.all(f.of)) > 0 && t.table.Kind.ByKey() && !f.every && !f.unsure && !f.wholes[t.name] && f.named(t.name) == 1 &&
		!sqltree.Contains(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: f.of}}, volatile)
}

// usedBeside returns the columns of tables that the query uses outside of some of its expressions.
func (f *gatherFrom) usedBeside(tables []*fromTable, expressions []*pg.Node) (columns []fromColumn) {
	for _, n := range expressions {
		before := n.Node
		defer func() { n.Node = before }()
		n.Node = nil
	}
	used := f.usedIn(f.of.ProtoReflect(), f.env)
	for _, t := range tables {
		for i, name := range t.columns {
			if used.has(t.name, name) {
				columns = append(columns, fromColumn{t, i})
			}
		}
	}
	return columns
}

// reduce makes a reduced scan of tables if it can. It puts what stands for each of them into f.reduced.
func (f *gatherFrom) reduce(tables []*fromTable) {
	own := f.conditionsOn(tables)
	s := scanOf(tables, own)
	calls, grouped := f.partialAggregates(tables)
	columns := f.usedBeside(tables, slices.Concat(own, calls))
	var rows *pg.SelectStmt
	if grouped && groupsBy(tables, columns) {
		rows = f.groups(s, tables[0], columns, calls)
	}
	if rows == nil && len(tables) > 1 {
		s, columns = scanOf(tables, own), f.usedBeside(tables, own)
		s.TargetList = targetsOf(columns, nil)
		rows = f.part(s, false)
	}
	if rows == nil {
		return
	}
	f.noteColumns(s, tables, columns)
	for _, c := range own {
		c.Node = exprOf("true").Node
	}
	f.standIn(rows, len(s.TargetList), tables, columns)
}

// standIn fills f.reduced for tables. The query rows has width columns, of which the first are columns.
func (f *gatherFrom) standIn(rows *pg.SelectStmt, width int, tables []*fromTable, columns []fromColumn) {
	first := tables[0]
	names := make([]*pg.Node, width)
	for i := range names {
		names[i] = pg.MakeStrNode(fmt.Sprintf(columnAlias, i+1))
	}
	for _, t := range tables {
		query, alias := selectOf("SELECT"), &pg.Alias{Aliasname: t.name}
		for i, c := range columns {
			switch {
			case c.of != t:
			case t == first:
				names[i] = pg.MakeStrNode(c.name())
			default:
				query.TargetList = append(query.TargetList,
					pg.MakeResTargetNodeWithNameAndVal(c.name(), exprOf("%s."+columnAlias, identifier(first.name), i+1), 0))
			}
		}
		if t == first {
			query, alias.Colnames = rows, names
		}
		sub := &pg.RangeSubselect{Lateral: t != first, Subquery: &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: query}}, Alias: alias}
		f.reduced[t.v] = &pg.Node{Node: &pg.Node_RangeSubselect{RangeSubselect: sub}}
	}
}
