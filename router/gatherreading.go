package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// readings hold what a reader has found out about the queries and tables of one tree, before a gatherer replaces them. The facts that prove where
// a statement runs (node.follows) also tell which rows of a scan matter. The methods do nothing on nil.
type readings struct {
	of    map[proto.Message][]reading // by *pg.SelectStmt or *pg.RangeVar. A query in WITH is read once for each reference
	views map[*pg.RangeVar]*pg.Node   // the definitions that were read

	named  map[*relation]bool      // the tables that the statement names itself: the client may have no right to read those below a view
	tested map[*pg.SelectStmt]bool // the queries of EXISTS, IN, ANY and ALL to which duplicates mean nothing
}

// reading is the result of one query or table.
type reading struct {
	columns []readColumn // nil if they are not known
	scope   *scope       // of a query
}

// readColumn is a column of a reading.
type readColumn struct {
	output
	inner int // how many of node.follows come from conditions inside the query or view
}

// outer returns the nodes that the column follows by conditions outside of its query.
func (c readColumn) outer() []*node {
	if c.node == nil {
		return nil
	}
	return c.node.follows[c.inner:]
}

// readAgain reads a copy of the statement's tree.
func (a *placer) readAgain(n *pg.Node) *readings {
	b := newAnalysis(nil, a.env, a.sql, a.lits)
	b.schema, b.top, b.callers = a.schema, n.GetSelectStmt(), []*pg.Node{n}
	b.readings = &readings{
		of: map[proto.Message][]reading{}, views: map[*pg.RangeVar]*pg.Node{}, named: map[*relation]bool{}, tested: map[*pg.SelectStmt]bool{},
	}
	b.query(n, nil, nil, &level{top: true})
	sqltree.Walk(n, func(n *pg.Node) {
		if link := n.GetSubLink(); link != nil {
			b.readings.noteTested(link)
		}
	})
	return b.readings
}

// noteNamed notes a table that has just been read.
func (a *reader) noteNamed(r *relation) {
	if a.readings != nil && a.viewDepth == 0 && a.bodies == 0 {
		a.readings.named[r] = true
	}
}

func (r *readings) noteTested(link *pg.SubLink) {
	switch s := link.Subselect.GetSelectStmt(); link.SubLinkType {
	case pg.SubLinkType_EXISTS_SUBLINK:
		r.tested[s] = s.GetLimitOffset() == nil
	case pg.SubLinkType_ANY_SUBLINK, pg.SubLinkType_ALL_SUBLINK:
		r.tested[s] = s.GetLimitOffset() == nil && s.GetLimitCount() == nil
	}
}

// note keeps the result of a query or table that has just been read.
func (r *readings) note(m proto.Message, rows rowset, sc *scope) {
	if r == nil {
		return
	}
	read := reading{scope: sc}
	for i := 0; i < len(rows.columns) && !rows.open; i++ {
		c := readColumn{output: rows.columns[i]}
		if c.node != nil {
			c.inner = len(c.node.follows)
		}
		read.columns = append(read.columns, c)
	}
	r.of[m] = append(r.of[m], read)
}

// all returns the readings of a query or table.
func (r *readings) all(m proto.Message) []reading {
	if r == nil {
		return nil
	}
	return r.of[m]
}

// definition returns the same tree for the view v each time: the first one that it was given.
func (r *readings) definition(v *pg.RangeVar, parsed *pg.Node) *pg.Node {
	if r == nil {
		return parsed
	}
	if r.views[v] == nil {
		r.views[v] = parsed
	}
	return r.views[v]
}

// expression returns the expression by which the WHERE of s, a query that was read, can name a column of its result. It returns nil if there is none.
func (r reading) expression(s *pg.SelectStmt, column int) *pg.Node {
	c := r.columns[column]
	for _, n := range s.TargetList {
		e := n.GetResTarget().GetVal()
		if fields := e.GetColumnRef().GetFields(); len(fields) > 0 && isStar(n) {
			e = pg.MakeColumnRefNode(append(slices.Clone(fields[:len(fields)-1]), pg.MakeStrNode(c.name)), 0)
		}
		if ref, ok := r.scope.resolve(e); ok && ref.local && ref.output.node == c.node && ref.nulled == c.nulled {
			return e
		}
	}
	return nil
}

// givesSets reports whether a node is the call of a function that may give no row or several.
func (a *catalog) givesSets(n *pg.Node) bool {
	return a.schema.Functions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))].SetOf
}
