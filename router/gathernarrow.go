package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// In posts p JOIN users u ON u.email = p.author WHERE p.user_id = 3, no condition limits users alone. But the final step has no other posts than the
// gathered ones. So these are read first, and users is read with email = ANY (their authors), which finds its shards by key or by global index.

// Narrowing is a form of an input that only gives the rows with some values in one column.
type Narrowing struct {
	Scan   int         // the number of the input
	Form   *Scan       // its last parameter is the array of the values, which the statement does not have
	Values []ColumnRef // where the values are: in inputs that are not narrowed, or that come earlier in Gather.Narrowings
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

// ColumnRef is a column of a scan. Both numbers count from 0.
type ColumnRef struct{ Scan, Number int }

// gatheredTable is a table in FROM whose rows are a source of the final step.
type gatheredTable struct {
	name       string
	table      *topology.Table
	columns    []string       // the names that the statement has for them
	query      *pg.SelectStmt // of its input
	source     int
	conditions []*pg.Node // see gatherFrom.item
}

// link says that the rows of a table only matter if a column has one of the values of an input's column.
type link struct {
	*gatheredTable
	column int
	values ColumnRef
}

// arrayTypes are the types of arrays that equal values of a type have the same text in.
var arrayTypes = map[topology.KeyType]string{topology.KeyInt: "int8", topology.KeyText: "text", topology.KeyUUID: "uuid"}

// keyType is the type by which a column is compared, KeyNone if its values cannot be passed on.
func (t *gatheredTable) keyType(column int) topology.KeyType {
	c := &t.table.Columns[column]
	if k := topology.KeyTypeOf(c.Type); !c.Fuzzy && arrayTypes[k] != "" {
		return k
	}
	return topology.KeyNone
}

// link notes the links that the conditions of one clause make between the tables that the clause sees.
func (f *gatherFrom) link(conditions []*pg.Node, seen []*gatheredTable) {
	if f.f.Writes || f.a.t.Traits.Temporary {
		return
	}
	for _, c := range conditions {
		if e := c.GetAExpr(); e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && f.a.operator(e.Name) == "=" {
			f.linkEqual(c, e.Lexpr, e.Rexpr, seen)
			f.linkEqual(c, e.Rexpr, e.Lexpr, seen)
		}
		if s := c.GetSubLink(); s.GetSubLinkType() == pg.SubLinkType_ANY_SUBLINK && !f.a.ownOperator("=") && (len(s.OperName) == 0 || f.a.operator(s.OperName) == "=") {
			f.linkQuery(c, s.Testexpr, s, seen)
		}
	}
}

// linkEqual notes the link of condition c, which says column = value.
func (f *gatherFrom) linkEqual(c, column, value *pg.Node, seen []*gatheredTable) {
	if s := value.GetSubLink(); s.GetSubLinkType() == pg.SubLinkType_EXPR_SUBLINK {
		f.linkQuery(c, column, s, seen)
	}
	to, i := f.columnOf(column, seen)
	from, k := f.columnOf(value, seen)
	if to == nil || from == nil || !slices.Contains(to.conditions, c) || to.keyType(i) != from.keyType(k) {
		return
	}
	at := slices.IndexFunc(from.query.TargetList, func(n *pg.Node) bool { return targetName(n.GetResTarget().Val) == from.columns[k] })
	if at >= 0 {
		f.links = append(f.links, link{to, i, ColumnRef{f.f.sources[from.source], at}})
	}
}

// linkQuery notes the link of condition c, which says that a column has a value of a sub-query. It adds the input that the sub-query gets later anyway.
func (f *gatherFrom) linkQuery(c, column *pg.Node, sub *pg.SubLink, seen []*gatheredTable) {
	to, i := f.columnOf(column, seen)
	s := sub.Subselect.GetSelectStmt()
	if to == nil || !slices.Contains(to.conditions, c) || !f.sharded(s) || readsCTE(s, f.env) || !f.a.settledEverywhere(sub.Subselect, false) {
		return
	}
	p := f.read(s)
	if p == nil || p.t.Kind != Keyed || p.result.open || len(p.result.columns) != 1 {
		return
	}
	if n := p.result.columns[0].node; n == nil || n.relation == nil || n.keyType != to.keyType(i) || f.part(proto.Clone(s).(*pg.SelectStmt), false) == nil {
		return
	}
	from := f.f.sources[len(f.f.sources)-1]
	if gives := f.f.Scans[from].Gives; gives == GivesRows || gives == givesWhole {
		f.links = append(f.links, link{to, i, ColumnRef{from, 0}})
	}
}

// columnOf finds the column that n is certain to name, if its values can be passed on.
func (f *gatherFrom) columnOf(n *pg.Node, seen []*gatheredTable) (*gatheredTable, int) {
	fields := sqltree.Names(n.GetColumnRef().GetFields())
	for _, t := range seen {
		if len(fields) == 1 && f.having(fields[0]) == 1 || len(fields) == 2 && fields[0] == t.name && f.named(t.name) == 1 {
			if i := slices.Index(t.columns, sqltree.Last(fields)); i >= 0 && t.keyType(i) != topology.KeyNone {
				return t, i
			}
		}
	}
	return nil, 0
}

// narrow fills Gather.Narrowings: with the inputs that would need all shards, and have links to inputs that do not.
func (g *gatherer) narrow() {
	few := make([]bool, len(g.f.Scans))
	for i, in := range g.f.Scans {
		few[i] = in.t.Kind == Keyed
	}
	for found := true; found; {
		found = false
		for _, l := range g.links {
			i := g.f.sources[l.source]
			if few[i] || g.f.Scans[i].t.Kind != Scatter {
				continue
			}
			if values := g.valuesFor(i, l.column, few); values != nil {
				if form := g.narrowed(l); form != nil {
					g.f.Narrowings = append(g.f.Narrowings, Narrowing{i, form, values})
					few[i], found = true, true
				}
			}
		}
	}
}

// valuesFor gives the values to which a column of an input is limited. Several sources may share the input: each needs a link, or the result is nil.
func (g *gatherer) valuesFor(input, column int, few []bool) (values []ColumnRef) {
	for source, i := range g.f.sources {
		if i != input {
			continue
		}
		at := slices.IndexFunc(g.links, func(l link) bool { return l.source == source && l.column == column && few[l.values.Scan] })
		if at < 0 {
			return nil
		}
		values = append(values, g.links[at].values)
	}
	return values
}

// narrowed gives the input of a link's table with the condition on the link's column, nil if there is none.
func (g *gatherer) narrowed(l link) *Scan {
	s := proto.Clone(l.query).(*pg.SelectStmt)
	among := exprOf("%s.%s = ANY ($%d::pg_catalog.%s[])", identifier(l.name), identifier(l.columns[l.column]), g.a.t.Params+1, arrayTypes[l.keyType(l.column)])
	if own := conjuncts(s.WhereClause); len(own) > 0 {
		among = pg.MakeBoolExprNode(pg.BoolExprType_AND_EXPR, append(own, among), 0)
	}
	s.WhereClause = among
	apart := newGatherer(g.a)
	if apart.part(s, false) == nil {
		return nil
	}
	return apart.f.Scans[0]
}
