package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// settingWriter writes an expression of settings so that any role can evaluate it, under any search path: functions of users are replaced by their bodies.
type settingWriter struct {
	*constantReader
	settingQuery
	calls  int  // of functions of users
	reads  bool // it calls current_setting
	varies bool // it depends on more than settings
}

// inlinedMax bounds the functions in one expression, which may call themselves.
const inlinedMax = 16

// settingExpression returns the SQL of n, nil unless its value depends on settings and on nothing else.
func (a *constantReader) settingExpression(n *pg.Node) *settingQuery {
	if n == nil || !a.env.StdStrings {
		return nil
	}
	w := &settingWriter{constantReader: a}
	if n = w.write(proto.Clone(n).(*pg.Node)); w.varies || !w.reads {
		return nil
	}
	sql, ok := sqltree.Deparse(sqltree.Selecting(n))
	if !ok {
		return nil
	}
	w.settingQuery.sql = "(" + strings.TrimPrefix(sql, "SELECT ") + ")"
	return &w.settingQuery
}

func (w *settingWriter) write(n *pg.Node) *pg.Node {
	return transformed(n, func(n *pg.Node) (*pg.Node, bool) {
		switch v := n.GetNode().(type) {
		case *pg.Node_String_, *pg.Node_Integer, *pg.Node_CoalesceExpr, *pg.Node_CaseExpr, *pg.Node_CaseWhen, *pg.Node_NullTest, *pg.Node_BoolExpr:
		case *pg.Node_AConst:
			return w.literalOf(n), true
		case *pg.Node_TypeCast:
			name, _ := typeName(v.TypeCast.TypeName)
			w.varies = w.varies || !settingTypes[name]
		case *pg.Node_AExpr:
			_, own := w.schema.Operators[sqltree.Last(sqltree.Names(v.AExpr.Name))]
			w.varies = w.varies || own || builtinOperator(v.AExpr.Name) == ""
		case *pg.Node_SubLink:
			if value := onlyValue(v.SubLink.Subselect); value != nil && v.SubLink.SubLinkType == pg.SubLinkType_EXPR_SUBLINK {
				return w.write(value), true
			}
			w.varies = true
		case *pg.Node_FuncCall:
			name := sqltree.Names(v.FuncCall.Funcname)
			fn, reads := w.schema.Functions[sqltree.Last(name)], sqltree.Last(name) == "current_setting"
			if len(fn.Routines) > 0 && !fn.Others && len(v.FuncCall.Args) == 0 {
				return w.inline(n, w.routines(fn, name)), true
			}
			w.reads = w.reads || reads
			w.varies = w.varies || !fn.Builtin || len(fn.Routines) > 0 || fn.SetOf || fn.Aggregate ||
				v.FuncCall.Over != nil || fn.Volatility != topology.Immutable && !reads
		default:
			w.varies = true
		}
		return n, w.varies
	})
}

var settingTypes = wordSet("bool int2 int4 int8 numeric text varchar bpchar uuid json jsonb")

// literalOf returns a placeholder for a literal of the statement, which other texts of the Template spell otherwise.
func (w *settingWriter) literalOf(n *pg.Node) *pg.Node {
	if w.viewDepth > 0 || !isLiteral(n) {
		return n
	}
	i, negative, ok := w.literalAt(n.GetAConst().Location)
	w.varies, w.literals = w.varies || !ok || negative || w.lits[i].Kind == sqltext.Unicode, append(w.literals, i)
	return exprOf(literalPlaceholder, i)
}

// onlyReturns reports whether a block is BEGIN RETURN …; END.
func onlyReturns(block *script.Stmt) bool {
	return block.Variables == nil && block.Branches == nil && len(block.Body) == 1 &&
		slices.Contains([]script.Verb{script.Return, script.ReturnNext, script.ReturnQuery}, block.Body[0].Verb)
}

// inline returns the value of a call without arguments. list has the functions of that name.
func (w *settingWriter) inline(call *pg.Node, list []*routine) *pg.Node {
	list = slices.DeleteFunc(list, func(r *routine) bool { _, ok := r.bind(nil); return !ok })
	if w.calls++; len(list) != 1 || w.calls > inlinedMax {
		w.varies = true
		return call
	}
	r := list[0]
	queries := r.queries()
	// PostgreSQL keeps the value of an IMMUTABLE function in prepared plans.
	if r.unseen == "" && !r.sets && !r.immutable && len(queries) == 1 && onlyValue(queries[0]) != nil && (r.tree == nil || onlyReturns(r.tree)) {
		path, callPath := w.path, w.callPath
		w.enter(r)
		w.viewDepth++
		defer func() { w.path, w.callPath, w.viewDepth = path, callPath, w.viewDepth-1 }()
		return w.write(&pg.Node{Node: &pg.Node_TypeCast{TypeCast: &pg.TypeCast{Arg: onlyValue(queries[0]), TypeName: r.returns}}})
	}
	w.varies = true
	return call
}

// onlyValue returns the expression of SELECT expression, nil for any other statement.
func onlyValue(n *pg.Node) *pg.Node {
	if s := n.GetSelectStmt(); constantRow(s) && len(s.TargetList) == 1 && s.WithClause == nil {
		return s.TargetList[0].GetResTarget().GetVal()
	}
	return nil
}
