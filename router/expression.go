package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// expressions reads each node for what is nested in it.
func (a *reader) expressions(nodes []*pg.Node, sc *scope) {
	for _, n := range nodes {
		a.expression(n, sc)
	}
}

// expression reads an expression for what is nested in it: sub-queries, functions, parameters.
// Each part of a statement is read exactly once, as each sub-query adds its tables.
func (a *reader) expression(n *pg.Node, sc *scope) {
	switch v := n.GetNode().(type) {
	case *pg.Node_ColumnRef:
		a.systemColumn(v.ColumnRef)
		a.columnCall(v.ColumnRef, sc)
		if a.part != nil {
			a.part.column(v.ColumnRef, sc)
		}
	case nil, *pg.Node_String_, *pg.Node_SetToDefault:
	case *pg.Node_AConst:
		a.timeInBody = a.timeInBody || a.bodies > 0 && sqltext.MovingTime(v.AConst.GetSval().GetSval())
	case *pg.Node_ParamRef:
		a.t.Params = max(a.t.Params, int(v.ParamRef.Number))
		a.noteParamType(n, topology.KeyNone, false)
	case *pg.Node_List:
		a.expressions(v.List.Items, sc)
	case *pg.Node_AExpr:
		a.unseenOperator(v.AExpr.Name)
		if a.compared(v.AExpr, sc); a.comparesCtids(v.AExpr, sc) {
			return
		}
		if a.part != nil || a.relocation != nil || !asksWhetherNew(v.AExpr) { // a row that may move is locked first, which xmax tells
			a.expression(v.AExpr.Lexpr, sc)
		}
		a.expression(v.AExpr.Rexpr, sc)
	case *pg.Node_BoolExpr:
		a.expressions(v.BoolExpr.Args, sc)
	case *pg.Node_TypeCast:
		if isChecked(n) || namesTable(n) && v.TypeCast.Arg.GetTypeCast() != nil {
			return
		}
		a.expression(v.TypeCast.Arg, sc)
		a.cast(v.TypeCast)
		a.conversion(v.TypeCast.TypeName, sc)
	case *pg.Node_ResTarget:
		a.expressions(v.ResTarget.Indirection, sc)
		a.expression(v.ResTarget.Val, sc)
	case *pg.Node_SubLink:
		a.subquery(v.SubLink, sc)
	case *pg.Node_SelectStmt:
		a.query(n, sc, sc.ctes, &level{})
	case *pg.Node_SqlvalueFunction:
		a.valueFunction(v.SqlvalueFunction)
	case *pg.Node_CurrentOfExpr:
		a.cursor = v.CurrentOfExpr.CursorName
	case *pg.Node_FuncCall:
		a.function(v.FuncCall, sc)
		a.children(v.FuncCall, sc)
	case *pg.Node_AIndirection: // (p).name
		a.fieldCalls(v.AIndirection, sc)
		a.children(n, sc)
	case *pg.Node_JsonObjectAgg:
		a.jsonAggregate(n, v.JsonObjectAgg.Constructor, sc)
	case *pg.Node_JsonArrayAgg:
		a.jsonAggregate(n, v.JsonArrayAgg.Constructor, sc)
	case *pg.Node_CaseExpr:
		a.expression(v.CaseExpr.Arg, sc)
		a.expressions(v.CaseExpr.Args, sc)
		a.expression(v.CaseExpr.Defresult, sc)
	case *pg.Node_CaseWhen:
		a.expression(v.CaseWhen.Expr, sc)
		a.expression(v.CaseWhen.Result, sc)
	case *pg.Node_NullTest:
		a.expression(v.NullTest.Arg, sc)
	case *pg.Node_SortBy:
		a.expression(v.SortBy.Node, sc)
	default:
		a.children(n, sc)
	}
}

// showsPlace reports whether a target of the statement only shows where its row is on its server, or which transaction has written it.
func (a *reader) showsPlace(n *pg.Node, sc *scope) bool {
	if !sc.level.top || a.top == nil || a.part != nil || a.top.Larg != nil {
		return false
	}
	column, casts := castsOf(n)
	if column == "tableoid" {
		return namesTable(n)
	}
	return systemColumns[column] && len(a.top.DistinctClause)+len(a.top.GroupClause) == 0 && (len(casts) == 0 || slices.Equal(casts, []string{"text"}))
}

// namesTable reports whether n is tableoid::regclass, or the text of that. The OID is another one on each shard, but the name is the same.
func namesTable(n *pg.Node) bool {
	column, casts := castsOf(n)
	return column == "tableoid" && (slices.Equal(casts, []string{"regclass"}) || slices.Equal(casts, []string{"text", "regclass"}))
}

// castsOf returns the types to which n is cast, the last one first, and the name of the column below the casts, if there is one.
func castsOf(n *pg.Node) (column string, casts []string) {
	for c := n.GetTypeCast(); c != nil; c = n.GetTypeCast() {
		name, _ := typeName(c.TypeName)
		n, casts = c.Arg, append(casts, name)
	}
	return sqltree.Last(sqltree.Names(n.GetColumnRef().GetFields())), casts
}

// systemColumn notes ctid and the other system columns: their values mean something on the row's own server only.
func (a *findings) systemColumn(c *pg.ColumnRef) {
	name := c.Fields[len(c.Fields)-1].GetString_().GetSval()
	if systemColumns[name] {
		a.ownMeaning(name)
	}
}

func (a *findings) ownMeaning(column string) {
	a.alone("column " + column + " means something else on each shard")
	a.diverge("column " + column + " means something else on each shard")
}

// asksWhetherNew reports whether e compares xmax with 0, as applications do to learn which rows INSERT … ON CONFLICT has made. That
// means the same on each shard, unlike the transaction's number itself.
func asksWhetherNew(e *pg.A_Expr) bool {
	column := e.Lexpr
	for column.GetTypeCast() != nil { // xmax::text::int > 0
		column = column.GetTypeCast().Arg
	}
	fields := column.GetColumnRef().GetFields()
	zero := e.Rexpr.GetAConst()
	return len(fields) > 0 && fields[len(fields)-1].GetString_().GetSval() == "xmax" &&
		zero != nil && !zero.Isnull && (zero.GetSval().GetSval() == "0" || zero.GetIval() != nil && zero.GetIval().Ival == 0)
}

// children reads all nodes inside a message of any type, so that nothing nested in a kind of
// expression that we do not know by name is overlooked.
func (a *reader) children(m proto.Message, sc *scope) {
	m.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range v.List().Len() {
				a.child(v.List().Get(i).Message(), sc)
			}
		default:
			a.child(v.Message(), sc)
		}
		return true
	})
}

func (a *reader) child(m protoreflect.Message, sc *scope) {
	switch v := m.Interface().(type) {
	case *pg.Node:
		a.expression(v, sc)
	case *pg.SelectStmt:
		a.selectStmt(v, sc, sc.ctes, &level{})
	default:
		a.children(v, sc)
	}
}

// subquery reads a sub-query inside an expression.
func (a *reader) subquery(s *pg.SubLink, sc *scope) rowset {
	a.unseenOperator(s.OperName)
	a.expression(s.Testexpr, sc)
	if s.SubLinkType == pg.SubLinkType_ARRAY_SUBLINK {
		a.takesOrder(s.Subselect)
	}
	return a.query(s.Subselect, sc, sc.ctes, &level{})
}
