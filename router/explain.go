package router

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
)

// PlanFormat is the format of the plans of several shards, which the proxy puts together.
type PlanFormat uint8

const (
	PlanText PlanFormat = iota + 1
	PlanJSON
)

// explain reads EXPLAIN. It runs where its statement would; the plans of several shards are put below one line (Template.Plans).
// EXPLAIN (SHARDPROXY) is answered by the proxy.
func (a *analysis) explain(s *pg.ExplainStmt) {
	t := a.t
	analyze, ours, format := false, false, PlanText
	for _, n := range s.Options {
		switch d := n.GetDefElem(); strings.ToLower(d.GetDefname()) {
		case "analyze":
			analyze = optionOn(d)
		case "format":
			format = planFormats[strings.ToLower(d.GetArg().GetString_().GetSval())]
		case "shardproxy":
			ours = optionOn(d)
		}
	}
	if ours {
		a.explainOurs(s)
		return
	}
	switch v := s.Query.GetNode().(type) {
	case *pg.Node_SelectStmt, *pg.Node_InsertStmt, *pg.Node_UpdateStmt, *pg.Node_DeleteStmt, *pg.Node_MergeStmt:
		a.top = s.Query.GetSelectStmt()
		a.rows(s.Query)
		a.top = nil // it is no query itself
	case *pg.Node_DeclareCursorStmt:
		a.rows(v.DeclareCursorStmt.Query)
	default:
		a.refuse(&Error{Code: codeNotSupported, Message: "EXPLAIN of this kind of statement is not supported", Hint: "EXPLAIN the query itself."})
		t.Kind = Any
	}
	a.plans(format, analyze)
	t.Returns = true
	if !analyze {
		t.Write, t.Tells, t.Hides, t.Pin, t.Config, t.First, t.SetConfig, t.Set = false, false, false, false, false, false, nil, SetStmt{}
	}
}

var planFormats = map[string]PlanFormat{"text": PlanText, "json": PlanJSON}

// plans places EXPLAIN. A shard runs the statement as it is written, so ANALYZE is for what that is right for: a row of INSERT would be written on
// each shard.
func (a *analysis) plans(format PlanFormat, analyze bool) {
	t := a.t
	const hint = "Use EXPLAIN (SHARDPROXY), or add a condition that leaves one shard key."
	why := "EXPLAIN is of one shard, the statement runs on several"
	asWritten := t.Combine && t.finish == nil && t.rekey == nil && t.feed == nil && t.Kind != Insert
	switch {
	case format == 0:
		why = "the plans of several shards are put together as text or JSON only"
	case analyze && t.Gathers():
		why = "EXPLAIN ANALYZE would run the statement as it is written on each shard, but its rows have to be gathered from several"
	case t.Kind == Scatter, t.Kind == Keyed, t.Kind == Insert:
		if !analyze || !a.setting && !t.Config && (!t.Write && !a.locks || asWritten) {
			t.Plans = format
		}
	}
	switch {
	case t.Plans == 0 && t.Kind == Scatter, t.Kind == Cursor:
		a.refuse(&Error{Code: codeNotSupported, Message: why, Hint: hint})
	case t.Kind == All && !analyze:
		t.Kind = Any
	}
	a.oneShard(why)
	if t.Kind == Keyed && t.Reason != nil {
		t.Reason.Hint = hint
	}
	if t.Plans != 0 {
		if t.Kind == Scatter && t.finish != nil {
			t.Notices = append(t.Notices, "these are plans of the statement as it is written, but the shards get other queries for it: EXPLAIN (SHARDPROXY) shows them")
		}
		t.Combine, t.Reason, t.finish, t.rekey = true, nil, nil, nil
	}
}

// optionOn reads the value of a boolean option, which is true without one.
func optionOn(d *pg.DefElem) bool {
	switch v := d.GetArg().GetNode().(type) {
	case nil:
		return true
	case *pg.Node_String_:
		switch strings.ToLower(v.String_.Sval) {
		case "false", "off", "0":
			return false
		}
	case *pg.Node_Integer:
		return v.Integer.Ival != 0
	case *pg.Node_Boolean:
		return v.Boolean.Boolval
	}
	return true
}

// explainOurs reads EXPLAIN (SHARDPROXY, …). The inner Template's literals are numbered as those of the
// whole text.
func (a *analysis) explainOurs(s *pg.ExplainStmt) {
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: true}
	depth := 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok != sqltext.TokSelf {
			continue
		}
		switch a.sql[lx.Start] {
		case '(':
			depth++
		case ')':
			depth--
		}
		if depth == 0 {
			break
		}
	}
	body := sqltext.Trim(a.sql, lx.Pos, a.end())
	inner := newAnalysis(nil, a.env, a.sql, a.lits)
	inner.schema = a.schema
	inner.statement(s.Query)
	t := a.t
	t.Kind, t.Returns, t.Inner, t.Text = Explain, true, inner.t, a.sql[body.Start:body.End]
	t.Params, t.Unknown, t.Tables = inner.t.Params, inner.t.Unknown, inner.t.Tables
}
