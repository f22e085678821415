package router

import (
	"fmt"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// countedColumnsMax is the most columns of a fragment whose equal rows are counted. With more, few rows are equal.
const countedColumnsMax = 4

// Types that GROUP BY accepts.
var (
	identicalTypes = []uint32{16, 20, 21, 23, 25, 1043, 1082, 1083, 1114, 1184, 2950} // equal values are the same: bool, integers, texts, dates, times, uuid
	equatedTypes   = []uint32{700, 701, 1042, 1186, 1700}                             // they may differ, as 1.0 and 1.00 do: floats, char, interval, numeric
)

// copiesOfRow is a query whose FROM repeats a row by the count in a column. The planner expects 10 rows of unnest, but 1,000 of generate_series. With
// those it would compile the final step (JIT), which takes several times as long as all the rest for 20,000 rows.
const copiesOfRow = "SELECT FROM LATERAL (SELECT pg_catalog.unnest(pg_catalog.array_fill(true, ARRAY[" +
	rowsAlias + "." + columnAlias + "::pg_catalog.int4])) AS " +
	ownPrefix + "copy) AS " + ownPrefix + "copies"

// countValues makes pull give equal rows once, with their count, and final repeat them. It does so for a statement with an ordered-set or
// DISTINCT aggregate, whose values tend to repeat, and reports whether it did.
func (b *finalStepper) countValues(pull, final *pg.SelectStmt) bool {
	compared := b.comparedByAggregates()
	if len(compared) == 0 || len(b.collected) > countedColumnsMax {
		return false
	}
	compared = append(compared, b.groupedBy()...)
	var numbers []int
	var texts []*pg.Node
	for i, n := range b.collected {
		numbers = append(numbers, i)
		c, key := b.tableColumn(n), b.key(n)
		identical := slices.Contains(identicalTypes, c.Type)
		if identical && !c.Fuzzy {
			continue
		}
		if !identical && !slices.Contains(equatedTypes, c.Type) && !slices.ContainsFunc(compared, func(other *pg.Node) bool { return b.key(other) == key }) {
			return false // its type may have no equality
		}
		// Values travel as text, so those with one text are the same.
		texts = append(texts, replaced(exprOf(`pg_catalog.concat($1) COLLATE pg_catalog."C"`), n))
	}
	count := len(b.collected) + 1
	pull.GroupClause = append(positions(numbers), texts...)
	pull.TargetList = append(pull.TargetList, pg.MakeResTargetNodeWithNameAndVal(fmt.Sprintf(columnAlias, count), exprOf("pg_catalog.count(*)"), 0))
	final.FromClause = append(final.FromClause, selectOf(fmt.Sprintf(copiesOfRow, count)).FromClause...)
	return true
}

// comparedByAggregates returns the expressions that ordered-set and DISTINCT aggregates sort in the default order of their type.
func (b *finalStepper) comparedByAggregates() (list []*pg.Node) {
	sqltree.Walk(b.results(), func(n *pg.Node) {
		switch f := n.GetFuncCall(); {
		case f.GetAggWithinGroup():
			for _, by := range f.AggOrder {
				if by.GetSortBy().UseOp == nil {
					list = append(list, by.GetSortBy().Node)
				}
			}
		case f.GetAggDistinct() && !slices.ContainsFunc(f.AggOrder, func(by *pg.Node) bool { return by.GetSortBy().UseOp != nil }):
			list = append(list, f.Args...)
		}
	})
	return list
}

// tableColumn returns the column of a table that n names. It is the zero Column if that is not certain.
func (b *finalStepper) tableColumn(n *pg.Node) topology.Column {
	ref, ok := b.sc.resolve(n)
	if !ok || !ref.local {
		return topology.Column{}
	}
	var found []topology.Column
	fields := sqltree.Names(n.GetColumnRef().Fields)
	for _, r := range b.sc.items[ref.item].relations {
		at := slices.IndexFunc(r.columns, func(c output) bool { return c.name == sqltree.Last(fields) })
		switch {
		case len(fields) > 1 && r.name != fields[len(fields)-2] || at < 0 && !r.open:
		case at < 0 || !r.isTable():
			return topology.Column{}
		default:
			found = append(found, r.table.Columns[at])
		}
	}
	if len(found) != 1 {
		return topology.Column{}
	}
	return found[0]
}
