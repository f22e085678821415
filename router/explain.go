package router

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// PlanFormat is the format of the plans of several shards, which the proxy puts together.
type PlanFormat uint8

const (
	PlanText PlanFormat = iota + 1
	PlanJSON
)

// explain reads EXPLAIN. It runs where its statement would; the plans of several shards are put below one line (ExplainStmt.Plans).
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
		a.top = nil // EXPLAIN itself is no query
	case *pg.Node_DeclareCursorStmt:
		a.rows(v.DeclareCursorStmt.Query)
	default:
		a.refuse(&Error{Code: codeNotSupported, Message: "EXPLAIN of this kind of statement is not supported", Hint: "EXPLAIN the query itself."})
		t.Kind = Any
	}
	if a.refusal != nil && a.refusal != a.drawRefusal && !analyze { // any shard can plan what runs in steps
		if inner := a.byItself(s); inner != nil && inner.t.inSteps() {
			a.refusal, t.Refusal.Reason, t.Routing.keys, t.Kind = nil, nil, nil, Scatter
			if inner.t.Kind == All {
				t.Kind = All
			}
		}
	}
	a.plans(format, analyze)
	t.Traits.Returns = true
	if !analyze {
		t.Traits.Write, t.Traits.First, t.Effects.Reports, t.Effects.Opaque, t.State.Pin, t.State.SetConfig = false, t.Traits.Single, false, false, false, nil
	}
}

// explainOptions reads the options that matter to the proxy. format is 0 if the proxy cannot write it, or does not know an option.
func explainOptions(s *pg.ExplainStmt) (analyze, ours bool, format PlanFormat) {
	format = PlanText
	known := true
	for _, n := range s.Options {
		switch d := n.GetDefElem(); strings.ToLower(d.GetDefname()) {
		case "analyze":
			analyze = sqltree.OptionOn(d)
		case "format":
			format = planFormats[strings.ToLower(d.GetArg().GetString_().GetSval())]
		case "shardproxy":
			ours = sqltree.OptionOn(d)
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
	if target, _ := writes(s.Query); a.env.Bound || a.newer ||
		target == nil && s.Query.GetMergeStmt() == nil && (s.Query.GetSelectStmt() == nil || selectInto(s.Query) != nil) {
		return nil
	}
	inner := newAnalysis(nil, a.env, a.sql, a.lits)
	inner.schema, inner.t.Traits.Read = a.schema, a.t.Traits.Read
	inner.statement(proto.Clone(s.Query).(*pg.Node))
	return inner
}

// inSteps reports whether several shards cannot simply run the statement as it is written.
func (t *Template) inSteps() bool {
	a := &t.across
	return t.Kind == Insert || t.gathersApart() || a.repartition != nil || a.steps != nil || a.replicated != nil || a.relocation != nil ||
		t.Traits.Write && t.hasFinalStep() && len(t.Effects.Numbers) == 0
}

// explainTimed reads EXPLAIN ANALYZE of a statement that runs in steps, or has a final step (ExplainStmt.Timed).
// It returns false for all other forms of EXPLAIN.
func (a *analysis) explainTimed(s *pg.ExplainStmt) bool {
	analyze, ours, format := explainOptions(s)
	if !analyze || ours || format == 0 || slices.ContainsFunc(s.Options, lacksBoolean) {
		return false
	}
	inner := a.byItself(s)
	switch {
	case inner == nil:
		return false
	case inner.t.inSteps(), inner.t.hasFinalStep() && !inner.t.Traits.Write:
	case inner.t.Refusal.Draws == nil || s.Query.GetInsertStmt() == nil:
		return false
	}
	*a = *inner
	t := a.t
	t.Utility.Explain.Plans, t.Utility.Explain.Timed, t.Traits.Returns = format, explained(a.sql), true
	t.Utility.Explain.setOptions(s.Options)
	if t.hasFinalStep() {
		t.across.gather = nil
	}
	return true
}

// lacksBoolean reports whether PostgreSQL would refuse the value of an option that is on or off. No shard sees the options of ExplainStmt.Timed.
func lacksBoolean(option *pg.Node) bool {
	d := option.GetDefElem()
	if name := strings.ToLower(d.GetDefname()); d.GetArg() == nil || name == "format" || name == "serialize" {
		return false
	}
	if n := d.Arg.GetInteger(); n != nil {
		return n.Ival != 0 && n.Ival != 1
	}
	return !slices.Contains([]string{"true", "false", "on", "off"}, strings.ToLower(d.Arg.GetString_().GetSval()))
}

func (e *ExplainStmt) setOptions(options []*pg.Node) {
	for _, n := range options {
		switch d := n.GetDefElem(); strings.ToLower(d.GetDefname()) {
		case "timing":
			e.NoTiming = !sqltree.OptionOn(d)
		case "summary":
			e.NoSummary = !sqltree.OptionOn(d)
		case "costs":
			e.NoCosts = !sqltree.OptionOn(d)
		case "verbose":
			e.Verbose = sqltree.OptionOn(d)
		}
	}
}

// OfScans returns what stands in front of a scan to get a shard's plan for it. The scan does not run again.
func (e *ExplainStmt) OfScans() string {
	format := "TEXT"
	if e.Plans == PlanJSON {
		format = "JSON"
	}
	return fmt.Sprintf("EXPLAIN (FORMAT %s, COSTS %t, VERBOSE %t) ", format, !e.NoCosts, e.Verbose)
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
	asWritten := t.Routing.Combine && t.across.gather == nil && t.across.relocation == nil && t.across.repartition == nil && t.Kind != Insert
	switch {
	case format == 0:
		why = "the plans of several shards are put together as text or JSON only, and with known options"
	case analyze && t.gathersApart(): // see explainTimed
	case t.Kind == Scatter, t.Kind == Keyed, t.Kind == Insert:
		if !analyze || !a.setting && !t.State.CallsSetConfig() && (!t.Traits.Write && !a.locks || asWritten) {
			t.Utility.Explain.Plans = format
		}
	}
	switch {
	case t.Utility.Explain.Plans == 0 && t.Kind == Scatter, t.Kind == Cursor:
		a.refuse(&Error{Code: codeNotSupported, Message: why, Hint: hint})
	case t.Kind == All && !analyze:
		t.Kind = Any
	}
	a.oneShard(why)
	if t.Kind == Keyed && t.Refusal.Reason != nil {
		t.Refusal.Reason.Hint = hint
	}
	if t.Utility.Explain.Plans != 0 {
		if t.Kind == Scatter && t.across.gather != nil {
			t.Notices = append(t.Notices,
				"these are plans of the statement as it is written, but the shards get other queries for it: EXPLAIN (SHARDPROXY) shows them")
		}
		t.Routing.Combine, t.Refusal.Reason, t.across.gather, t.across.relocation = true, nil, nil, nil
	}
}

// explainOurs reads EXPLAIN (SHARDPROXY, …). The session plans its statement anew, by the text.
func (a *analysis) explainOurs(s *pg.ExplainStmt) {
	body := sqltext.Trim(a.sql, explained(a.sql), a.end())
	inner := newAnalysis(nil, a.env, a.sql, a.lits)
	inner.schema = a.schema
	inner.statement(s.Query)
	t := a.t
	t.Kind, t.Traits.Returns, t.Utility.Explain.Text = Explain, true, a.sql[body.Start:body.End]
	t.Params, t.Refusal.Unknown, t.Tables = inner.t.Params, inner.t.Refusal.Unknown, inner.t.Tables
}
