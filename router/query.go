package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// reader reads what a statement does with tables.
type reader struct {
	*statementText
	*catalog
	*findings
	*constantReader
	*numbering

	sharded      []*relation       // every reference to a sharded table, in the order of the text
	copies       []*topology.Table // reference tables that are written
	written      []keySet          // keys of rows to be written, besides the tables' own
	insert       keySet            // keys of the rows of a top-level INSERT … VALUES
	nullKey      *Error            // the error for a row without its shard key
	setting      bool              // its final step sets a sequence
	rowLocks     string            // the function that takes an advisory lock, or notifies, for each row
	rowPins      bool              // one of them holds its locks past the transaction
	cursor       string            // of WHERE CURRENT OF
	timed        bool              // a text is cast to a time
	locks        bool              // it locks rows
	lockedCopies bool              // a row lock on a reference table
	lockedQuery  bool              // a row lock on what a sub-query in FROM reads
	last         *lastStep         // the last step of top, unless top is a set operation
	selected     *scope            // of the SELECT that was read last
	union        *lastStep         // the last step of top, if top is a set operation
	// constantTargets is the select list of a statement that gives one row, whatever there is.
	constantTargets []*pg.Node
	part            *part            // the statement is a part of one that is gathered, nil if it is not
	readings        *readings        // nil unless a gatherer wants them
	itself          bool             // the statement is a write, not one that holds another, such as EXPLAIN
	oneRow          bool             // the statement is the INSERT of one row of a Repartition
	copying         bool             // new rows of a reference table are made by the first shard, with its defaults
	relocation      *relocation      // the statement is an UPDATE of the shard key
	merging         *merging         // the statement is a MERGE by the shard key
	callers         []*pg.Node       // the statements through whose calls the node is reached that is read, and its own
	repeated        int              // in how many loops of functions it stands
	calling         map[string]*bool // the routines whose bodies are being read, by their definitions, and whether they call themselves
	fired           map[firing]bool  // triggers that the statement may fire; false: what their functions do is not known
	computing       *topology.Table  // the statement stands for an expression of this table: see staysWith
	deferred        []string         // see Refusal.Triggers
	visits          string           // a function that uses sharded tables, which it finds only where their rows are stored
}

// query reads a statement with a result: SELECT, VALUES, set operations, or a data-modifying
// statement. outer is the scope around it.
func (a *reader) query(n *pg.Node, outer *scope, env *cteEnv, lv *level) rowset {
	defer func(from int) { a.checkAccesses(from, len(a.accesses) > from && a.writesRows(n)) }(len(a.accesses))
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt:
		return a.selectStmt(v.SelectStmt, outer, env, lv)
	case *pg.Node_InsertStmt:
		return a.insertStmt(v.InsertStmt, outer, env, lv)
	case *pg.Node_UpdateStmt:
		return a.updateStmt(v.UpdateStmt, outer, env, lv)
	case *pg.Node_DeleteStmt:
		return a.deleteStmt(v.DeleteStmt, outer, env, lv)
	case *pg.Node_MergeStmt:
		return a.mergeStmt(v.MergeStmt, outer, env, lv)
	}
	a.refuse(&Error{Code: codeNotSupported, Message: "this kind of statement is not supported inside another", Hint: hintComment})
	return rowset{open: true}
}

// selectStmt reads a SELECT, VALUES or a set operation. outer is the scope around it.
func (a *reader) selectStmt(s *pg.SelectStmt, outer *scope, env *cteEnv, lv *level) rowset {
	env = a.with(s.WithClause, outer, env)
	before := len(a.sharded)
	var rows rowset
	var sc *scope
	switch {
	case s.Op != pg.SetOperation_SETOP_NONE && s.Op != pg.SetOperation_SET_OPERATION_UNDEFINED:
		rows, sc = a.setOperation(s, outer, env, lv)
	case len(s.ValuesLists) > 0:
		rows, sc = a.values(s, outer, env, lv)
	default:
		rows, sc = a.plainSelect(s, outer, env, lv)
	}
	if s == a.top && s.Larg == nil && len(s.ValuesLists) == 0 {
		a.last = &lastStep{s: s, scope: sc, drives: rows.drives, why: rows.why}
	} else if s == a.top {
		a.union = &lastStep{s: s, scope: sc, drives: rows.drives}
	}
	a.expressions(s.SortClause, sc)
	once := sc.once()
	a.expression(s.LimitOffset, once)
	a.expression(s.LimitCount, once)
	a.locking(s.LockingClause, sc)
	limited := s.LimitCount != nil || s.LimitOffset != nil
	if (limited || distinctOn(s)) && !a.oneOf(s, sc) {
		a.diverge("LIMIT and DISTINCT ON may pick other rows on each shard")
		if !lv.top && len(a.sharded) == before && !overGathered(s) && !a.picksForKey(s, sc) {
			a.alone("LIMIT and DISTINCT ON may pick other rows of a reference table on each shard")
		}
	}
	if lv.windows != nil {
		a.diverge("a window function may see the rows in another order on each shard")
	}
	if why := shape(s, lv, limited); why != "" {
		if rows.drives = a.drivingGroups(s, sc, rows); len(rows.drives) == 0 {
			rows.drives, rows.why = nil, why
		}
	}
	if limited || lv.windows != nil || distinctOn(s) || groupingSets(s) || len(s.LockingClause) > 0 {
		for i := range rows.columns {
			rows.columns[i].filters = false
			rows.columns[i].nulled = rows.columns[i].nulled || groupingSets(s)
		}
	}
	a.selected = sc
	a.readings.note(s, rows, sc)
	return rows
}

// oneOf reports whether a SELECT reads no more than one row of one table, given by its primary key.
func (a *reader) oneOf(s *pg.SelectStmt, sc *scope) bool {
	if len(s.FromClause) != 1 {
		return false
	}
	v := s.FromClause[0].GetRangeVar()
	return v != nil && (v.Schemaname != "" || sc.ctes.find(v.Relname) == nil) && a.fixedTable(v, conjuncts(s.WhereClause), true)
}

// overGathered reports whether a SELECT takes its rows from those that the proxy has gathered, which each shard is sent in the same order. A join of such
// rows has the same plan on each shard, too, unless a table or a function has a say in it.
func overGathered(s *pg.SelectStmt) bool {
	gathered := func(n *pg.Node) bool { return n.GetRangeSubselect().GetAlias().GetAliasname() == rowsAlias }
	if len(s.FromClause) == 1 && gathered(s.FromClause[0]) {
		return true
	}
	some, others := false, false
	sqltree.Transform(s.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		some, others = some || gathered(n), others || n.GetRangeVar() != nil || n.GetFuncCall() != nil
		return n, gathered(n)
	})
	return some && !others
}

// picksForKey reports whether a sub-query compares a column with the shard key of a table around it. All rows of that key are on one shard, so it does not
// matter what other shards would pick.
func (a *reader) picksForKey(s *pg.SelectStmt, sc *scope) bool {
	isKey := func(n *pg.Node) bool {
		ref, ok := sc.resolve(n)
		return ok && !ref.local && slices.ContainsFunc(a.sharded, func(r *relation) bool { return r.key() == ref.node })
	}
	return slices.ContainsFunc(conjuncts(s.WhereClause), func(n *pg.Node) bool {
		e := n.GetAExpr()
		return e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && builtinOperator(e.Name) == "=" && (isKey(e.Lexpr) || isKey(e.Rexpr))
	})
}

// shape says why the answer of a SELECT over several shards is more than the shards' answers one after another, "" if it is not.
func shape(s *pg.SelectStmt, lv *level, limited bool) string {
	switch {
	case lv.aggregate || s.HavingClause != nil:
		return "an aggregate needs the rows of all shards together"
	case len(s.GroupClause) > 0:
		return "GROUP BY needs the rows of all shards together"
	case lv.windows != nil:
		return "a window function needs the rows of all shards together"
	case len(s.DistinctClause) > 0:
		return "DISTINCT needs the rows of all shards together"
	case len(s.SortClause) > 0:
		return "ORDER BY needs the rows of all shards together"
	case limited:
		return "LIMIT and OFFSET count the rows of all shards together"
	}
	return ""
}

func distinctOn(s *pg.SelectStmt) bool {
	return len(s.DistinctClause) > 0 && s.DistinctClause[0].GetNode() != nil
}

func groupingSets(s *pg.SelectStmt) bool {
	return slices.ContainsFunc(s.GroupClause, func(n *pg.Node) bool { return n.GetGroupingSet() != nil })
}

func (a *reader) plainSelect(s *pg.SelectStmt, outer *scope, env *cteEnv, lv *level) (rowset, *scope) {
	sc := &scope{parent: outer, level: lv, ctes: env}
	var rows rowset
	lv.ordered = a.listsValues(s)
	a.fromList(s.FromClause, sc, &rows)
	a.condition(s.WhereClause, sc, all)
	a.targets(s.TargetList, sc, &rows)
	a.expressions(s.DistinctClause, sc)
	for _, n := range s.GroupClause {
		if !a.showsPlace(n, sc) {
			a.expression(n, sc)
		}
	}
	a.expression(s.HavingClause, sc)
	a.expressions(s.WindowClause, sc)
	return rows, sc
}

// fromList reads the members of a FROM list into sc. It adds to rows the tables that drive their cross product.
func (a *reader) fromList(list []*pg.Node, sc *scope, rows *rowset) {
	for _, n := range list {
		it := a.from(n, sc)
		sc.items = append(sc.items, it)
		rows.drives = append(rows.drives, it.drives...)
		if rows.why == "" {
			rows.why = it.why
		}
	}
}

// targets reads a select or RETURNING list, and adds its columns to rows.
func (a *reader) targets(list []*pg.Node, sc *scope, rows *rowset) {
	for _, n := range list {
		t := n.GetResTarget()
		if a.star(t.GetVal(), sc, rows) {
			continue
		}
		out := output{name: t.GetName()}
		if ref, ok := sc.resolve(t.GetVal()); ok {
			out.node, out.filters, out.nulled = ref.node, ref.filters && ref.local, ref.nulled
		} else if c := a.constantNode(t.GetVal()); c != nil {
			out.node = c
		} else if call := t.GetVal().GetFuncCall(); builtinOperator(call.GetFuncname()) == "unnest" && len(call.Args) == 1 {
			out.node, out.nulled = a.elementsNode(call.Args[0]), true
		}
		if out.name == "" {
			out.name = targetName(t.GetVal())
		}
		if !a.showsPlace(t.GetVal(), sc) {
			a.expression(t.GetVal(), sc)
		}
		rows.columns = append(rows.columns, out)
	}
}

// rowType gives the name of the table of which a value is a row: (…::table).*
func rowType(i *pg.A_Indirection) *pg.RangeVar {
	v := &pg.RangeVar{}
	if of := sqltree.Names(i.Arg.GetTypeCast().GetTypeName().GetNames()); len(i.Indirection) == 1 && len(of) > 0 {
		if v.Relname = sqltree.Last(of); len(of) > 1 {
			v.Schemaname = of[len(of)-2]
		}
	}
	return v
}

// star expands * and relation.* in a target list.
func (a *reader) star(n *pg.Node, sc *scope, rows *rowset) bool {
	c, ok := n.GetNode().(*pg.Node_ColumnRef)
	if !ok {
		if i := n.GetAIndirection(); i != nil && i.Indirection[len(i.Indirection)-1].GetAStar() != nil {
			a.expression(i.Arg, sc)
			table, _ := a.table(rowType(i))
			if rows.open = rows.open || table == nil; table != nil {
				for _, c := range table.Columns {
					rows.columns = append(rows.columns, output{name: c.Name})
				}
			}
			return true
		}
		return false
	}
	fields := c.ColumnRef.Fields
	if fields[len(fields)-1].GetAStar() == nil {
		return false
	}
	if len(fields) == 1 {
		for _, it := range sc.items {
			rows.columns = append(rows.columns, it.columns...)
			rows.open = rows.open || it.open
		}
		return true
	}
	schema, name := "", fields[len(fields)-2].GetString_().GetSval()
	if len(fields) > 2 {
		schema = fields[len(fields)-3].GetString_().GetSval()
	}
	for _, it := range sc.items {
		for _, r := range it.relations {
			if r.called(schema, name) {
				rows.columns = append(rows.columns, r.columns...)
				rows.open = rows.open || r.open
				return true
			}
		}
	}
	if a.part != nil {
		a.part.column(c.ColumnRef, sc)
	}
	rows.open = true // of an enclosing query
	return true
}

// constantNode makes a column of a constant, for a query that selects $1::bigint. It does so only where the type is certain: for a bare
// number, a bare text, or a cast.
func (a *constantReader) constantNode(n *pg.Node) *node {
	t := topology.KeyText
	if n.GetParamRef() != nil {
		return nil
	}
	if cast := n.GetTypeCast(); cast != nil {
		name, _ := typeName(cast.TypeName)
		t = keyTypeNamed(name)
	} else if f := n.GetFuncCall(); f != nil && a.takesSettings {
		t = a.settingType(f)
	} else if c := n.GetAConst(); c == nil || c.GetSval() == nil {
		t = topology.KeyInt
	}
	s, ok := a.constant(n, t)
	if !ok || s.origin == fromNull && n.GetTypeCast() == nil {
		return nil
	}
	return &node{keyType: t, among: []keySet{{s}}}
}

// targetName gives the name that PostgreSQL gives to a target without one, "" where we do not work it out.
func targetName(n *pg.Node) string {
	switch v := n.GetNode().(type) {
	case *pg.Node_ColumnRef:
		return v.ColumnRef.Fields[len(v.ColumnRef.Fields)-1].GetString_().GetSval()
	case *pg.Node_FuncCall:
		f := v.FuncCall.Funcname
		return f[len(f)-1].GetString_().GetSval()
	case *pg.Node_TypeCast:
		if name := targetName(v.TypeCast.Arg); name != "" && name != noName {
			return name
		}
		parts := v.TypeCast.TypeName.Names
		return parts[len(parts)-1].GetString_().GetSval()
	case *pg.Node_AConst:
		if v.AConst.GetBoolval() == nil {
			return noName
		}
	case *pg.Node_AExpr:
		if v.AExpr.Kind != pg.A_Expr_Kind_AEXPR_NULLIF {
			return noName
		}
		return "nullif"
	case *pg.Node_BoolExpr, *pg.Node_NullTest, *pg.Node_ParamRef, *pg.Node_BooleanTest:
		return noName
	case *pg.Node_CoalesceExpr:
		return "coalesce"
	case *pg.Node_CaseExpr, *pg.Node_CollateClause:
		if part := namingPart(n); part.GetFuncCall() != nil || part.GetColumnRef() != nil {
			return targetName(part)
		}
	}
	return ""
}

// namingPart returns the part of a target after which PostgreSQL names it.
func namingPart(n *pg.Node) *pg.Node {
	switch v := n.GetNode().(type) {
	case *pg.Node_TypeCast:
		return namingPart(v.TypeCast.Arg)
	case *pg.Node_CollateClause:
		return namingPart(v.CollateClause.Arg)
	case *pg.Node_CaseExpr:
		return namingPart(v.CaseExpr.Defresult)
	}
	return n
}

const noName = "?column?"

// setOperation reads UNION, INTERSECT and EXCEPT.
func (a *reader) setOperation(s *pg.SelectStmt, outer *scope, env *cteEnv, lv *level) (rowset, *scope) {
	of := &relation{arms: make([]arm, 2)}
	var operands [2]rowset
	for i, operand := range []*pg.SelectStmt{s.Larg, s.Rarg} {
		before := len(a.sharded)
		operands[i] = a.selectStmt(operand, outer, env, &level{})
		of.arms[i] = arm{drives: operands[i].drives, tables: len(a.sharded) - before}
	}
	rows := operands[0].blind()
	if !rows.open && !operands[1].open {
		for i := range min(len(rows.columns), len(operands[1].columns)) {
			n := of.column(operands[0].columns[i], operands[1].columns[i])
			rows.columns[i].node, rows.columns[i].filters = n, n != nil
			rows.columns[i].nulled = operands[0].columns[i].nulled || operands[1].columns[i].nulled
		}
	}
	switch {
	case !s.All:
		rows.why = "UNION, INTERSECT and EXCEPT compare the rows of all shards"
	case s.Op != pg.SetOperation_SETOP_UNION || a.viewDepth > 0: // a view does not show the shard key of each arm
		rows.why = "UNION, INTERSECT and EXCEPT need the rows of all shards together"
	default:
		rows.why = "an operand of UNION needs the rows of all shards together"
		rows.drives = []*relation{of}
	}
	it := &item{rowset: rows}
	return rows, &scope{items: []*item{it}, parent: outer, level: lv, ctes: env}
}

// column makes the node for a column of a set operation, nil if nothing is known of its values. A set operation compares and combines rows of
// equal values only. So a condition on its column holds for the columns of both operands.
func (r *relation) column(operands ...output) *node {
	n := &node{relation: r}
	for _, of := range operands {
		if of.node == nil || n.keyType != topology.KeyNone && n.keyType != of.node.keyType {
			return nil
		}
		n.keyType = of.node.keyType
	}
	for _, of := range operands {
		if of.filters {
			of.node.follows = append(of.node.follows, n)
		}
	}
	return n
}

// values reads VALUES as a query. A column of constants of one type counts as a constant.
func (a *reader) values(s *pg.SelectStmt, outer *scope, env *cteEnv, lv *level) (rowset, *scope) {
	sc := &scope{parent: outer, level: lv, ctes: env}
	var rows rowset
	for i, list := range s.ValuesLists {
		cells := list.GetList().GetItems()
		a.expressions(cells, sc)
		for j, cell := range cells {
			if i == 0 {
				rows.columns = append(rows.columns, output{name: columnNumber(j), node: a.constantNode(cell)})
				continue
			}
			if j < len(rows.columns) && rows.columns[j].node != nil {
				rows.columns[j].node = union(rows.columns[j].node, a.constantNode(cell))
			}
		}
	}
	rows.why = "VALUES gives its rows on every shard"
	return rows, sc
}

// union gives a constant that is one of the constants of x and y, nil if their types differ.
func union(x, y *node) *node {
	if y == nil || y.keyType != x.keyType {
		return nil
	}
	x.among[0] = append(x.among[0], y.among[0]...)
	return x
}
