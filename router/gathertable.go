package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// fromTable is a gathered table in FROM.
type fromTable struct {
	v          *pg.RangeVar
	table      *topology.Table
	name       string
	columns    []string
	conditions []*pg.Node // see gatherFrom.item
}

func newFromTable(v *pg.RangeVar, table *topology.Table, conditions []*pg.Node) *fromTable {
	t := &fromTable{v: v, table: table, name: v.Relname, columns: tableColumns(table, v.Alias), conditions: conditions}
	if v.Alias != nil {
		t.name = v.Alias.Aliasname
	}
	return t
}

// fromColumn is a column of a fromTable.
type fromColumn struct {
	of     *fromTable
	number int
}

func (c fromColumn) name() string             { return c.of.columns[c.number] }
func (c fromColumn) column() *topology.Column { return &c.of.table.Columns[c.number] }
func (c fromColumn) ref() *pg.Node {
	return exprOf("%s.%s", identifier(c.of.name), identifier(c.name()))
}

// columnIn finds the column of tables that n names for certain.
func (f *gatherFrom) columnIn(tables []*fromTable, n *pg.Node) (c fromColumn, found bool) {
	for _, t := range tables {
		if n.GetColumnRef() != nil && f.alone(n, t.name, t.columns) {
			return fromColumn{t, slices.Index(t.columns, targetName(n))}, true
		}
	}
	return fromColumn{}, false
}

// conditionsOn returns the conditions that are about tables alone, and hold for each table that they name.
func (f *gatherFrom) conditionsOn(tables []*fromTable) (own []*pg.Node) {
	for _, t := range tables {
		for _, condition := range t.conditions {
			some := false
			others := sqltree.Contains(condition, func(n *pg.Node) bool {
				c, found := f.columnIn(tables, n)
				some = some || found
				return isSubLink(n) || n.GetColumnRef() != nil && (!found || !slices.Contains(c.of.conditions, condition))
			})
			if some && !others && !slices.Contains(own, condition) && f.a.settledEverywhere(condition, false) {
				own = append(own, condition)
			}
		}
	}
	return own
}

// scanOf returns the query of tables with their conditions. It has no columns yet.
func scanOf(tables []*fromTable, conditions []*pg.Node) *pg.SelectStmt {
	s := selectOf("SELECT")
	for _, t := range tables {
		s.FromClause = append(s.FromClause, &pg.Node{Node: &pg.Node_RangeVar{RangeVar: t.v}})
	}
	s.WhereClause = proto.Clone(conjunction(conditions)).(*pg.Node)
	return s
}

// targetsOf returns the select list of a scan.
func targetsOf(columns []fromColumn, others []*pg.Node) (targets []*pg.Node) {
	for _, c := range columns {
		targets = append(targets, pg.MakeResTargetNodeWithVal(c.ref(), 0))
	}
	for _, n := range others {
		targets = append(targets, pg.MakeResTargetNodeWithVal(proto.Clone(n).(*pg.Node), 0))
	}
	if len(targets) == 0 { // only the number of rows matters
		return selectOf("SELECT true").TargetList
	}
	return targets
}
