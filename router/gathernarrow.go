package router

import (
	"regexp"
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// In posts p JOIN users u ON u.email = p.author WHERE p.user_id = 3, no condition limits users alone. But the final step has no other posts than the
// gathered ones. So these are read first, and users is read with email = ANY (their authors), which finds its shards by key or by global index.
//
// The links come from node.follows. Each says that the result stays the same without the rows whose value the other column lacks, whatever rows the
// tables have. So one scan after another can be narrowed by the rows that have been gathered before.

// Narrowing is a form of a scan that only gives the rows with some values in one column.
type Narrowing struct {
	Scan   int         // the number of the scan
	Form   *Scan       // its last parameter is the array of the values, which the statement does not have
	Values []ColumnRef // where the values are: in scans that are not narrowed, or that come earlier in Gather.Narrowings
	Beside bool        // Form also gives rows without these values: see either
	Broad  bool        // the values go back to a scan without keys, so they may be a large part of a table
}

// NarrowingOf returns the Narrowing of a scan, nil if it has none. In some client encodings a byte of a character looks like a backslash, so the array of
// the values cannot be written.
func (f *Gather) NarrowingOf(scan int, args *Args) *Narrowing {
	i := slices.IndexFunc(f.Narrowings, func(n Narrowing) bool { return n.Scan == scan })
	if i < 0 || args.Foreign {
		return nil
	}
	return &f.Narrowings[i]
}

// Joining returns Form with a join to the values, nil if there is no such text. For = ANY, a shard without an index may compare each row with each value.
func (n *Narrowing) Joining() *Scan {
	among := regexp.MustCompile(`= ANY\((\$` + strconv.Itoa(len(n.Form.Params)) + `::[\w.]+\[\])\)`)
	if len(among.FindAllString(n.Form.pull, 2)) != 1 { // a literal may look the same
		return nil
	}
	const join = "IN (SELECT pg_catalog.unnest($1))"
	form := *n.Form
	form.pull, form.owned = among.ReplaceAllString(form.pull, join), among.ReplaceAllString(form.owned, join)
	return &form
}

// ColumnRef is a column of a scan. Both numbers count from 0.
type ColumnRef struct{ Scan, Number int }

// arrayTypes are the types of arrays that equal values of a type have the same text in.
var arrayTypes = map[topology.KeyType]string{topology.KeyInt: "int8", topology.KeyText: "text", topology.KeyUUID: "uuid"}

// narrower chooses the Narrowings of a Gather.
type narrower struct {
	*gatherer
	columns scanColumns
	forms   map[ColumnRef]*Scan // see form
	added   map[*Scan]*pg.Node  // the condition that each form has more than its scan
	known   []bool              // for each scan: its rows are fetched before the next narrowed scan runs
	broad   []bool              // of each scan: see Narrowing.Broad
}

// narrow fills Gather.Narrowings. It begins with the scans that have keys. Where these lead no further, it goes on with a scan of all shards that has
// a condition or a limit. target is the table that the statement writes, or nil.
func (g *gatherer) narrow(target *pg.RangeVar) {
	if g.readings == nil || g.a.ownOperator("=") {
		return
	}
	count := len(g.f.Scans)
	w := &narrower{
		gatherer: g, columns: g.scanColumns(), forms: map[ColumnRef]*Scan{}, added: map[*Scan]*pg.Node{},
		known: make([]bool, count), broad: make([]bool, count),
	}
	for _, use := range g.uses {
		if written := g.readings.all(target); len(written) == 1 && g.f.Scans[use.scan].t.Kind == Scatter {
			w.followTarget(use, written[0].columns)
		}
		kind := g.f.Scans[use.scan].t.Kind
		w.known[use.scan], w.broad[use.scan] = kind != Scatter, kind != Keyed
	}
	for {
		if n := w.best(); n != nil {
			g.f.Narrowings = append(g.f.Narrowings, *n)
			w.known[n.Scan], w.broad[n.Scan] = true, n.Broad
			continue
		}
		scan := w.selective()
		if scan < 0 {
			break
		}
		w.known[scan], w.broad[scan] = true, true
	}
	if !g.f.Writes { // a write has a later snapshot, in which a reference table may have other rows
		w.semiJoin()
	}
}

// selective returns a further scan that may give few rows by itself, -1 if there is none.
func (w *narrower) selective() int {
	found := -1
	for _, use := range w.uses {
		switch {
		case w.known[use.scan]:
		case use.query.LimitCount != nil:
			return use.scan
		case use.restricts() && found < 0:
			found = use.scan
		}
	}
	return found
}

// restricts reports whether a scan has a condition, beside those that join co-located tables.
func (use scanUse) restricts() bool {
	if use.scope == nil {
		return len(conjuncts(use.query.WhereClause)) >= len(use.query.FromClause)
	}
	return use.query.WhereClause != nil || use.query.HavingClause != nil
}

// best returns the Narrowing that needs the fewest shards among those that are possible now, nil if there is none.
func (w *narrower) best() (best *Narrowing) {
	for _, use := range w.uses {
		for i := 0; i < len(use.columns) && !w.known[use.scan]; i++ {
			values, beside := w.valuesFor(ColumnRef{use.scan, i})
			if values == nil {
				continue
			}
			if form := w.form(use, i, beside); form != nil && (best == nil || form.effort() < best.Form.effort()) {
				best = &Narrowing{use.scan, form, values, len(beside) > 0, slices.ContainsFunc(values, func(c ColumnRef) bool { return w.broad[c.Scan] })}
			}
		}
	}
	return best
}

// effort ranks the ways in which a scan finds its shards: by keys, by global indexes, not at all.
func (in *Scan) effort() int {
	switch {
	case in.t.Kind != Keyed:
		return 2
	case len(in.t.Routing.Indexes()) > 0:
		return 1
	}
	return 0
}

// valuesFor returns the columns to whose values a column is limited, but for the rows that meet a condition of beside. Each use of the scan needs a link, or
// the result is nil.
func (w *narrower) valuesFor(column ColumnRef) (values []ColumnRef, beside []*pg.Node) {
	for _, use := range w.uses {
		if use.scan != column.Scan {
			continue
		}
		if column.Number >= len(use.columns) {
			return nil, nil
		}
		c := use.columns[column.Number]
		if !c.filters || arrayTypes[c.node.keyType] == "" {
			return nil, nil
		}
		links := []readColumn{c}
		if _, found := w.source(c); !found && use.either[column.Number] != nil {
			e := use.either[column.Number]
			links, beside = w.linksOf(e, c), append(beside, e.others...)
		}
		for _, link := range links {
			from, found := w.source(link)
			if !found {
				return nil, nil
			}
			if !slices.Contains(values, from) {
				values = append(values, from)
			}
		}
	}
	return values, beside
}

// source finds the nearest column of a known scan that c follows.
func (w *narrower) source(c readColumn) (from ColumnRef, found bool) {
	for n := range w.columns.followed(c) {
		if of, gathered := w.columns[n]; gathered && w.known[of.at.Scan] && w.f.Scans[of.at.Scan].hasQueryColumns() {
			return of.at, true
		}
	}
	return ColumnRef{}, false
}

// form returns the scan of a use with the condition that a column has one of the values, nil if there is none. The scan also gives the rows that meet a
// condition of beside.
func (w *narrower) form(use scanUse, column int, beside []*pg.Node) *Scan {
	among := func(e *pg.Node) *pg.Node {
		c := exprOf("NULL = ANY ($%d::pg_catalog.%s[])", w.a.t.Params+1, arrayTypes[use.columns[column].node.keyType])
		if c.GetAExpr().Lexpr = e; len(beside) > 0 {
			return pg.MakeBoolExprNode(pg.BoolExprType_OR_EXPR, append([]*pg.Node{c}, beside...), 0)
		}
		return c
	}
	if len(beside) > 0 {
		return w.makeForm(use, column, among)
	}
	at := ColumnRef{use.scan, column}
	form, made := w.forms[at]
	if !made {
		form = w.makeForm(use, column, among)
		w.forms[at] = form
	}
	return form
}

// makeForm returns the scan of a use with one more condition, which it gets for the expression of a column. It is nil if there is no such scan.
func (w *narrower) makeForm(use scanUse, column int, condition func(*pg.Node) *pg.Node) *Scan {
	e := use.columnAt(column)
	if e == nil {
		return nil
	}
	return w.formWith(use, condition(e))
}

// columnAt returns the expression by which the WHERE of the scan can name one of its columns, nil if there is none.
func (use scanUse) columnAt(column int) *pg.Node {
	if use.scope == nil { // of tables: see gatherFrom.noteColumns
		return use.query.TargetList[column].GetResTarget().Val
	}
	return use.expression(use.query, column)
}

// formWith returns the scan of a use with one more condition, nil if there is no such scan.
func (w *narrower) formWith(use scanUse, condition *pg.Node) *Scan {
	s, scan := use.query, w.f.Scans[use.scan]
	if s.LimitCount != nil {
		return nil
	}
	defer addCondition(s, condition)()
	apart := newGatherer(w.a)
	apart.averages, apart.pruned = w.averages, w.pruned
	if scan.Gives == givesPartials {
		apart.partials(s)
	} else {
		apart.part(s, false)
	}
	if len(apart.f.Scans) == 0 || !sameColumns(apart.f.Scans[0], scan) {
		return nil
	}
	form := apart.f.Scans[0]
	form.averages, w.added[form] = scan.averages, condition
	return form
}

// addCondition adds a condition to the WHERE of s, until undo is called.
func addCondition(s *pg.SelectStmt, c *pg.Node) (undo func()) {
	before := s.WhereClause
	s.WhereClause = conjunction(append(conjuncts(before), conjuncts(c)...))
	return func() { s.WhereClause = before }
}

// sameColumns reports whether the final step can take the rows of one scan for those of the other.
func sameColumns(x, y *Scan) bool {
	targets := func(in *Scan) proto.Message {
		return sqltree.Unlocated(&pg.List{Items: selectOf(in.pull).TargetList})
	}
	return x.Gives == y.Gives && x.hidden == y.hidden && proto.Equal(targets(x), targets(y))
}
