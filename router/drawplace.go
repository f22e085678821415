package router

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// callPlace is a call of a sequence function in the statement's own text.
type callPlace struct {
	once  bool // it is made exactly once for the only row, or for each row of VALUES
	alias int  // where the name of a column ends that has the call's name and no other, 0 for none
	drawn bool
}

// placeCalls finds the calls of sequence functions and decides how their numbers are taken. A number replaces a call of nextval or setval that
// is certain to be made once, and any call of currval and lastval, which change nothing. If there is any other call, the first shard makes all
// calls (numbers).
func (a *numbering) placeCalls(n *pg.Node) {
	a.calls = make(map[*pg.FuncCall]*callPlace)
	a.wholes = make(map[*pg.FuncCall]bool)
	for _, row := range n.GetInsertStmt().GetSelectStmt().GetSelectStmt().GetValuesLists() {
		for _, cell := range row.GetList().GetItems() {
			a.wholes[cell.GetFuncCall()] = true
		}
	}
	if !strings.Contains(strings.ToLower(a.sql), "val") { // the name of every sequence function has these letters
		return
	}
	sqltree.Walk(n, func(n *pg.Node) {
		if f := n.GetFuncCall(); f != nil && sequenceFunctions[sqltree.Last(sqltree.Names(f.Funcname))] && !a.ofTemporary(f) {
			a.calls[f] = &callPlace{}
		}
	})
	if len(a.calls) == 0 {
		return
	}
	a.placeOnce(n)
	sqltree.Walk(n, func(n *pg.Node) {
		if t := n.GetResTarget(); t != nil && t.Name == "" {
			a.placeAlias(t)
		}
	})
	for f, place := range a.calls {
		name := sqltree.Last(sqltree.Names(f.Funcname))
		_, known := a.sequenceDraw(f, name)
		if changes := name == "nextval" || name == "setval"; changes && (!place.once || !known || a.asked) && !a.setsByRows(f) {
			a.numbers = append(a.numbers, a.numberOf(f))
			a.setsEach = a.setsEach || name == "setval"
		}
	}
	if a.numbers != nil {
		return
	}
	for f := range a.calls {
		if _, known := a.sequenceDraw(f, sqltree.Last(sqltree.Names(f.Funcname))); !known {
			delete(a.calls, f) // refused
		}
	}
}

// numberOf gives the sequence that a call takes its number from, "" where it may be any.
func (a *numbering) numberOf(f *pg.FuncCall) string {
	if len(f.Args) > 0 {
		if text, ok := regclass(f.Args[0]); ok {
			return a.sequenceNamed(text)
		}
	}
	return ""
}

// placeOnce finds the calls that are certain to be made once for each row: those in the targets of a SELECT of one row and in VALUES, also of
// an INSERT in WITH.
func (a *numbering) placeOnce(n *pg.Node) {
	var with *pg.WithClause
	if s := n.GetSelectStmt(); s != nil {
		with = s.WithClause
		if constantRow(s) && len(s.DistinctClause) == 0 && !a.givesSet(s.TargetList) {
			for _, target := range s.TargetList {
				a.onceIn(target.GetResTarget().GetVal())
			}
		}
	}
	if s := n.GetInsertStmt(); s != nil {
		with = s.WithClause
		if source := s.SelectStmt.GetSelectStmt(); source != nil && plainValues(source) && !a.givesSet(source.ValuesLists) {
			for _, row := range source.ValuesLists {
				for _, cell := range row.GetList().GetItems() {
					a.onceIn(cell)
				}
			}
		}
	}
	for _, c := range with.GetCtes() {
		if insert := c.GetCommonTableExpr().GetCtequery(); insert.GetInsertStmt() != nil {
			a.placeOnce(insert)
		}
	}
}

// onceIn goes into the parts of an expression that PostgreSQL always evaluates.
func (a *numbering) onceIn(n *pg.Node) {
	switch v := n.GetNode().(type) {
	case *pg.Node_FuncCall:
		if place := a.calls[v.FuncCall]; place != nil {
			place.once = true
		} else if v.FuncCall.AggFilter == nil && v.FuncCall.Over == nil {
			for _, arg := range v.FuncCall.Args {
				a.onceIn(arg)
			}
		}
	case *pg.Node_AExpr:
		if v.AExpr.Kind == pg.A_Expr_Kind_AEXPR_OP {
			a.onceIn(v.AExpr.Lexpr)
			a.onceIn(v.AExpr.Rexpr)
		}
	case *pg.Node_TypeCast:
		a.onceIn(v.TypeCast.Arg)
	case *pg.Node_NullTest:
		a.onceIn(v.NullTest.Arg)
	case *pg.Node_AArrayExpr:
		for _, element := range v.AArrayExpr.Elements {
			a.onceIn(element)
		}
	}
}

// placeAlias notes where a target needs a name, as PostgreSQL would name its column after the sequence function that a number replaces.
func (a *numbering) placeAlias(t *pg.ResTarget) {
	n := t.Val
	for n.GetTypeCast() != nil {
		n = n.GetTypeCast().Arg
	}
	place := a.calls[n.GetFuncCall()]
	if place == nil {
		return
	}
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings, Pos: int(t.Location)}
	depth := 0
	for tok := lx.Next(); ; tok = lx.Next() {
		c := byte(0)
		if tok == sqltext.TokSelf {
			c = a.sql[lx.Start]
		}
		if tok == sqltext.TokEnd ||
			depth == 0 && (c == ',' || c == ')' || c == ';' || tok == sqltext.TokWord && endsTarget[strings.ToLower(a.sql[lx.Start:lx.Pos])]) {
			return
		}
		switch c {
		case '(', '[':
			depth++
		case ')', ']':
			depth--
		}
		place.alias = lx.Pos
	}
}

// endsTarget are the words that can follow a select list.
var endsTarget = wordSet("from where group having window union intersect except order limit offset fetch for into on")

// placeNumbers makes the first shard call the sequence functions of a SELECT, as its sequences are the ones that count. With reference tables
// the whole statement runs there, with sharded tables its final step does.
func (a *placer) placeNumbers() {
	t, refusal := a.t, a.numberedBy
	if refusal == nil { // the call stands where no expression is read, such as in the modifier of a type
		refusal = &Error{Code: codeNotSupported, Message: "a sequence function is not supported here", Hint: "Take the numbers by a SELECT of its own."}
	}
	switch {
	case len(a.copies) > 0, a.setsEach && len(a.sharded) > 0: // the last row would decide
		a.refuse(refusal)
	case len(a.sharded) == 0:
		t.Kind = Any
	case a.gather():
		t.Kind, t.Routing.keys, t.Routing.Combine = Scatter, nil, true
	default:
		a.refuse(refusal)
	}
	t.Traits.First, t.Traits.Write = true, true
	a.primary("it draws from a sequence")
}
