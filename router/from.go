package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// sides are the members of a scope of which a condition removes rows.
type sides uint8

const (
	neither sides = 0
	left    sides = 1 // the first member of an ON scope
	right   sides = 2 // the second
	all     sides = 4 // every member
)

func (s sides) has(item int) bool {
	return s == all || item == 0 && s&left != 0 || item == 1 && s&right != 0
}

// from reads one member of a FROM list. sc holds the members left of it, which only LATERAL
// sub-queries and functions see.
func (a *reader) from(n *pg.Node, sc *scope) *item {
	switch v := n.GetNode().(type) {
	case *pg.Node_RangeVar:
		it := a.tableItem(v.RangeVar, sc)
		a.readings.note(v.RangeVar, it.rowset, nil)
		return it
	case *pg.Node_JoinExpr:
		return a.join(v.JoinExpr, sc)
	case *pg.Node_RangeSubselect:
		s := v.RangeSubselect
		inner := sc.parent
		if s.Lateral {
			inner = sc
		}
		rows := a.query(s.Subquery, inner, sc.ctes, &level{})
		return named(rows, s.Alias, "")
	case *pg.Node_RangeFunction:
		return a.functionItem(v.RangeFunction, sc)
	case *pg.Node_RangeTableSample:
		it := a.from(v.RangeTableSample.Relation, sc)
		a.expressions(v.RangeTableSample.Args, sc)
		a.expression(v.RangeTableSample.Repeatable, sc)
		a.alone("TABLESAMPLE takes its sample from the whole table")
		return it
	case *pg.Node_RangeTableFunc:
		a.expression(n, sc.once())
		return named(rowset{open: true}, v.RangeTableFunc.Alias, "")
	case *pg.Node_JsonTable:
		a.expression(n, sc.once())
		return named(rowset{open: true}, v.JsonTable.Alias, "")
	}
	a.refuse(&Error{Code: codeNotSupported, Message: "this kind of FROM is not supported", Hint: hintComment})
	return &item{rowset: rowset{open: true}}
}

// named makes a FROM item of rows. Without an alias it goes by name.
func named(rows rowset, alias *pg.Alias, name string) *item {
	if alias != nil {
		name = alias.Aliasname
		rows.rename(alias.Colnames)
	}
	r := &relation{name: name, aliased: true, columns: rows.columns, open: rows.open}
	return &item{rowset: rows, relations: []*relation{r}}
}

func (a *reader) functionItem(f *pg.RangeFunction, sc *scope) *item {
	inner := sc.once()
	for _, n := range f.Functions {
		a.expression(n, inner)
	}
	columns, known := a.functionColumns(f)
	it := named(rowset{columns: columns, open: !known}, f.Alias, "")
	for _, r := range it.relations {
		r.scalar = !a.givesRows(f.Functions[0].GetList().GetItems()[0].GetFuncCall())
	}
	return it
}

// functionColumns gives the columns of functions in FROM, where the text tells them:
// a list of definitions, or what generate_series, unnest and jsonElements give.
func (a *reader) functionColumns(f *pg.RangeFunction) (columns []output, known bool) {
	for _, n := range f.Coldeflist {
		columns = append(columns, output{name: n.GetColumnDef().GetColname()})
	}
	if columns != nil {
		return columns, true
	}
	for _, n := range f.Functions {
		call := n.GetList().GetItems()[0].GetFuncCall()
		name := builtinOperator(call.GetFuncname())
		switch {
		case name == "generate_series":
			columns = append(columns, output{name: name})
		case jsonElements[name]:
			columns = append(columns, output{name: "value"})
		case name == "unnest" && !slices.ContainsFunc(call.Args, func(arg *pg.Node) bool { return !scalars(arg) }):
			for _, array := range call.Args { // each is a function of its own, and the shorter ones end with NULLs
				columns = append(columns, output{name: name, node: a.elementsNode(array), nulled: true})
			}
		default:
			return nil, false
		}
	}
	if len(columns) == 1 && f.Alias != nil && columns[0].name != "value" { // an OUT parameter keeps its name
		columns[0].name = f.Alias.Aliasname
	}
	if f.Ordinality {
		columns = append(columns, output{name: "ordinality"})
	}
	return columns, true
}

var jsonElements = wordSet("json_array_elements jsonb_array_elements json_array_elements_text jsonb_array_elements_text")

// elementsNode makes a column of the elements of a constant array that is cast to its type, as unnest gives them. It is nil for any other array.
func (a *reader) elementsNode(array *pg.Node) *node {
	name, _ := typeName(array.GetTypeCast().GetTypeName())
	t := keyTypeNamed(name)
	if t == topology.KeyNone || a.env.Blind || len(a.schema.Functions["unnest"].Routines) > 0 {
		return nil
	}
	set, ok := a.constants(array, t)
	if !ok {
		return nil
	}
	for i := range set {
		set[i].optional = true
	}
	return &node{keyType: t, among: []keySet{set}}
}

// scalars reports whether the text shows n to be an array of values, not of rows, whose columns unnest would give.
func scalars(n *pg.Node) bool {
	if array := n.GetAArrayExpr(); array != nil {
		return len(array.Elements) > 0 && !slices.ContainsFunc(array.Elements, func(e *pg.Node) bool {
			name, _ := typeName(e.GetTypeCast().GetTypeName())
			return e.GetAConst() == nil && !scalarTypes[name] && !scalars(e)
		})
	}
	name, array := typeName(n.GetTypeCast().GetTypeName())
	return array && scalarTypes[name]
}

// scalarTypes are types of PostgreSQL's own that are often in arrays, as the grammar names them.
var scalarTypes = wordSet(`bool int2 int4 int8 float4 float8 numeric text varchar bpchar name bytea uuid json jsonb date time timetz timestamp
	timestamptz interval inet cidr oid money`)

// once gives a scope like s for expressions that are evaluated once and not for each row.
func (s *scope) once() *scope {
	return &scope{items: s.items, parent: s.parent, level: &level{}, ctes: s.ctes}
}

// tableItem is a table, view or CTE in FROM.
func (a *reader) tableItem(v *pg.RangeVar, sc *scope) *item {
	if !a.count() {
		return named(rowset{open: true}, v.Alias, v.Relname)
	}
	if v.Schemaname == "" {
		if c := sc.ctes.find(v.Relname); c != nil {
			return named(a.cte(c), v.Alias, v.Relname)
		}
	}
	table, known := a.table(v)
	if table.IsTemporary() {
		a.usesTemporary(table.Name)
	}
	switch {
	case table == nil && isSourceTable(v):
		return a.sourceItem(v)
	case table == nil:
		if !known {
			a.unknown(v)
		}
		a.preparedView(v)
		a.t.Traits.OIDs = true
		a.primary("relation " + quoteName(v.Relname) + " tells of its server")
		a.alone("relation " + quoteName(v.Relname) + " is another one on each shard")
		a.diverge("relation " + quoteName(v.Relname) + " is another one on each shard")
		return named(rowset{open: true}, v.Alias, v.Relname)
	case table.Kind == topology.View:
		it := named(a.view(v, table), v.Alias, v.Relname)
		a.noteSpot(it, v)
		return it
	case table.Sequence && !table.IsTemporary(): // only the first shard's sequences are used
		a.mention(table)
		a.t.Traits.First, a.firstBy = true, "sequence "+quoteName(table.Name)
		return named(rowset{open: true}, v.Alias, v.Relname)
	case table.Kind == topology.Other:
		if !table.IsTemporary() {
			a.elsewhere(table)
		}
		return named(rowset{open: true}, v.Alias, v.Relname)
	}
	if table.Kind.Replicated() && !slices.Contains(a.copiesRead, table) {
		a.copiesRead = append(a.copiesRead, table)
	}
	it, ok := a.base(table, v.Alias)
	if ok {
		a.limitByPolicies(it.relations[0], 'r')
	}
	a.noteNamed(it.relations[0])
	a.noteSpot(it, v)
	return it
}

// base is a reference to a table with rows. ok is false where its rows have no place.
func (a *reader) base(table *topology.Table, alias *pg.Alias) (it *item, ok bool) {
	r := &relation{name: table.Name, table: table, columns: make([]output, len(table.Columns))}
	nodes := make([]node, len(table.Columns))
	for i := range table.Columns {
		c := &table.Columns[i]
		r.columns[i].name = c.Name
		if t := topology.KeyTypeOf(c.Type); t != topology.KeyNone && !c.Fuzzy {
			nodes[i] = node{relation: r, keyType: t, use: shardkey.Into(c)}
			r.columns[i].node, r.columns[i].filters = &nodes[i], true
		}
	}
	rows := rowset{columns: r.columns}
	if alias != nil {
		r.name, r.aliased = alias.Aliasname, true
		rows.rename(alias.Colnames)
	}
	r.columns = rows.columns
	a.mention(table)
	a.rowWork().filter(table)
	if table.Kind == topology.Temporary {
		rows.why = "temporary table " + quoteName(table.Name) + " is on one shard"
	}
	if table.Kind.OnFirstShard() {
		a.usesSingle("table " + quoteName(table.Name))
	}
	if table.Kind.ByKey() {
		if table.Problem != "" || table.Key < 0 || r.columns[table.Key].node == nil {
			a.refuse(&Error{
				Code: codeNotSupported, Message: "table " + quoteName(table.Name) + " has no usable shard key", Detail: table.Problem,
				Hint: "Name its shard key, or list it as a reference table, in the proxy's configuration.",
			})
			r.open, rows.open = true, true
			return &item{rowset: rows, relations: []*relation{r}}, false
		}
		a.sharded = append(a.sharded, r)
		rows.drives = []*relation{r}
	}
	return &item{rowset: rows, relations: []*relation{r}}, true
}

// join reads JOIN. Its two sides keep their names outside unless it has an alias.
func (a *reader) join(j *pg.JoinExpr, sc *scope) *item {
	l := a.from(j.Larg, sc)
	r := a.from(j.Rarg, &scope{items: append(sc.items[:len(sc.items):len(sc.items)], l), parent: sc.parent, level: sc.level, ctes: sc.ctes})
	filtered := neither
	out := &item{}
	out.open = l.open || r.open
	switch j.Jointype {
	case pg.JoinType_JOIN_INNER:
		filtered = left | right
		out.drives = append(l.drives[:len(l.drives):len(l.drives)], r.drives...)
	case pg.JoinType_JOIN_LEFT:
		filtered, out.drives = right, l.drives
	case pg.JoinType_JOIN_RIGHT:
		filtered, out.drives = left, r.drives
	}
	if out.why = l.why; out.why == "" {
		out.why = r.why
	}
	if len(out.drives) == 0 && len(l.drives)+len(r.drives) > 0 {
		out.why = "the rows that an outer join keeps without a partner are on every shard"
	}
	on := sc.within(l, r)
	merged := a.using(j, on, filtered, out)
	a.condition(j.Quals, on, filtered)
	out.relations = append(l.joined(j.Jointype, pg.JoinType_JOIN_RIGHT), r.joined(j.Jointype, pg.JoinType_JOIN_LEFT)...)
	if j.Alias != nil {
		return named(out.rowset, j.Alias, "")
	}
	if j.JoinUsingAlias != nil {
		out.relations = append(out.relations, &relation{name: j.JoinUsingAlias.Aliasname, aliased: true, columns: merged})
	}
	return out
}

// using ties the columns of JOIN … USING and NATURAL JOIN, and fills the columns of out. It
// gives the merged ones.
func (a *reader) using(j *pg.JoinExpr, on *scope, filtered sides, out *item) []output {
	l, r := &on.items[0].rowset, &on.items[1].rowset
	common := sqltree.Names(j.UsingClause)
	if j.IsNatural {
		if out.open {
			out.columns = nil
			return nil
		}
		for _, c := range l.columns {
			if _, v := find(r.columns, c.name); v != notFound {
				common = append(common, c.name)
			}
		}
	}
	var merged []output
	drop := make(map[string]bool, len(common))
	for _, name := range common {
		drop[name] = true
		column := output{name: name}
		lc, lv := find(l.columns, name)
		rc, rv := find(r.columns, name)
		if lv == one && rv == one && !a.ownOperator("=") {
			tie(reference{output: lc, local: true, item: 0}, reference{output: rc, local: true, item: 1}, filtered)
			switch {
			case filtered&right != 0:
				column = lc
			case filtered == left:
				column = rc
			}
		}
		merged = append(merged, column)
	}
	out.columns = append([]output(nil), merged...)
	for _, side := range [][]output{nulled(l.columns, j.Jointype, pg.JoinType_JOIN_RIGHT), nulled(r.columns, j.Jointype, pg.JoinType_JOIN_LEFT)} {
		for _, c := range side {
			if !drop[c.name] {
				out.columns = append(out.columns, c)
			}
		}
	}
	return merged
}

// nulled gives the columns of one side of a join as they are behind it. A join of type outer keeps rows of the other side that have no partner here.
func nulled(columns []output, join, outer pg.JoinType) []output {
	if join != outer && join != pg.JoinType_JOIN_FULL {
		return columns
	}
	columns = slices.Clone(columns)
	for i := range columns {
		columns[i].nulled = true
	}
	return columns
}

// joined is nulled for the relations of one side.
func (it *item) joined(join, outer pg.JoinType) (list []*relation) {
	for _, r := range it.relations {
		behind := *r
		behind.columns = nulled(r.columns, join, outer)
		list = append(list, &behind)
	}
	return list
}
