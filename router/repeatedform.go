package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// formReader finds the literals of a statement that may become parameters:
//
//	WHERE column = literal, or IN (literals)    for a shard key, a part of the primary key, or a reference to a sharded table;
//	                                            for any column if a unique index leaves one row
//	VALUES (literal), SET column = literal
//	SET column = column + number
//
// All other literals stay in the text, where PostgreSQL can use them for statistics and partial indexes.
type formReader struct {
	*catalog
	form     *repeatedForm
	sql      string
	literals []Literal
	draws    bool     // the shard draws numbers for the statement
	inferred []string // the targets of repeatedForm.typeCheck
}

func newRepeatedForm(names *catalog, t *Template, sql string, sc *Scratch) *repeatedForm {
	form := &repeatedForm{key: string(sc.Key), uses: make([]literalUse, len(sc.Literals))}
	n := sqltree.One(sql)
	form.refused = n == nil || hasLongName(sql) || slices.ContainsFunc(t.Tables, func(table *topology.Table) bool { return !keepsPlans(table) })
	if form.refused {
		return form
	}
	a := &formReader{catalog: names, form: form, sql: sql, literals: sc.Literals, draws: t.Effects.UsesSequences()}
	sqltree.Walk(n, func(n *pg.Node) { form.refused = form.refused || !a.read(n) })
	if len(a.inferred) > 0 {
		form.typeCheck = "SELECT " + strings.Join(a.inferred, ", ")
	}
	return form
}

// hasLongName reports whether PostgreSQL may truncate a name. It sends a notice each time that it parses the name.
func hasLongName(sql string) bool {
	const nameMax = 63
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if !tok.Literal() && lx.Pos-lx.Start > nameMax {
			return true
		}
	}
	return false
}

// keepsPlans reports whether a generic plan suits a table. Such a plan locks all partitions, and keeps the result of a function that claims to be immutable.
// It also keeps the policies that have applied to a role before the role was changed.
func keepsPlans(t *topology.Table) bool {
	return t != nil && t.Kind != topology.Other && t.Definition == "" && !t.Partitioned && !t.Policies && len(t.Parts) == 0
}

// read notes the parameters of one node. It returns false if the node keeps the statement from being prepared.
func (a *formReader) read(n *pg.Node) bool {
	switch v := n.GetNode().(type) {
	case *pg.Node_CommonTableExpr, *pg.Node_MergeStmt, *pg.Node_CurrentOfExpr:
		return false
	case *pg.Node_RangeVar:
		table, _ := a.table(v.RangeVar)
		return keepsPlans(table)
	case *pg.Node_FuncCall:
		parts := sqltree.Names(v.FuncCall.Funcname)
		name := sqltree.Last(parts)
		if name == "current_setting" { // for a missing or malformed value the planner fails, but a kept plan fails only if it finds a row
			return false
		}
		fn := a.schema.Functions[name]
		return parts[0] == topology.IndexSchema || fn.Builtin && len(fn.Routines) == 0 && (fn.Volatility != topology.Volatile || name == "gen_random_uuid")
	case *pg.Node_AExpr:
		_, own := a.schema.Operators[sqltree.Last(sqltree.Names(v.AExpr.Name))]
		return !own
	case *pg.Node_TypeCast:
		name, _ := typeName(v.TypeCast.TypeName)
		if i, _ := a.literal(v.TypeCast.Arg); i >= 0 && name == "interval" {
			a.form.uses[i].interval = true
		}
		return !strings.HasPrefix(name, "reg") // the plan would keep the OID of a name
	case *pg.Node_SelectStmt:
		a.readWhere(v.SelectStmt.WhereClause, nil, v.SelectStmt.FromClause)
	case *pg.Node_DeleteStmt:
		a.readWhere(v.DeleteStmt.WhereClause, v.DeleteStmt.Relation, v.DeleteStmt.UsingClause)
		return a.readWrite(v.DeleteStmt.Relation, nil, nil)
	case *pg.Node_UpdateStmt:
		a.readWhere(v.UpdateStmt.WhereClause, v.UpdateStmt.Relation, v.UpdateStmt.FromClause)
		return a.readWrite(v.UpdateStmt.Relation, v.UpdateStmt.TargetList, nil)
	case *pg.Node_InsertStmt:
		return a.readWrite(v.InsertStmt.Relation, v.InsertStmt.OnConflictClause.GetTargetList(), v.InsertStmt)
	}
	return true
}

// readWrite is read for the new values of a write. It refuses a table with code of users: an audit trigger may store current_query().
func (a *formReader) readWrite(target *pg.RangeVar, set []*pg.Node, insert *pg.InsertStmt) bool {
	runsCode := func(c topology.Column) bool {
		return c.Calls != "" || c.Default == topology.Volatile && !c.Sequence && !c.Random
	}
	table, _ := a.table(target)
	if !keepsPlans(table) || table.Triggers || len(table.Checks)+len(a.schema.Acting[table.TableName]) > 0 || slices.ContainsFunc(table.Columns, runsCode) {
		return false
	}
	a.form.writes = true
	for _, n := range set {
		value, column := n.GetResTarget().Val, assignedColumn(table, n)
		if e := value.GetAExpr(); e.GetLexpr().GetColumnRef() == nil {
			a.assign(value, table, column, false)
		} else if i, negative := a.literal(e.Rexpr); i >= 0 && a.literals[i].Kind <= sqltext.Decimal && (isOperator(e, "+") || isOperator(e, "-")) {
			a.form.uses[i] = literalUse{parameter: true, negative: negative}
		}
	}
	values := insert.GetSelectStmt().GetSelectStmt()
	if values.GetLimitCount() != nil || values.GetLimitOffset() != nil || values.GetSortClause() != nil {
		return true
	}
	for _, row := range values.GetValuesLists() {
		for i, value := range row.GetList().GetItems() {
			if value.GetAIndirection() != nil { // (row).* fills several columns
				return false
			}
			if i < len(insert.Cols) {
				i = assignedColumn(table, insert.Cols[i])
			}
			a.assign(value, table, i, len(values.ValuesLists) == 1 && !a.draws)
		}
	}
	return true
}

func isOperator(e *pg.A_Expr, name string) bool {
	return (e.GetKind() == pg.A_Expr_Kind_AEXPR_OP || e.GetKind() == pg.A_Expr_Kind_AEXPR_IN) && builtinOperator(e.Name) == name
}

// assignedColumn returns the column that a target of INSERT or UPDATE sets as a whole, or -1.
func assignedColumn(table *topology.Table, target *pg.Node) int {
	if len(target.GetResTarget().Indirection) > 0 {
		return -1
	}
	return table.ColumnIndex(target.GetResTarget().Name)
}

// assign notes a new value. always says that PostgreSQL converts it before any effect. Only then may the column have a limit that the schema does not tell.
func (a *formReader) assign(value *pg.Node, table *topology.Table, column int, always bool) {
	if column < 0 || column >= len(table.Columns) {
		return
	}
	if c := &table.Columns[column]; always || !c.Rounds && c.Type != shardkey.OIDBpchar {
		a.parameterise(value, table, c)
	}
}

// readWhere notes the parameters in the condition of one query level. target may be nil.
func (a *formReader) readWhere(where *pg.Node, target *pg.RangeVar, from []*pg.Node) {
	tables, ok := plainTables(from...)
	if !ok {
		return
	}
	if target != nil {
		tables = append(tables, target)
	}
	for _, v := range tables {
		table, _ := a.table(v)
		if table == nil {
			continue
		}
		values := map[string][]*pg.Node{}
		a.equalities(where, cmp.Or(v.Alias.GetAliasname(), v.Relname), values)
		oneRow := slices.ContainsFunc(table.Uniques, func(u topology.Unique) bool {
			return !u.Partial && !u.Repeats() && !slices.ContainsFunc(u.Columns, func(name string) bool { return values[name] == nil })
		})
		for i := range table.Columns {
			if c := &table.Columns[i]; oneRow || i == table.Key || slices.Contains(table.Primary, c.Name) || a.refersToMany(table, c.Name) {
				for _, value := range values[c.Name] {
					a.parameterise(value, table, c)
				}
			}
		}
	}
}

// refersToMany reports whether a column is a foreign key to a sharded table. One to a short list, such as of states, needs the statistics of its value.
func (a *formReader) refersToMany(table *topology.Table, column string) bool {
	return slices.ContainsFunc(table.ForeignKeys, func(f topology.ForeignKey) bool {
		parent := a.schema.KeyParent(&f)
		return slices.Equal(f.Columns, []string{column}) && parent != nil && parent.Kind.ByKey()
	})
}

// plainTables returns the tables of a FROM. ok is false if it has other items, or renames or merges columns.
func plainTables(from ...*pg.Node) (tables []*pg.RangeVar, ok bool) {
	for _, n := range from {
		if v := n.GetRangeVar(); v != nil && len(v.Alias.GetColnames()) == 0 {
			tables = append(tables, v)
			continue
		}
		join := n.GetJoinExpr()
		if join == nil || join.Alias != nil || join.IsNatural || len(join.UsingClause) > 0 {
			return nil, false
		}
		sides, ok := plainTables(join.Larg, join.Rarg)
		if !ok {
			return nil, false
		}
		tables = append(tables, sides...)
	}
	return tables, true
}

// equalities adds to values the constants that a condition demands of the columns of a relation, by the names of the columns.
func (a *formReader) equalities(where *pg.Node, relation string, values map[string][]*pg.Node) {
	if and := where.GetBoolExpr(); and.GetBoolop() == pg.BoolExprType_AND_EXPR {
		for _, n := range and.Args {
			a.equalities(n, relation, values)
		}
	}
	e := where.GetAExpr()
	name := sqltree.Names(e.GetLexpr().GetColumnRef().GetFields())
	if !isOperator(e, "=") || len(name) == 0 || len(name) > 1 && name[len(name)-2] != relation {
		return
	}
	items := e.Rexpr.GetList().GetItems()
	if items == nil {
		items = []*pg.Node{e.Rexpr}
	}
	if !slices.ContainsFunc(items, func(n *pg.Node) bool { return cmp.Or(n.GetTypeCast().GetArg(), n).GetAConst() == nil }) {
		values[sqltree.Last(name)] = append(values[sqltree.Last(name)], items...)
	}
}

// parameterise makes a parameter of a value for a column, if the value is a literal that suits the column's type.
func (a *formReader) parameterise(value *pg.Node, table *topology.Table, c *topology.Column) {
	if isDrawn(value) {
		value = value.GetCoalesceExpr().Args[0]
	}
	typ, known := parameterTypes[c.Type]
	cast := value.GetTypeCast()
	i, negative := a.literal(cmp.Or(cast.GetArg(), value))
	if !known || i < 0 {
		return
	}
	kind := a.literals[i].Kind
	if kind != sqltext.String && (!typ.number || kind != sqltext.Integer && typ.bits > 0) {
		return
	}
	if cast != nil { // the form date '…' has no location, and takes no parameter
		if name, array := typeName(cast.TypeName); array || cast.Location < 0 || name != typ.name && (name != "int8" || kind != sqltext.Integer) {
			return
		}
	} else if check := "(SELECT " + identifier(c.Name) + " FROM " + table.SQL() + ")"; kind == sqltext.String && !slices.Contains(a.inferred, check) {
		a.inferred = append(a.inferred, check)
	}
	a.form.uses[i] = literalUse{parameter: true, negative: negative, bits: typ.bits, bytesMax: int32(c.Length)}
}

// literal returns the number of the literal that a node is, or -1.
func (a *formReader) literal(n *pg.Node) (i int, negative bool) {
	c := n.GetAConst()
	if c == nil || c.Location < 0 {
		return -1, false
	}
	start := int(c.Location)
	if negative = a.sql[start] == '-'; negative {
		start++
	}
	return slices.IndexFunc(a.literals, func(l Literal) bool { return l.Start == start }), negative
}
