package router

import (
	"strings"

	"google.golang.org/protobuf/proto"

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
	analyze, ours, format := explainOptions(s)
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
	if a.refusal != nil && a.refusal != a.drawRefusal && !analyze { // any shard can plan what runs in steps
		if inner := a.byItself(s); inner != nil && inner.t.inSteps() {
			a.refusal, t.Reason, t.keys, t.Kind = nil, nil, nil, Scatter
			if inner.t.Kind == All {
				t.Kind = All
			}
		}
	}
	a.plans(format, analyze)
	t.Returns = true
	if !analyze {
		t.Write, t.Tells, t.Hides, t.Pin, t.Config, t.First, t.SetConfig, t.Set = false, false, false, false, false, t.Single, nil, SetStmt{}
	}
}

// explainOptions reads the options that matter to the proxy. format is 0 if the proxy cannot write it, or does not know an option.
func explainOptions(s *pg.ExplainStmt) (analyze, ours bool, format PlanFormat) {
	format = PlanText
	known := true
	for _, n := range s.Options {
		switch d := n.GetDefElem(); strings.ToLower(d.GetDefname()) {
		case "analyze":
			analyze = optionOn(d)
		case "format":
			format = planFormats[strings.ToLower(d.GetArg().GetString_().GetSval())]
		case "shardproxy":
			ours = optionOn(d)
		case "verbose", "costs", "settings", "buffers", "wal", "timing", "summary", "serialize", "memory":
		default:
			known = false
		}
	}
	if !known && analyze {
		format = 0
	}
	return analyze, ours, format
}

// byItself analyses the statement of an EXPLAIN as if the client had sent only that. The result is nil if it neither reads nor writes rows.
func (a *analysis) byItself(s *pg.ExplainStmt) *analysis {
	if target, _ := writes(s.Query); a.env.Bound || a.newer || target == nil && s.Query.GetMergeStmt() == nil && (s.Query.GetSelectStmt() == nil || selectInto(s.Query) != nil) {
		return nil
	}
	inner := newAnalysis(nil, a.env, a.sql, a.lits)
	inner.schema, inner.t.Read = a.schema, a.t.Read
	inner.statement(proto.Clone(s.Query).(*pg.Node))
	return inner
}

// inSteps reports whether several shards cannot simply run the statement as it is written.
func (t *Template) inSteps() bool {
	return t.Kind == Insert || t.Gathers() || t.GathersFirst() || t.Feeds() || t.Staged() || t.Replays() || t.rekey != nil || t.Write && t.Finishes() && len(t.Numbers) == 0
}

// explainTimed reads EXPLAIN ANALYZE of a statement that runs in steps (Template.Timed). It returns false for all other forms of EXPLAIN.
func (a *analysis) explainTimed(s *pg.ExplainStmt) bool {
	analyze, ours, format := explainOptions(s)
	if !analyze || ours || format == 0 {
		return false
	}
	inner := a.byItself(s)
	if inner == nil || !inner.t.inSteps() && (inner.t.Draws == nil || s.Query.GetInsertStmt() == nil) {
		return false
	}
	*a = *inner
	t := a.t
	t.Plans, t.Timed, t.Returns = format, explained(a.sql), true
	if t.Finishes() {
		t.finish = nil
	}
	return true
}

// explained gives the offset in the text of an EXPLAIN with options at which these end.
func explained(sql string) int {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	lx.Next()
	lx.Next()
	if sql[lx.Start] == '(' {
		for tok := lx.Next(); tok != sqltext.TokEnd && sql[lx.Start:lx.Pos] != ")"; {
			tok = lx.Next()
		}
		return lx.Pos
	}
	if lx.Next(); strings.EqualFold(sql[lx.Start:lx.Pos], "verbose") { // behind ANALYZE
		return lx.Pos
	}
	return lx.Start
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
		why = "the plans of several shards are put together as text or JSON only, and with known options"
	case analyze && t.Gathers(): // see explainTimed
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
	body := sqltext.Trim(a.sql, explained(a.sql), a.end())
	inner := newAnalysis(nil, a.env, a.sql, a.lits)
	inner.schema = a.schema
	inner.statement(s.Query)
	t := a.t
	t.Kind, t.Returns, t.Inner, t.Text = Explain, true, inner.t, a.sql[body.Start:body.End]
	t.Params, t.Unknown, t.Tables = inner.t.Params, inner.t.Unknown, inner.t.Tables
}
