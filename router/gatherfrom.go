package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// gatherFrom is the FROM list of a SELECT whose sharded tables are gathered one by one.
type gatherFrom struct {
	*gatherer
	env     *cteEnv
	members []member
	of      *pg.SelectStmt // the query that has this FROM; nil in a write
	driving *pg.RangeVar   // see drivingTable
	used    usedColumns    // other columns are not gathered: the client may have no right to read them
	unsure  bool           // a join hides which columns are used
	every   bool           // all columns of each are used

	reduced map[*pg.RangeVar]*pg.Node // the replacement for each table of a reduced scan
}

// member is a name in FROM that can stand before a column.
type member struct {
	name    string
	columns []string
	open    bool // it has others
}

// from replaces the sharded tables in the FROM list of s by their gathered rows.
func (g *gatherer) from(s *pg.SelectStmt, env *cteEnv) {
	f := &gatherFrom{gatherer: g, env: env, of: s, driving: g.drivingTable(s), used: g.usedIn(s.ProtoReflect(), env), reduced: map[*pg.RangeVar]*pg.Node{}}
	for _, n := range s.FromClause {
		f.know(n)
	}
	for _, n := range s.TargetList {
		f.every = f.every || isBareStar(n)
	}
	where := conjuncts(s.WhereClause)
	f.joinColocated(where)
	for i, n := range s.FromClause {
		s.FromClause[i] = f.item(n, where)
	}
}

// know notes the names that a member of FROM brings.
func (f *gatherFrom) know(n *pg.Node) {
	m := member{open: true}
	var alias *pg.Alias
	switch v := n.GetNode().(type) {
	case *pg.Node_RangeVar:
		alias, m.name = v.RangeVar.Alias, v.RangeVar.Relname
		if table := f.table(v.RangeVar, f.env); table != nil {
			m.columns, m.open = tableColumns(table, alias), false
		}
	case *pg.Node_JoinExpr:
		f.know(v.JoinExpr.Larg)
		f.know(v.JoinExpr.Rarg)
		f.unsure = f.unsure || v.JoinExpr.IsNatural || v.JoinExpr.Alias != nil
		if alias = v.JoinExpr.Alias; alias == nil {
			return
		}
	case *pg.Node_RangeSubselect:
		_, columns, known := f.columnNames(n, f.env)
		alias, m.columns, m.open = v.RangeSubselect.Alias, columns, !known
	case *pg.Node_RangeFunction:
		alias = v.RangeFunction.Alias
	}
	if alias != nil {
		m.name = alias.Aliasname
	}
	f.members = append(f.members, m)
}

// tableColumns are the names of a table's columns under an alias.
func tableColumns(table *topology.Table, alias *pg.Alias) []string {
	var columns []string
	for i := range table.Columns {
		columns = append(columns, table.Columns[i].Name)
	}
	copy(columns, sqltree.Names(alias.GetColnames()))
	return columns
}

// conjuncts gives the conditions that n joins by AND.
func conjuncts(n *pg.Node) (list []*pg.Node) {
	if b := n.GetBoolExpr(); b != nil && b.Boolop == pg.BoolExprType_AND_EXPR {
		for _, arg := range b.Args {
			list = append(list, conjuncts(arg)...)
		}
		return list
	}
	if n != nil {
		list = append(list, n)
	}
	return list
}

// conjunction joins conditions by AND. It returns nil for none.
func conjunction(list []*pg.Node) *pg.Node {
	switch len(list) {
	case 0:
		return nil
	case 1:
		return list[0]
	}
	return pg.MakeBoolExprNode(pg.BoolExprType_AND_EXPR, list, 0)
}

// item gives what stands in the final step for a member of FROM. conditions must be true for a row to matter, so rows that break one need not
// be gathered.
func (f *gatherFrom) item(n *pg.Node, conditions []*pg.Node) *pg.Node {
	switch v := n.GetNode().(type) {
	case *pg.Node_RangeVar:
		if table := f.gathered(v.RangeVar); table != nil {
			return f.relation(newFromTable(v.RangeVar, table, conditions))
		}
		return n
	case *pg.Node_JoinExpr:
		j := v.JoinExpr
		l, r := conditions, conditions
		on := conjuncts(j.Quals)
		if j.Alias != nil { // its columns have other names outside
			l, r = nil, nil
		}
		switch j.Jointype {
		case pg.JoinType_JOIN_INNER:
			l, r = slices.Concat(l, on), slices.Concat(r, on)
		case pg.JoinType_JOIN_LEFT:
			r = on
		case pg.JoinType_JOIN_RIGHT:
			l = on
		default:
			l, r = nil, nil
		}
		j.Larg, j.Rarg = f.item(j.Larg, l), f.item(j.Rarg, r)
		if j.Quals != nil {
			sqltree.Transform(j.Quals.ProtoReflect(), f.within)
		}
		return n
	}
	sqltree.Transform(n.ProtoReflect(), f.within) // in place: readings know the nodes
	return n
}

func (f *gatherFrom) within(n *pg.Node) (*pg.Node, bool) { return f.nested(n, f.env) }

// gathered returns the table or view that v names, nil unless the final step needs its rows from a scan.
func (f *gatherFrom) gathered(v *pg.RangeVar) *topology.Table {
	if table := f.table(v, f.env); table != nil && f.gathers(table) && !f.kept[v] {
		return table
	}
	return nil
}

// relation gathers the rows of a sharded table, or of a view.
func (f *gatherFrom) relation(t *fromTable) *pg.Node {
	v, table, tables := t.v, t.table, []*fromTable{t}
	own := f.conditionsOn(tables)
	limited := v == f.driving && len(own) == len(t.conditions)
	if f.reduced[v] == nil && !limited && f.reducible(t) {
		f.reduce(tables)
	}
	if n := f.reduced[v]; n != nil {
		return n
	}
	f.f.Exceeds = f.f.Exceeds || f.unsure
	var columns []fromColumn
	for i, c := range t.columns {
		if f.every || f.unsure || f.used.has(t.name, c) || f.wholes[t.name] {
			columns = append(columns, fromColumn{t, i})
		}
	}
	s := scanOf(tables, own)
	s.TargetList, s.LockingClause = targetsOf(columns, nil), f.lock
	alias := &pg.Alias{Aliasname: t.name}
	var rows *pg.SelectStmt
	if limited && f.limit(s, t.name, t.columns) {
		if rows = f.part(s, false); rows == nil {
			s.SortClause, s.LimitCount, s.LimitOption = nil, nil, pg.LimitOption_LIMIT_OPTION_DEFAULT
		}
	}
	if rows == nil {
		rows = f.part(s, false)
	}
	if rows != nil {
		f.noteColumns(s, tables, columns)
	}
	if rows == nil && table.Kind == topology.View {
		rows = f.view(v, table)
		for _, c := range t.columns {
			alias.Colnames = append(alias.Colnames, pg.MakeStrNode(c))
		}
	}
	if rows == nil {
		f.refuse("the rows of " + quoteName(table.Name) + " cannot be gathered")
		return &pg.Node{Node: &pg.Node_RangeVar{RangeVar: v}}
	}
	sub := &pg.RangeSubselect{Subquery: &pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: rows}}, Alias: alias}
	return &pg.Node{Node: &pg.Node_RangeSubselect{RangeSubselect: sub}}
}

// noteColumns notes the uses of the scan of tables that was added last. Its first columns are columns.
func (f *gatherFrom) noteColumns(s *pg.SelectStmt, tables []*fromTable, columns []fromColumn) {
	list := make([]reading, len(f.readings.all(tables[0].v)))
	for i := range list {
		for _, c := range columns {
			if read := f.readings.all(c.of.v)[i].columns; c.number < len(read) {
				list[i].columns = append(list[i].columns, read[c.number])
			}
		}
	}
	f.noteUses(s, list)
	f.uses[len(f.uses)-1].either = f.eithers(tables, columns)
}

// view is the query of a view, nil where it cannot be read.
func (f *gatherFrom) view(v *pg.RangeVar, table *topology.Table) *pg.SelectStmt {
	tree, err := pg.Parse(table.Definition)
	if err != nil || len(tree.Stmts) != 1 || table.Stored {
		return nil
	}
	s := f.readings.definition(v, tree.Stmts[0].Stmt).GetSelectStmt()
	if s == nil || !f.readable(s.ProtoReflect()) {
		return nil
	}
	if !table.Invoker && f.a.underPolicies(tree.Stmts[0].Stmt) {
		f.refuse("view " + quoteName(table.Name) +
			" has tables under row security, where its owner may see other rows than the client (WITH (security_invoker) would settle that)")
		f.rights = true
		return nil
	}
	f.f.Exceeds = true
	f.mention(s.ProtoReflect())
	return f.query(s, nil, false)
}

// underPolicies reports whether a query reads a table under row security, by itself or through views.
func (a *catalog) underPolicies(n *pg.Node) bool {
	return sqltree.Contains(n, func(n *pg.Node) bool {
		if n.GetRangeVar() == nil {
			return false
		}
		table, _ := a.table(n.GetRangeVar())
		return table != nil && (table.Policies || table.Kind == topology.View && a.underPolicies(sqltree.One(table.Definition)))
	})
}

// alone reports whether a condition is about the columns of one member of FROM only, and has the same value on every shard.
func (f *gatherFrom) alone(c *pg.Node, name string, columns []string) bool {
	some, others := false, false
	sqltree.Walk(c, func(n *pg.Node) {
		ref := n.GetColumnRef()
		if others = others || isSubLink(n); ref == nil {
			return
		}
		some = true
		fields := sqltree.Names(ref.Fields)
		switch len(ref.Fields) {
		case 1:
			others = others || len(fields) == 0 || !slices.Contains(columns, fields[0]) || f.having(fields[0]) != 1
		case 2:
			others = others || len(fields) < 2 || fields[0] != name || !slices.Contains(columns, fields[1]) || f.named(name) != 1
		default:
			others = true
		}
	})
	return some && !others && f.a.settledEverywhere(c, false)
}

// having counts the members that may have a column of a name.
func (f *gatherFrom) having(column string) (n int) {
	for _, m := range f.members {
		if m.open || m.name == column || slices.Contains(m.columns, column) {
			n++
		}
	}
	return n
}

func (f *gatherFrom) named(name string) (n int) {
	for _, m := range f.members {
		if m.name == name {
			n++
		}
	}
	return n
}
