package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// In SELECT t.id, count(h.ms) FROM topics t LEFT JOIN hits h ON h.page = t.id GROUP BY 1, all hits of a page meet the same partners. So each shard gives
// one row for each page, with a partial count, and the query adds up these counts. A query to which duplicates mean nothing, as that of EXISTS, is the same
// case without aggregates.

const givesPartials = "groups below a join"

var (
	// decomposable are the aggregates that grouper.aggregate combines from partial ones. All of them pass over NULL.
	decomposable = wordSet(`count sum avg min max bool_and bool_or every bit_and bit_or bit_xor`)
	// idempotent are the aggregates to which duplicates mean nothing.
	idempotent      = wordSet(`min max bool_and bool_or every bit_and bit_or`)
	safeComparisons = wordSet(`= <> < <= > >=`)
	safeArithmetic  = wordSet(`+ - *`)
)

// partialAggregates returns the aggregates of the query that a scan of tables can begin. ok is false unless the rest of the query gives the same result
// when equal rows of that scan become one.
func (f *gatherFrom) partialAggregates(tables []*fromTable) (calls []*pg.Node, ok bool) {
	s, sc := f.of, f.readings.all(f.of)[0].scope
	first, _, found := sc.qualified("", tables[0].name, tables[0].columns[0])
	all, ok := f.aggregates()
	if !ok || found != one {
		return nil, false
	}
	for _, n := range all {
		call := n.GetFuncCall()
		name := builtinOperator(call.GetFuncname())
		switch builtin := f.a.schema.Functions[name].Builtin; {
		case !builtin || outerColumns([]*pg.Node{n}, sc):
			return nil, false
		case decomposable[name] && f.begins(tables, call, first.nulled):
			calls = append(calls, n)
		case !call.AggDistinct && !idempotent[name]:
			return nil, false
		}
	}
	return calls, len(all) > 0 || len(s.GroupClause) > 0 || sc.level.windows == nil && (len(s.DistinctClause) > 0 || f.readings.tested[s])
}

// aggregates returns the calls of aggregates in the query. ok is false if it may have others: an aggregate in a sub-query can belong to the query around it.
func (f *gatherFrom) aggregates() (calls []*pg.Node, ok bool) {
	isAggregate := func(n *pg.Node) bool {
		call := n.GetFuncCall()
		return call != nil && call.Over == nil && f.a.isAggregate(call) || jsonAggregates(n)
	}
	s, ok := f.of, true
	for _, clause := range slices.Concat(s.TargetList, s.SortClause, s.DistinctClause, s.WindowClause, []*pg.Node{s.HavingClause}) {
		sqltree.Walk(clause, func(n *pg.Node) {
			if ok = ok && (!isSubLink(n) || !sqltree.Contains(n, isAggregate)); isAggregate(n) {
				calls = append(calls, n)
			}
		})
	}
	return calls, ok
}

// begins reports whether a scan of tables can give the partial result of an aggregate. nulled says that an outer join adds rows in which all their columns
// are NULL. No scan has these rows, so the aggregate must pass over them, or count each once.
func (f *gatherFrom) begins(tables []*fromTable, call *pg.FuncCall, nulled bool) bool {
	switch {
	case call.AggDistinct || call.AggOrder != nil || call.FuncVariadic || len(call.Args) > 1 || !f.cannotFail(tables, call.AggFilter):
		return false
	case countsRows(call):
		return !nulled || call.AggFilter == nil
	case len(call.Args) == 0:
		return false
	}
	_, isColumn := f.columnIn(tables, call.Args[0])
	return isColumn || f.isNumeric(tables, call.Args[0]) || !nulled && f.cannotFail(tables, call.Args[0])
}

// countsRows reports whether a call is count(*), or count(1).
func countsRows(call *pg.FuncCall) bool {
	return builtinOperator(call.Funcname) == "count" && (call.AggStar || len(call.Args) == 1 && call.Args[0].GetAConst().GetIval() != nil)
}

// cannotFail reports whether an expression is about tables alone, and raises no error. A scan computes it also for rows that find no partner.
func (f *gatherFrom) cannotFail(tables []*fromTable, n *pg.Node) bool {
	var parts []*pg.Node
	switch v := n.GetNode().(type) {
	case nil, *pg.Node_ParamRef:
	case *pg.Node_AConst:
		return f.a.settledEverywhere(n, false)
	case *pg.Node_ColumnRef:
		_, found := f.columnIn(tables, n)
		return found
	case *pg.Node_AExpr:
		if !safeComparisons[f.plainOperator(v.AExpr)] {
			return f.isNumeric(tables, n)
		}
		parts = []*pg.Node{v.AExpr.Lexpr, v.AExpr.Rexpr}
	case *pg.Node_List:
		parts = v.List.Items
	case *pg.Node_BoolExpr:
		parts = v.BoolExpr.Args
	case *pg.Node_NullTest:
		parts = []*pg.Node{v.NullTest.Arg}
	case *pg.Node_CoalesceExpr:
		parts = v.CoalesceExpr.Args
	case *pg.Node_CaseExpr:
		parts = append([]*pg.Node{v.CaseExpr.Arg, v.CaseExpr.Defresult}, v.CaseExpr.Args...)
	case *pg.Node_CaseWhen:
		parts = []*pg.Node{v.CaseWhen.Expr, v.CaseWhen.Result}
	default:
		return false
	}
	return !slices.ContainsFunc(parts, func(n *pg.Node) bool { return !f.cannotFail(tables, n) })
}

// isNumeric reports whether n is a numeric column of tables, or a sum, difference or product with one. It is then NULL where all columns are.
func (f *gatherFrom) isNumeric(tables []*fromTable, n *pg.Node) bool {
	if c, found := f.columnIn(tables, n); found {
		return topology.KeyTypeOf(c.column().Type) == topology.KeyNumeric
	}
	e := n.GetAExpr()
	if !safeArithmetic[f.plainOperator(e)] {
		return false
	}
	return f.isNumeric(tables, e.Rexpr) && f.cannotFail(tables, e.Lexpr) || f.isNumeric(tables, e.Lexpr) && f.cannotFail(tables, e.Rexpr)
}

// plainOperator returns the name of the operator of e, "" if users have one of that name.
func (f *gatherFrom) plainOperator(e *pg.A_Expr) string {
	name := builtinOperator(e.GetName())
	if _, own := f.a.schema.Operators[name]; own {
		return ""
	}
	return name
}

// groupsBy reports whether a scan of tables may be grouped by columns, and can have fewer rows for that. Equal values must be the same value, which 1.0 and
// 1.00 are not.
func groupsBy(tables []*fromTable, columns []fromColumn) bool {
	for _, c := range columns {
		const oidBool, oidDate, oidTimestamp, oidTimestamptz = 16, 1082, 1114, 1184
		oid := c.column().Type
		if c.column().Fuzzy || arrayTypes[topology.KeyTypeOf(oid)] == "" && !slices.Contains([]uint32{oidBool, oidDate, oidTimestamp, oidTimestamptz}, oid) {
			return false
		}
	}
	return slices.ContainsFunc(tables, func(t *fromTable) bool { return !t.identifiedBy(columns) })
}

// repeatsValues reports whether s is the query of IN or its like, and may give the same values many times. The shards then give each once.
func (g *gatherer) repeatsValues(s *pg.SelectStmt) bool {
	read := g.readings.all(s)
	if len(read) == 0 || !g.readings.tested[s] || len(read[0].columns) == 0 ||
		len(s.DistinctClause)+len(s.GroupClause)+len(s.SortClause)+len(s.LockingClause) > 0 {
		return false
	}
	return !slices.ContainsFunc(read[0].columns, func(c readColumn) bool {
		return c.node == nil || arrayTypes[c.node.keyType] == "" || len(s.FromClause) == 1 && s.FromClause[0].GetRangeVar() != nil && isPrimaryKey(c.node)
	})
}

// identifiedBy reports whether columns include the primary key of t.
func (t *fromTable) identifiedBy(columns []fromColumn) bool {
	return len(t.table.Primary) > 0 && !slices.ContainsFunc(t.table.Primary, func(name string) bool {
		return !slices.Contains(columns, fromColumn{t, t.table.ColumnIndex(name)})
	})
}

// groups adds the scan s, grouped by columns, and makes calls combine its partial aggregates. These become columns of first. It returns the query that stands
// for the scan, nil if the shards cannot answer s.
func (f *gatherFrom) groups(s *pg.SelectStmt, first *fromTable, columns []fromColumn, calls []*pg.Node) *pg.SelectStmt {
	sc := f.readings.all(f.of)[0].scope
	g := &grouper{finalStepper: &finalStepper{a: f.a, s: f.of, sc: sc, source: len(f.f.sources), index: map[string]int{}}, in: &Scan{}}
	for _, c := range columns {
		g.grouped = append(g.grouped, g.add(c.ref()))
	}
	own, _, _ := sc.qualified("", first.name, first.columns[0])
	combined := make([]*pg.Node, len(calls))
	for i, call := range calls {
		combined[i] = transformed(g.aggregate(call), func(n *pg.Node) (*pg.Node, bool) {
			if n.GetColumnRef() == nil {
				return n, false
			}
			if n = exprOf("%s.%s", identifier(first.name), targetName(n)); own.nulled && countsRows(call.GetFuncCall()) {
				n = replaced(exprOf("COALESCE($1, 1)"), n)
			}
			return n, true
		})
	}
	if s.TargetList, s.GroupClause = targetsOf(nil, g.collected), positions(g.grouped); len(columns) == 0 {
		s.HavingClause = exprOf("pg_catalog.count(*) OPERATOR(pg_catalog.>) 0") // no row, no group
	}
	if g.why != "" || len(g.in.averages) > 0 && !f.averages {
		return nil
	}
	rows := f.partials(s)
	if rows == nil {
		return nil
	}
	scan := f.f.Scans[f.f.sources[g.source]]
	scan.averages, f.averaged = append(scan.averages, g.in.averages...), f.averaged || len(g.in.averages) > 0
	for _, n := range f.of.TargetList {
		if t, call := n.GetResTarget(), namingPart(n.GetResTarget().Val); t.Name == "" && slices.Contains(calls, call) {
			t.Name = targetName(call)
		}
	}
	for i, call := range calls {
		call.Node = combined[i].Node
	}
	return rows
}
