package router

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Facts only know columns with the types of shard keys, and constants. An index may have other types, expressions and a condition. For these the
// conditions of the statement are compared with the index as trees, and a shard hashes the values that the proxy cannot hash.

// noteCondition keeps a part of the clause that is about one sharded table, and removes rows of that table. The columns of the kept
// copy have no table before their names.
func (a *conditionReader) noteCondition(n *pg.Node) {
	if a.viewDepth > 0 {
		return
	}
	var of *relation
	alone := true
	sqltree.Walk(n, func(n *pg.Node) {
		if alone = alone && !isSubLink(n); alone && n.GetColumnRef() != nil {
			r := a.filteredTable(n)
			alone, of = r != nil && (of == nil || of == r), r
		}
	})
	if !alone || of == nil {
		return
	}
	of.conditions = append(of.conditions, transformed(n, func(n *pg.Node) (*pg.Node, bool) {
		if c := n.GetColumnRef(); c != nil {
			return pg.MakeColumnRefNode(c.Fields[len(c.Fields)-1:], 0), true
		}
		return n, false
	}))
}

// filteredTable gives the sharded table of a column, if the clause sees that table's own rows and removes some of them.
// For a gatherer, other tables count, too.
func (a *conditionReader) filteredTable(column *pg.Node) *relation {
	c, ok := a.scope.resolve(column)
	if !ok || !c.local {
		return nil
	}
	fields := sqltree.Names(column.GetColumnRef().Fields)
	var found *relation
	for _, r := range a.scope.items[c.item].relations {
		if _, has := find(r.columns, sqltree.Last(fields)); has == notFound && !r.open || len(fields) > 1 && r.name != fields[len(fields)-2] {
			continue
		}
		if found != nil {
			return nil
		}
		found = r
	}
	if found == nil || !found.isTable() || found.open {
		return nil
	}
	shown := found.table.Key // a column that has a node
	if !found.table.Kind.ByKey() {
		if shown = slices.IndexFunc(found.columns, func(c output) bool { return c.node != nil }); shown < 0 || a.readings == nil {
			return nil
		}
	}
	if c.output = found.columns[shown]; c.nulled || !c.removable(a.filtered) {
		return nil
	}
	return c.node.relation
}

// repeats reports whether the conditions on a table include all parts of an index's condition.
func (a *placer) repeats(r *relation, where string) bool {
	parts := conjuncts(indexExpression(where))
	for _, part := range parts {
		if !slices.ContainsFunc(r.conditions, func(c *pg.Node) bool { return a.sameExpression(r.table, c, part) }) {
			return false
		}
	}
	return len(parts) > 0
}

func indexExpression(sql string) *pg.Node {
	if list := sqltree.One("SELECT " + sql).GetSelectStmt().GetTargetList(); len(list) == 1 {
		return list[0].GetResTarget().GetVal()
	}
	return nil
}

// sameExpression reports whether an expression of the statement means the same as one of an index.
func (a *placer) sameExpression(table *topology.Table, given, indexed *pg.Node) bool {
	if sqltree.Contains(given, isLiteral) && sqltree.Contains(indexed, isLiteral) {
		a.cacheable = false
	}
	own := sqltree.Contains(given, func(n *pg.Node) bool { // the search path may give the name another meaning
		name := sqltree.Names(n.GetFuncCall().GetFuncname())
		return len(name) == 1 && len(a.schema.Functions[name[0]].Routines) > 0 || n.GetAExpr() != nil && a.operator(n.GetAExpr().Name) == ""
	})
	return !own && indexed != nil && proto.Equal(plainForm(table, given), plainForm(table, indexed))
}

func isLiteral(n *pg.Node) bool {
	c := n.GetAConst()
	return c != nil && !c.Isnull && c.GetBoolval() == nil
}

// plainForm gives an expression without the casts to text that PostgreSQL adds when it writes an index, and with b = false as NOT b.
func plainForm(table *topology.Table, n *pg.Node) *pg.Node {
	typed := func(n *pg.Node, types ...uint32) bool {
		i := table.ColumnIndex(bareName(n))
		return i >= 0 && slices.Contains(types, table.Columns[i].Type)
	}
	const oidBool, oidJSON, oidJSONB = 16, 114, 3802
	texts := !sqltree.Contains(n, func(n *pg.Node) bool { // so a bare literal is a text, too
		return n.GetColumnRef() != nil && !typed(n, shardkey.OIDText, shardkey.OIDVarchar, oidJSON, oidJSONB)
	})
	if e := n.GetAExpr(); e.GetKind() == pg.A_Expr_Kind_AEXPR_OP && builtinOperator(e.Name) == "=" &&
		typed(e.Lexpr, oidBool) && e.Rexpr.GetAConst().GetBoolval() != nil {
		if n = e.Lexpr; !e.Rexpr.GetAConst().GetBoolval().Boolval {
			n = pg.MakeBoolExprNode(pg.BoolExprType_NOT_EXPR, []*pg.Node{n}, 0)
		}
	}
	return sqltree.Unlocated(transformed(n, func(n *pg.Node) (*pg.Node, bool) {
		c := n.GetTypeCast()
		if name, array := typeName(c.GetTypeName()); name == "text" && !array &&
			(typed(c.Arg, shardkey.OIDText, shardkey.OIDVarchar) || texts && c.Arg.GetAConst().GetSval() != nil) {
			return c.Arg, true
		}
		return n, false
	}))
}

// hashedTypes are the types of which a shard is asked to hash values. The place of an entry leaves out some others, such as enums.
var hashedTypes = []string{"text", "varchar", "citext", "bytea", "bool", "date", "timestamp", "timestamptz", "inet", "uuid", "int2", "int4", "int8", "numeric"}

// comparedValues gives the values to which a condition limits the k-th column or expression of an index: as constants, or else as a query for their
// hashes. Both are nil if there is no such condition.
func (a *placer) comparedValues(r *relation, u *topology.Unique, k int, entries *topology.Table) (keySet, *hashQuery) {
	const before = 2 // columns of an entry: its place, and the shard key of its row
	if len(r.conditions) == 0 || k >= len(u.Keys) || before+k >= len(entries.Columns) || u.Keys[k].OtherEquality {
		return nil, nil
	}
	column, indexed := &entries.Columns[before+k], indexExpression(u.Keys[k].SQL)
	if u.Columns[k] == "" && sqltree.Contains(indexed, func(n *pg.Node) bool { // the statement may find texts equal that the index does not
		i := r.table.ColumnIndex(bareName(n))
		return n.GetCollateClause() != nil || i >= 0 && r.table.Columns[i].Fuzzy
	}) {
		return nil, nil
	}
	for _, c := range r.conditions {
		values, array := a.equalValues(r.table, c.GetAExpr(), indexed)
		if values == nil {
			continue
		}
		if t := topology.KeyTypeOf(column.Type); t != topology.KeyNone && !column.Fuzzy {
			set, ok := a.constantList(values, t)
			if array {
				set, ok = a.constants(values[0], t)
			}
			if ok {
				return set, nil
			}
		}
		// A varchar is compared with a char(n) as one of these, without the blanks at its end.
		padded := u.Keys[k].Type == "varchar" && slices.ContainsFunc(values, func(n *pg.Node) bool { return n.GetFuncCall() == nil })
		if slices.Contains(hashedTypes, u.Keys[k].Type) && !padded &&
			!slices.ContainsFunc(values, func(n *pg.Node) bool { return sqltree.Contains(n, a.varies) }) {
			return nil, a.newHashQuery(entries, column, values, array)
		}
	}
	return nil, nil
}

// equalValues gives what e compares an expression of an index with by =, IN or = ANY. array says that the only value is an array of them.
func (a *placer) equalValues(table *topology.Table, e *pg.A_Expr, indexed *pg.Node) (values []*pg.Node, array bool) {
	if e == nil || e.Lexpr == nil || a.operator(e.Name) != "=" {
		return nil, false
	}
	key, value := e.Lexpr, e.Rexpr
	if e.Kind == pg.A_Expr_Kind_AEXPR_OP && sqltree.Contains(value, func(n *pg.Node) bool { return n.GetColumnRef() != nil }) {
		key, value = value, key
	}
	switch {
	case !a.sameExpression(table, key, indexed):
	case e.Kind == pg.A_Expr_Kind_AEXPR_IN:
		return value.GetList().GetItems(), false
	case e.Kind == pg.A_Expr_Kind_AEXPR_OP, e.Kind == pg.A_Expr_Kind_AEXPR_OP_ANY:
		return []*pg.Node{value}, e.Kind == pg.A_Expr_Kind_AEXPR_OP_ANY
	}
	return nil, false
}

// varies reports whether a node may have another value or type in a query of its own than in the statement.
func (a *placer) varies(n *pg.Node) bool {
	switch v := n.GetNode().(type) {
	case *pg.Node_String_, *pg.Node_Integer, *pg.Node_AArrayExpr:
		return false
	case *pg.Node_AConst:
		i, negative, ok := a.literalAt(v.AConst.Location)
		return isLiteral(n) && (!ok || negative || a.lits[i].Kind == sqltext.Unicode)
	case *pg.Node_TypeCast:
		return len(v.TypeCast.TypeName.Typmods) > 0
	case *pg.Node_ParamRef: // another place may decide its type
		uses := 0
		for ref := range a.params {
			if ref.Number == v.ParamRef.Number {
				uses++
			}
		}
		return uses != 1
	case *pg.Node_FuncCall:
		name := sqltree.Last(sqltree.Names(v.FuncCall.Funcname))
		f := a.schema.Functions[name]
		return f.Volatility != topology.Immutable || f.SetOf || f.Aggregate || len(f.Routines) > 0 || name == "bpchar"
	}
	return true
}

// hashQuery is a query for the hashes of values, as the place of an entry has them.
type hashQuery struct {
	sql      string  // with a literalPlaceholder for each literal
	literals []int32 // their numbers in the statement
	params   []int   // the number (0-based) that each parameter has in the statement
	many     bool

	constants []indexConstant // the same values, if the proxy may be able to hash them itself
}

const literalPlaceholder = ownPrefix + "l%d_"

// withLiterals replaces the literalPlaceholders in a text by these literals of the statement.
func withLiterals(sql string, literals []int32, a *Args) string {
	if len(literals) == 0 {
		return sql
	}
	var replacements []string
	for _, i := range literals {
		replacements = append(replacements, fmt.Sprintf(literalPlaceholder, i), a.SQL[a.Literals[i].Start:a.Literals[i].End])
	}
	return strings.NewReplacer(replacements...).Replace(sql)
}

// newHashQuery makes the query for some values that are compared with a column of entries.
func (a *placer) newHashQuery(entries *topology.Table, column *topology.Column, values []*pg.Node, array bool) *hashQuery {
	q := &hashQuery{many: array || len(values) > 1, constants: a.indexConstants(column, values, array)}
	null := "(NULL::" + entries.SQL() + ")." + identifier(column.Name) // it has the type and collation of the index
	list := exprOf("ARRAY[%s, NULL]", null)
	into := &list.GetAArrayExpr().Elements
	if array {
		list = exprOf("pg_catalog.array_cat(ARRAY[%s, NULL])", null)
		into = &list.GetFuncCall().Args
	}
	for _, v := range values {
		*into = append(*into, transformed(proto.Clone(v).(*pg.Node), func(n *pg.Node) (*pg.Node, bool) {
			if !isLiteral(n) {
				return n, false
			}
			i, _, _ := a.literalAt(n.GetAConst().Location)
			q.literals = append(q.literals, i)
			return exprOf(literalPlaceholder, i), true
		}))
	}
	s := selectOf(fmt.Sprintf("SELECT pg_catalog.hash_record_extended(ROW(v), 8816678312871386365), "+
		"pg_catalog.pg_typeof(v) OPERATOR(pg_catalog.=) pg_catalog.pg_typeof(COALESCE(%s, NULL))"+
		" FROM (SELECT pg_catalog.unnest(NULL)) AS u(v) WHERE v IS NOT NULL", null))
	s.FromClause[0].GetRangeSubselect().Subquery.GetSelectStmt().TargetList[0].GetResTarget().Val.GetFuncCall().Args[0] = list
	q.params = renumber(s)
	var ok bool
	if q.sql, ok = deparse(s); !ok {
		return nil
	}
	return q
}

// Values is a query for the hashes of values. It gives a row for each value that is not NULL: the hash, and whether the value has the type of the index.
type Values struct {
	SQL    string
	Params []Parameter
}

// Parameter is a parameter as the client has sent it.
type Parameter struct {
	Value  string
	Null   bool
	Format uint16
	Type   uint32 // 0 if the client has declared none
}

// Key is equal for equal queries.
func (v Values) Key() string { return fmt.Sprintf("%#v", v) }

// hashes gives the hashes of the values. It returns false if they are not known, and asks for them if a shard can tell.
func (q *hashQuery) hashes(a *Args) ([]topology.KeyHash, bool) {
	if a.Foreign || a.Params == nil && len(q.params) > 0 {
		return nil, false
	}
	if hashes, ok := q.ownHashes(a); ok {
		return hashes, true
	}
	v := Values{SQL: withLiterals(q.sql, q.literals, a)}
	for _, i := range q.params {
		value, binary, null, ok := a.Params.Param(i)
		if !ok {
			return nil, false
		}
		p := Parameter{Value: string(value), Null: null, Type: a.Params.ParamType(i)}
		if binary {
			p.Format = 1
		}
		v.Params = append(v.Params, p)
	}
	hashes, known := a.Entries.Hashes[v.Key()]
	if !known {
		a.Entries.Unhashed = append(a.Entries.Unhashed, v)
	}
	return hashes, known
}

// ownHashes is hashes without a shard.
func (q *hashQuery) ownHashes(a *Args) (hashes []topology.KeyHash, ok bool) {
	for i := range q.constants {
		if hashes, ok = q.constants[i].appendHashes(hashes, a); !ok {
			break
		}
	}
	return hashes, ok
}
