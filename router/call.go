package router

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// If no shard can run a routine alone, the proxy runs its statements one by one: see docs/decisions/0064-the-proxy-runs-routines.md.

// errNoCall says that a statement is more than one call of a routine.
var errNoCall = errors.New("the statement must call it once, and use no other table")

// scripted returns the Template by which the proxy runs the routine of a refused statement, or else t. One that a shard may run gets Routing.OrScript.
func scripted(t *Template, snap *topology.Snapshot, env *Env, sql string) *Template {
	reason, hint := t.Refusal.Reason, sqltext.FindHint(sql, true)
	switch {
	case t.Refusal.Draws != nil, t.Routing.converts, hint.Present && hint.Read.From == topology.ReadUnset, env.Bound && !t.Effects.Commits:
		return t
	case t.Kind != Reject && t.Kind != Syntax && (t.Effects.Commits || t.Routing.handles):
		_, err := newCallFinder(snap, env, sql).find()
		t.Routing.OrScript = err == nil
		return t
	case reason == nil, reason.Code != codeNotSupported, t.Routing.Combine:
		return t
	}
	f := newCallFinder(snap, env, sql)
	call, err := f.find()
	switch {
	case err == errNoCall, err != nil && strings.HasSuffix(reason.Message, err.Error()):
	case err != nil:
		explained := *reason
		explained.Detail = strings.TrimSpace(reason.Detail + " The proxy cannot run its statements one by one: " + err.Error() + ".")
		t.Refusal.Reason = &explained
	case t.Kind == Keyed:
		t.Routing.OrScript = true
	case t.Kind == Reject || t.Kind == Syntax:
		return &Template{
			Kind: Script, Traits: Traits{
				Write: !call.Routine.ReadOnly, Returns: !call.Routine.Procedure || call.Routine.Returns != script.Void, Temporary: t.Traits.Temporary,
			},
			Params: t.Params, Tables: t.Tables, Refusal: Refusal{Reason: reason},
		}
	}
	return t
}

// CallIn reads a statement whose Template is a Script or has Routing.OrScript. foreign is as in Args.
func CallIn(snap *topology.Snapshot, env *Env, sql string, foreign bool) (*script.Call, *Error) {
	f := newCallFinder(snap, env, sql)
	f.foreign = foreign
	call, err := f.find()
	if err != nil {
		return nil, &Error{
			Code: codeNotSupported, Message: "the proxy cannot run the statements of this routine one by one: " + err.Error(), Hint: "Send them by themselves.",
		}
	}
	return call, nil
}

// MayHaveColumn reports whether a relation has a column with a name, or is not known.
func MayHaveColumn(snap *topology.Snapshot, env *Env, relation topology.TableName, name string) bool {
	table, _ := newAnalysis(snap, env, "", nil).table(&pg.RangeVar{Schemaname: relation.Schema, Relname: relation.Name})
	return table == nil || len(table.Columns) == 0 || slices.ContainsFunc(table.Columns, func(c topology.Column) bool { return c.Name == name })
}

// callFinder finds the script.Call of a statement.
type callFinder struct {
	*statementText
	*catalog
	foreign bool
	ctes    map[string]*pg.Node
}

func newCallFinder(snap *topology.Snapshot, env *Env, sql string) *callFinder {
	a := newAnalysis(snap, env, sql, nil)
	return &callFinder{statementText: a.statementText, catalog: a.catalog, ctes: map[string]*pg.Node{}}
}

func (a *callFinder) find() (*script.Call, error) {
	n := sqltree.One(a.sql)
	if err := a.checkCommitters(n, map[string]bool{}); err != nil {
		return nil, err
	}
	switch {
	case n.GetDoStmt() != nil:
		r, err := script.Read(n)
		return &script.Call{Routine: r}, err
	case n.GetCallStmt() != nil:
		return a.read(n.GetCallStmt().Funccall)
	case n.GetSelectStmt() == nil || selectInto(n) != nil:
		return nil, errNoCall
	}
	f := a.onlyCall(n)
	if f == nil {
		return nil, errNoCall
	}
	call, err := a.read(f)
	if err != nil {
		return nil, err
	}
	call.Before, call.After = a.sql[:f.Location], a.sql[a.endOf(int(f.Location)):]
	statement, fits := n, !call.Routine.SetOf
	sqltree.Walk(n, func(n *pg.Node) {
		if from := n.GetRangeFunction(); slices.ContainsFunc(from.GetFunctions(), func(n *pg.Node) bool { return n.GetList().Items[0].GetFuncCall() == f }) {
			call.InFrom, call.Alias = true, from.Alias.GetAliasname()
			fits = !from.Ordinality && !from.IsRowsfrom && !readsWholeScalar(statement, call, sqltree.Names(from.Alias.GetColnames()))
		} else if t := n.GetResTarget(); t.GetVal().GetFuncCall() == f && t.Location == f.Location {
			call.Alias, fits = t.Name, true
		}
	})
	alone := len(a.ctes) == 0 && a.callsOnce(n, f) // then its arguments cannot use other parts of the statement
	depends := func(arg *pg.Node) bool {
		return sqltree.Contains(arg, func(n *pg.Node) bool {
			return n.GetColumnRef() != nil || n.GetRangeVar() != nil || n.GetFuncCall() != nil && !a.settledEverywhere(n, false)
		})
	}
	if !fits || a.actsBeside(n, f) || !call.Routine.ReadOnly && !a.callsOnce(n, f) || !alone && slices.ContainsFunc(f.Args, depends) {
		return nil, errNoCall
	}
	return call, nil
}

// readsWholeScalar reports whether a query uses the name of a function in FROM for its one column, which has another name.
// The sub-query that replaces the call would give a row.
func readsWholeScalar(query *pg.Node, call *script.Call, columns []string) bool {
	for _, p := range call.Routine.Params {
		if p.Out && p.Name != "" {
			columns = append(columns, p.Name)
		}
	}
	name := cmp.Or(call.Alias, call.Routine.Name)
	return call.Routine.Returns != script.Record && len(columns) > 0 && columns[0] != name &&
		sqltree.Contains(query, func(n *pg.Node) bool {
			return slices.Equal(sqltree.Names(n.GetColumnRef().GetFields()), []string{name})
		})
}

// actsBeside reports whether PostgreSQL may make a volatile call before f, other than for an argument. The proxy calls f first.
func (a *callFinder) actsBeside(query *pg.Node, f *pg.FuncCall) bool {
	isCall := func(n *pg.Node) bool { return n.GetFuncCall() == f }
	found := false
	sqltree.Transform(query.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		if other := n.GetFuncCall(); other != nil && !sqltree.Contains(n, isCall) {
			found = found || a.schema.Functions[sqltree.Last(sqltree.Names(other.Funcname))].Volatility == topology.Volatile
		}
		return n, isCall(n)
	})
	return found
}

// onlyCall returns the call of a routine by which a query uses tables, nil if it uses any in another way. These would have to be read in the snapshot
// from before the call.
func (a *callFinder) onlyCall(query *pg.Node) (only *pg.FuncCall) {
	sqltree.Walk(query, func(n *pg.Node) {
		if cte := n.GetCommonTableExpr(); cte != nil {
			a.ctes[cte.Ctename] = cte.Ctequery
		}
	})
	works := func(r *routine) bool { return a.works(r, map[string]bool{}) }
	uses := 0
	sqltree.Transform(query.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		if f := n.GetFuncCall(); f != nil && slices.ContainsFunc(a.routinesOf(f), works) {
			only, uses = f, uses+1
			return n, true
		}
		v := n.GetRangeVar()
		if table, _ := a.table(v); isWrite(n) || table != nil || v != nil && a.ctes[v.Relname] == nil {
			uses++
		}
		return n, false
	})
	if uses != 1 {
		return nil
	}
	return only
}

// works reports whether a routine may do more than compute a value. seen has the routines visited so far.
func (a *callFinder) works(r *routine, seen map[string]bool) bool {
	found := r.unseen != "" && !r.immutable
	if seen[r.text] {
		return false
	}
	seen[r.text] = true
	a.queries(r, func(n *pg.Node) {
		found = found || n.GetSelectStmt() == nil || sqltree.Contains(n, func(n *pg.Node) bool {
			return n.GetRangeVar() != nil || isWrite(n) || slices.ContainsFunc(a.routinesOf(n.GetFuncCall()), func(r *routine) bool { return a.works(r, seen) })
		})
	})
	return found
}

// routinesOf returns the routines of users with the name of a call, if no other function has that name.
func (a *callFinder) routinesOf(f *pg.FuncCall) []*routine {
	name := sqltree.Names(f.GetFuncname())
	fn := a.schema.Functions[sqltree.Last(name)]
	if len(name) == 2 && topology.IsTemporary(name[0]) {
		fn = a.temporaries.Function(name[1])
	}
	if fn.Others {
		return nil
	}
	return a.routines(fn, name)
}

// callsOnce reports whether PostgreSQL makes the call f exactly once for a query, an item of FROM or an expression.
func (a *callFinder) callsOnce(n *pg.Node, f *pg.FuncCall) bool {
	var parts []*pg.Node
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt:
		s := v.SelectStmt
		constant := func(n *pg.Node) bool {
			return !sqltree.Contains(n, func(n *pg.Node) bool { return n.GetColumnRef() != nil })
		}
		if s.LimitCount != nil && s.LimitCount.GetAConst().GetIval().GetIval() < 1 || s.HavingClause != nil || len(s.FromClause) > 1 ||
			s.WhereClause != nil && (len(s.FromClause) == 0 || slices.ContainsFunc(conjuncts(s.WhereClause), constant)) {
			return false
		}
		if parts = s.FromClause; len(parts) == 0 && !a.givesSetBeside(n, f) {
			parts = s.TargetList
		}
	case *pg.Node_RangeVar:
		query := a.ctes[v.RangeVar.Relname]
		delete(a.ctes, v.RangeVar.Relname) // a recursive CTE reads itself
		defer func() { a.ctes[v.RangeVar.Relname] = query }()
		parts = []*pg.Node{query}
	case *pg.Node_RangeFunction:
		parts = v.RangeFunction.Functions[0].GetList().Items
	case *pg.Node_FuncCall:
		if parts = v.FuncCall.Args; v.FuncCall == f {
			return true
		} else if v.FuncCall.AggFilter != nil {
			return false
		}
	case *pg.Node_BoolExpr: // a constant makes PostgreSQL drop the other side of AND and OR
		if v.BoolExpr.Boolop == pg.BoolExprType_NOT_EXPR {
			parts = v.BoolExpr.Args
		}
	case *pg.Node_CoalesceExpr:
		parts = v.CoalesceExpr.Args[:1]
	case *pg.Node_AExpr:
		if v.AExpr.Kind == pg.A_Expr_Kind_AEXPR_OP {
			parts = []*pg.Node{v.AExpr.Lexpr, v.AExpr.Rexpr}
		}
	case *pg.Node_ResTarget, *pg.Node_TypeCast, *pg.Node_NullTest, *pg.Node_RangeSubselect:
		parts = []*pg.Node{n.GetResTarget().GetVal(), n.GetTypeCast().GetArg(), n.GetNullTest().GetArg(), n.GetRangeSubselect().GetSubquery()}
	}
	null := func(part *pg.Node) bool {
		return part.GetAConst().GetIsnull() || part.GetTypeCast().GetArg().GetAConst().GetIsnull()
	} // a strict function of it is never called
	return !slices.ContainsFunc(parts, null) && slices.ContainsFunc(parts, func(part *pg.Node) bool { return a.callsOnce(part, f) })
}

// givesSetBeside reports whether another call than f may give a query several rows.
func (a *callFinder) givesSetBeside(query *pg.Node, f *pg.FuncCall) (found bool) {
	sqltree.Transform(query.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		other := n.GetFuncCall()
		found = found || other != nil && other != f && a.schema.Functions[sqltree.Last(sqltree.Names(other.Funcname))].SetOf
		return n, isSubLink(n)
	})
	return found
}

// hasExplicitCollation reports whether an argument has COLLATE outside of a sub-query.
func hasExplicitCollation(f *pg.FuncCall) (found bool) {
	sqltree.Transform(f.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		found = found || n.GetCollateClause() != nil
		return n, isSubLink(n)
	})
	return found
}

// read reads the routine and the arguments of a call.
func (a *callFinder) read(f *pg.FuncCall) (*script.Call, error) {
	list := slices.DeleteFunc(a.routinesOf(f), func(r *routine) bool { _, ok := r.bind(f.Args); return !ok })
	switch {
	case len(list) == 0:
		return nil, errNoCall
	case len(list) > 1:
		return nil, errors.New("several routines with its name take so many arguments")
	case hasExplicitCollation(f):
		return nil, errors.New("an argument has a collation")
	case a.foreign && !shardkey.IsASCII(list[0].text):
		return nil, errors.New("the client's encoding may lack characters of its body")
	}
	r, err := script.Read(sqltree.One(list[0].text))
	if err != nil {
		return nil, err
	}
	args, _ := list[0].bind(f.Args)
	params := slices.DeleteFunc(slices.Clone(r.Params), func(p script.Param) bool { return !p.In && !r.Procedure })
	var values []string
	for i, arg := range args {
		if arg == nil {
			arg = list[0].params[i].Defexpr
		}
		sql, ok := sqltree.Deparse(sqltree.Selecting(arg))
		if !ok || a.givesSetBeside(sqltree.Selecting(arg), nil) {
			return nil, errNoCall
		}
		if params[i].In {
			values = append(values, strings.TrimPrefix(sql, "SELECT "))
		}
	}
	return &script.Call{Routine: r, Arguments: values}, nil
}
