package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// LocalSettings is a statement that only gives settings a literal or a parameter, up to the end of the transaction:
//
//	SET LOCAL app.user_id = 7
//	SELECT set_config('app.user_id', '7', true), set_config($1, $2, true) AS tenant
type LocalSettings struct {
	Calls  []ConfigCall // none for SET LOCAL
	Params int          // the calls use each parameter up to this number
}

// ConfigCall is a call of set_config that is a column of the result.
type ConfigCall struct {
	Column      string
	Name, Value TextArgument
}

// TextArgument is a string literal or a parameter.
type TextArgument struct {
	index   int // from 0
	isParam bool
}

// Text returns the bytes of the argument. ok is false for NULL, and if the argument is missing.
func (x TextArgument) Text(a *Args) (text string, ok bool) {
	if !x.isParam {
		value, ok := a.Literals[x.index].Text(a.SQL, nil)
		return string(value), ok
	}
	if a.Params == nil {
		return "", false
	}
	value, _, null, ok := a.Params.Param(x.index)
	return string(value), ok && !null
}

const (
	truncatedBytes = 63  // PostgreSQL may have shortened a name of this length, with a notice
	configCallsMax = 100 // far fewer than a row can have columns
)

// planLocalSettings fills SessionState.OnlySets.
func (a *analysis) planLocalSettings(n *pg.Node) {
	switch set := &a.t.Utility.Set; {
	case a.newer || !a.env.StdStrings:
	case a.t.Kind == Set && set.Verb == SetValue && set.Local && len(set.Values) == 1 && len(a.lits) == 1 && len(set.Name) < truncatedBytes:
		if a.lits[0].Kind == sqltext.String || strings.Trim(a.literalText(0), "0123456789") == "" { // versions differ in other numbers, such as 1_000
			a.t.State.OnlySets = &LocalSettings{}
		}
	case a.t.Kind == Any && a.t.State.CallsSetConfig() && len(a.schema.Functions["set_config"].Routines) == 0:
		if a.t.State.OnlySets = a.configCalls(n.GetSelectStmt()); a.t.State.OnlySets != nil {
			a.shareAmongValues()
		}
	}
}

// configCalls returns nil if a SELECT has anything but ConfigCalls.
func (a *analysis) configCalls(s *pg.SelectStmt) *LocalSettings {
	if !constantRow(s) || s.WithClause != nil || s.IntoClause != nil || len(s.TargetList) > configCallsMax ||
		len(s.DistinctClause)+len(s.SortClause)+len(s.WindowClause)+len(s.LockingClause) > 0 {
		return nil
	}
	found, used := &LocalSettings{}, map[int]bool{}
	for _, target := range s.TargetList {
		f := target.GetResTarget().GetVal().GetFuncCall()
		if !setsLocally(f) {
			return nil
		}
		name, named := a.textArgument(f.Args[0])
		value, valued := a.textArgument(f.Args[1])
		call := ConfigCall{Column: cmp.Or(target.GetResTarget().Name, "set_config"), Name: name, Value: value}
		if !named || !valued || len(call.Column) >= truncatedBytes || !shardkey.IsASCII(call.Column) {
			return nil
		}
		for _, x := range []TextArgument{name, value} {
			if x.isParam {
				used[x.index], found.Params = true, max(found.Params, x.index+1)
			}
		}
		found.Calls = append(found.Calls, call)
	}
	if len(used) != found.Params {
		return nil
	}
	return found
}

// setsLocally reports whether f is set_config(…, …, true) without any further clause. f may be nil.
func setsLocally(f *pg.FuncCall) bool {
	name := sqltree.Names(f.GetFuncname())
	return (slices.Equal(name, []string{"set_config"}) || slices.Equal(name, []string{"pg_catalog", "set_config"})) &&
		len(f.Args) == 3 && f.Args[2].GetAConst().GetBoolval().GetBoolval() &&
		len(f.AggOrder) == 0 && f.AggFilter == nil && f.Over == nil && !f.AggDistinct && !f.FuncVariadic
}

func (a *analysis) textArgument(n *pg.Node) (TextArgument, bool) {
	if name, array := typeName(n.GetTypeCast().GetTypeName()); name == "text" && !array {
		n = n.GetTypeCast().Arg
	}
	if p := n.GetParamRef(); p != nil {
		return TextArgument{index: int(p.Number) - 1, isParam: true}, p.Number > 0
	}
	if n.GetAConst().GetSval() == nil {
		return TextArgument{}, false
	}
	i, _, ok := a.literalAt(n.GetAConst().Location)
	return TextArgument{index: int(i)}, ok && a.lits[i].Kind == sqltext.String
}

// shareAmongValues lets one plan serve all values of custom settings. Their names must be part of the plan cache's key.
func (a *analysis) shareAmongValues() {
	state := &a.t.State
	for _, call := range state.OnlySets.Calls {
		if name := call.Name; name.isParam || !a.lits[name.index].Kept {
			return
		}
	}
	if slices.ContainsFunc(state.SetConfig, func(set SetStmt) bool { return !strings.Contains(set.Name, ".") }) {
		return
	}
	for i := range state.SetConfig {
		state.SetConfig[i].Value, state.SetConfig[i].Unread = "", true
	}
	a.cacheable = true
}
