package router

import (
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// Merge puts the rows of several shards together in the proxy, without a final step on a shard. Each shard gives its rows in the order of the
// result, with the sort keys as their first columns.
type Merge struct {
	From     *Scan
	Keys     []SortKey    // of its first columns
	Distinct int          // how many of the keys make a row distinct; 0: duplicates are kept
	Limits   Text         // a query for LIMIT and OFFSET as int8, empty if the statement has neither
	Plain    []PlainLimit // LIMIT and OFFSET; nil if one of them is an expression

	Otherwise *Gather      // runs if the proxy cannot merge the rows
	Unfit     *atomic.Bool // the order is one that the proxy does not know; shared by all texts of a Template
	Kept
}

// PlainLimit is a LIMIT or OFFSET that no shard has to compute.
type PlainLimit struct {
	Param int // number of the statement's parameter, from 1; 0: it is Value
	Value int64
}

// plainLimits returns Merge.Plain.
func plainLimits(s *pg.SelectStmt) []PlainLimit {
	limits := []PlainLimit{{Value: math.MaxInt64}, {}}
	for i, n := range []*pg.Node{s.LimitCount, s.LimitOffset} {
		switch number := n.GetAConst().GetIval(); {
		case n.GetParamRef() != nil:
			limits[i].Param = int(n.GetParamRef().Number)
		case number != nil && number.Ival >= 0:
			limits[i].Value = int64(number.Ival)
		case n != nil:
			return nil
		}
	}
	return limits
}

// SortKey is a member of ORDER BY.
type SortKey struct{ Desc, NullsFirst bool }

// merge makes the Merge of a statement without aggregates, nil where a final step is needed.
func (b *finalStepper) merge() *Merge {
	distinct := len(b.s.DistinctClause) > 0
	if b.a.part != nil || b.s.LimitOption == pg.LimitOption_LIMIT_OPTION_WITH_TIES || distinct && len(b.s.SortClause) == 0 {
		return nil
	}
	m := &Merge{Unfit: new(atomic.Bool), Plain: plainLimits(b.s)}
	pull := proto.Clone(b.s).(*pg.SelectStmt)
	pull.SortClause, pull.TargetList = nil, nil
	for _, n := range b.s.SortClause {
		m.sort(b, pull, n.GetSortBy())
	}
	switch {
	case distinctOn(b.s):
		on := map[int]bool{}
		for i, n := range b.s.DistinctClause {
			k := m.sort(b, pull, sortBy(n))
			on[k], pull.DistinctClause[i] = true, pg.MakeAConstIntNode(int64(k+1), 0)
		}
		m.Distinct = len(on)
	case distinct:
		for _, n := range b.outputs() {
			m.sort(b, pull, sortBy(n.GetResTarget().Val))
		}
		m.Distinct = len(m.Keys)
	}
	for _, n := range b.collected {
		pull.TargetList = append(pull.TargetList, pg.MakeResTargetNodeWithVal(proto.Clone(n).(*pg.Node), 0))
	}
	pull.TargetList = append(pull.TargetList, b.s.TargetList...)
	for i, n := range pull.GroupClause {
		if at := ordinal(n); at != 0 {
			pull.GroupClause[i] = pg.MakeAConstIntNode(int64(len(b.collected)+at), 0)
		}
	}
	b.firstRows(pull)
	limits := selectOf("SELECT")
	if b.s.LimitCount != nil || b.s.LimitOffset != nil {
		limits.TargetList = []*pg.Node{int8Target(b.s.LimitCount), int8Target(b.s.LimitOffset)}
	}
	f, _ := b.texts(&Scan{Gives: "its rows in order"}, pull, limits)
	if f == nil {
		return nil
	}
	if m.From = f.Scans[0]; len(limits.TargetList) > 0 {
		m.Limits = Text{SQL: f.SQL, Params: f.Params}
	}
	return m
}

// mergeUnion makes the Merge of a UNION ALL whose operands each shard can answer for itself, nil where a final step is needed.
func (a *placer) mergeUnion(reach []map[*node]bool) *Merge {
	if a.union == nil || a.single != "" || driver(a.union.drives, reach) == nil || sqltree.Contains(a.union.s.LimitCount, isSubLink) ||
		sqltree.Contains(a.union.s.LimitOffset, isSubLink) {
		return nil
	}
	s := proto.Clone(a.union.s).(*pg.SelectStmt)
	all := selectOf("SELECT * FROM (SELECT) AS " + rowsAlias)
	all.WithClause, all.LimitCount, all.LimitOffset, all.LimitOption = s.WithClause, s.LimitCount, s.LimitOffset, s.LimitOption
	of := all.FromClause[0].GetRangeSubselect()
	for _, n := range s.SortClause {
		i := a.union.column(n.GetSortBy().Node)
		if i == 0 {
			return nil
		}
		for k := len(of.Alias.Colnames); k < i; k++ {
			of.Alias.Colnames = append(of.Alias.Colnames, pg.MakeStrNode(fmt.Sprintf(columnAlias, k+1)))
		}
		n.GetSortBy().Node = collectedColumn(i - 1)
	}
	all.SortClause = s.SortClause
	s.WithClause, s.SortClause, s.LimitCount, s.LimitOffset, s.LimitOption = nil, nil, nil, nil, pg.LimitOption_LIMIT_OPTION_DEFAULT
	of.Subquery = &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}}
	a.last = &lastStep{s: all, scope: &scope{level: &level{}}, drives: a.union.drives}
	a.findDriver(reach)
	return a.newFinalStepper().merge()
}

// column is the number of the column by which a set operation is ordered, from 1; 0 where it is not known.
func (l *lastStep) column(n *pg.Node) int {
	if i := ordinal(n); i != 0 {
		return i
	}
	rows := l.scope.items[0].rowset
	if name := bareName(n); name != "" && !rows.open {
		return 1 + slices.IndexFunc(rows.columns, func(c output) bool { return c.name == name })
	}
	return 0
}

// sortBy is a member of ORDER BY without more words.
func sortBy(n *pg.Node) *pg.SortBy {
	return &pg.SortBy{Node: n, SortbyDir: pg.SortByDir_SORTBY_DEFAULT, SortbyNulls: pg.SortByNulls_SORTBY_NULLS_DEFAULT}
}

// sort makes an expression the next sort key, unless it is one already. It gives the number of the key.
func (m *Merge) sort(b *finalStepper, pull *pg.SelectStmt, by *pg.SortBy) int {
	if by.SortbyDir == pg.SortByDir_SORTBY_USING {
		b.refuse("an order by an operator")
	}
	i := b.add(b.sortKey(by.Node))
	if i < len(m.Keys) {
		return i
	}
	desc := by.SortbyDir == pg.SortByDir_SORTBY_DESC
	first := by.SortbyNulls == pg.SortByNulls_SORTBY_NULLS_FIRST || desc && by.SortbyNulls != pg.SortByNulls_SORTBY_NULLS_LAST
	m.Keys = append(m.Keys, SortKey{Desc: desc, NullsFirst: first})
	by = proto.Clone(by).(*pg.SortBy)
	by.Node = pg.MakeAConstIntNode(int64(i+1), 0)
	pull.SortClause = append(pull.SortClause, &pg.Node{Node: &pg.Node_SortBy{SortBy: by}})
	return i
}

// sortKey gives the expression that a member of ORDER BY stands for.
func (b *finalStepper) sortKey(n *pg.Node) *pg.Node {
	i, name := ordinal(n), bareName(n)
	if name != "" {
		if _, shown := b.output(name); !shown {
			name = ""
		}
	}
	if i == 0 && name == "" {
		if !b.a.settledEverywhere(n, true) {
			b.refuse("the order depends on what differs between shards")
		}
		return n
	}
	for k, t := range b.outputs() {
		target := t.GetResTarget()
		if k+1 != i && (name == "" || name != target.Name && (target.Name != "" || name != targetName(target.Val))) {
			continue
		}
		if !b.a.settledEverywhere(target.Val, false) { // it is evaluated once more, as the key
			b.refuse("the order is that of a column which may be another each time")
		}
		return target.Val
	}
	b.refuse("a column of the order was not found")
	return n
}

// outputs gives the targets, with columns in the place of *.
func (b *finalStepper) outputs() (list []*pg.Node) {
	for _, n := range b.s.TargetList {
		list = append(list, b.expanded(n)...)
	}
	return list
}

// int8Target converts an expression to bigint, as LIMIT and OFFSET do.
func int8Target(n *pg.Node) *pg.Node {
	if n == nil {
		n = exprOf("NULL")
	}
	return pg.MakeResTargetNodeWithVal(replaced(exprOf("$1::pg_catalog.int8"), n), 0)
}
