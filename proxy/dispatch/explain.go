package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

const ExplainColumn = "QUERY PLAN"

// Run answers EXPLAIN (SHARDPROXY): where the statement would run, and why.
func (s *Explainer) Run(t *router.Template) error {
	// The explained text is planned by itself, so that scratch has its literals and not those of EXPLAIN.
	inner, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, t.Utility.Explain.Text, &s.Planner.Scratch)
	if err != nil {
		return err
	}
	lines := s.Explanation(inner, t.Utility.Explain.Text)
	rows := make([][]string, len(lines))
	for i, l := range lines {
		rows[i] = []string{l}
	}
	s.SendRows([]string{ExplainColumn}, rows, "EXPLAIN")
	return nil
}

// The ways to run a statement, by their names in docs/applications/statements.md.
const (
	planOne       = "one shard"
	planAny       = "any shard"
	planEvery     = "every shard"
	planScattered = "scattered"
	planMerged    = "merged"
	planFinished  = "finished"
	planGathered  = "gathered"
	planFed       = "fed"
	planStaged    = "in parts"
	planRefused   = "refused"
)

// Verdict says how a statement would be run (Plan), why it does not run on one shard (Why), and how it could (Hint).
type Verdict struct{ Plan, Why, Hint string }

func refusedFor(e *wire.Error) Verdict { return Verdict{planRefused, e.Message, e.Hint} }

// judge gives the verdict on a statement that has just been planned, and its shards as far as they are known without
// parameters.
func (s *Explainer) judge(t *router.Template, sql string) (Verdict, []topology.ShardID) {
	var shards []topology.ShardID
	var err error
	switch {
	case t.Kind == router.Reject, t.Kind == router.Syntax && t.Refusal.Reason != nil:
		return refusedFor(session.Refusal(t.Refusal.Reason)), nil
	case t.Refusal.Unbound != "" && s.Parameters.Bound == session.Unbound:
		return refusedFor(ErrUnbound(t)), nil
	case len(t.Refusal.Unknown) > 0:
		return Verdict{planRefused, "not known: " + strings.Join(t.Refusal.Unknown, ", "), "Create it through a proxy, or look at the search_path."}, nil
	case t.Kind == router.Script:
		return Verdict{Plan: planEvery}, s.Planner.EveryShard()
	case t.Kind == router.Copy:
		return s.judgeCopy(t), s.Planner.EveryShard()
	default:
		shards, err = s.Planner.Destination(t, sql)
	}
	all := t.Kind == router.All || t.Kind == router.AllBare
	open := session.LooksUp(err) || err != nil && len(t.Routing.KeyParams()) > 0 // the shards are known when it runs
	v := Verdict{Plan: planScattered}
	switch {
	case (t.Kind == router.Any || t.Kind >= router.Tx) && s.Parameters.Bound == session.Unbound:
		v.Plan = planAny
		return v, shards
	case open && t.Routing.Several == nil, err == nil && len(shards) == 1 && !t.MovesRows(1):
		v.Plan = planOne
		return v, shards
	case err != nil && !open:
		return refusedFor(s.Planner.ErrorFor(err)), nil
	case t.Feeds():
		return Verdict{planFed, "its rows may belong to other shards than those on which they are read", "Take the shard key from a table of the query that has it."}, shards
	case t.Staged():
		return Verdict{planStaged, "its WITH writes rows of several shards", "Add a condition on the shard key to each part."}, shards
	case all:
		v.Plan = planEvery
		return v, shards
	case !t.Routing.Combine && t.Refusal.Reason != nil:
		return refusedFor(session.Refusal(t.Refusal.Reason)), shards
	case t.Merges():
		v.Plan = planMerged
	case t.Finishes() && t.Gathers():
		v.Plan = planGathered
	case t.Finishes():
		v.Plan = planFinished
	}
	if t.Routing.Several != nil {
		v.Why, v.Hint = t.Routing.Several.Message, t.Routing.Several.Hint
	} else if t.MovesRows(1) {
		v.Why, v.Hint = "rows may get a key of another shard", "Leave the shard key as it is."
	}
	if e := s.Quota.ShardLimitError(t, shards); e != nil && v.Plan != planGathered { // a gathered statement goes to the shards of its parts, not to these
		return refusedFor(e), shards
	}
	return v, shards
}

// judgeCopy gives the verdict on a COPY.
func (s *Explainer) judgeCopy(t *router.Template) Verdict {
	switch {
	case s.Parameters.Bound != session.Unbound:
		return Verdict{Plan: planOne}
	case t.Utility.Copy.Table != nil && t.Utility.Copy.Table.Kind == topology.Sharded:
		if e := s.Quota.ShardLimitError(t, s.Planner.EveryShard()); e != nil && !t.Utility.Copy.From {
			return refusedFor(e)
		}
		return Verdict{Plan: planScattered, Why: "it copies rows of all keys"}
	case t.Utility.Copy.From:
		return Verdict{Plan: planEvery}
	}
	return Verdict{Plan: planAny}
}

// withNumbers plans a statement that draws numbers from sequences as if the numbers were parameters, and one that reads the system catalogs as the
// shards get it. It returns the new text, too.
func (s *Explainer) withNumbers(t *router.Template, sql string) (*router.Template, string) {
	if t.Refusal.Looks != nil {
		text, _ := t.Refusal.Looks.Fill(sql)
		if filled, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, text, &s.Planner.Scratch); err == nil {
			t, sql = filled, text
		}
	}
	if t.Refusal.Draws == nil {
		return t, sql
	}
	text, _ := t.Refusal.Draws.Fill(sql, func(i int) string { return "$" + strconv.Itoa(t.Params+i+1) })
	if filled, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, text, &s.Planner.Scratch); err == nil {
		return filled, text
	}
	return t, sql
}

// Explanation gives the lines of EXPLAIN (SHARDPROXY) for a statement that has just been planned.
func (s *Explainer) Explanation(t *router.Template, sql string) []string {
	given := t.Params
	t, sql = s.withNumbers(t, sql)
	v, _ := s.judge(t, sql)
	lines := []string{"Kind: " + t.Kind.String(), "Plan: " + v.Plan}
	if v.Plan != planRefused && v.Why != "" {
		lines = append(lines, "Why: "+v.Why, "Hint: "+v.Hint)
	}
	switch {
	case t.Kind == router.Reject:
		lines = append(lines, refusedLines(t.Refusal.Reason)...)
	case t.Refusal.Unbound != "" && s.Parameters.Bound == session.Unbound:
		lines = append(lines, "Refused: "+v.Why, "Hint: "+v.Hint)
	case len(t.Refusal.Unknown) > 0:
		lines = append(lines, "Shards: known once the schema has been read again", "Unknown: "+strings.Join(t.Refusal.Unknown, ", "))
	default:
		lines = append(lines, s.placeLines(t, sql, given)...)
	}
	lines = append(lines, "Writes: "+map[bool]string{false: "no", true: "yes"}[t.Traits.Write])
	switch {
	case !cluster.HasReplicas(s.Stmt.Snap):
	case t.Traits.Replica:
		lines = append(lines, "Replicas: yes, by shardproxy.read")
	case t.Traits.Returns && t.Traits.Primary != "":
		lines = append(lines, "Replicas: no, "+t.Traits.Primary)
	}
	var tables []string
	for _, table := range t.Tables {
		tables = append(tables, table.Describe())
	}
	if len(tables) > 0 {
		lines = append(lines, "Tables: "+strings.Join(tables, ", "))
	}
	return lines
}

func refusedLines(reason *router.Error) []string {
	lines := []string{"Refused: " + reason.Message}
	if reason.Detail != "" {
		lines = append(lines, "Detail: "+reason.Detail)
	}
	if reason.Hint != "" {
		lines = append(lines, "Hint: "+reason.Hint)
	}
	return lines
}

// placeLines says on which shards the statement runs, which text they get, and how their answers are put together. given is the number of the
// client's own parameters: those behind them stand for numbers from sequences.
func (s *Explainer) placeLines(t *router.Template, sql string, given int) []string {
	params := slices.DeleteFunc(t.Routing.KeyParams(), func(n int) bool { return n > given })
	shards, err := s.Planner.Destination(t, sql)
	var refused *router.Error
	switch {
	case err != nil && errors.As(err, &refused) && refused == t.Refusal.Reason:
		return append([]string{"Shards: several"}, refusedLines(refused)...)
	case err != nil && len(t.Routing.Indexes()) > 0 && (session.LooksUp(err) || len(t.Routing.KeyParams()) > 0):
		line := "Shards: " + foundBy(t.Routing.Indexes())
		if t.Routing.Meets() {
			line += "; a row that meets none goes to the shard of its key"
		}
		return []string{line}
	case err != nil && len(params) > 0:
		return []string{"Shards: depends on " + parameterList(params)}
	case session.LooksUp(err), err != nil && len(t.Routing.KeyParams()) > 0:
		return []string{"Shards: depends on a number from a sequence"}
	case err != nil:
		return []string{"Shards: known when it runs", "Reason: " + err.Error()}
	case t.Kind == router.Any && t.Traits.Temporary && s.Holder() != nil:
		return []string{"Shards: " + s.ShardName(s.Holder().Shard) + ", which has the session's temporary tables"}
	case t.Kind == router.Any && !t.Traits.First && s.Parameters.Bound == session.Unbound:
		return []string{"Shards: any one"}
	}
	names := make([]string, len(shards))
	for i, id := range shards {
		names[i] = s.ShardName(id)
	}
	lines := []string{"Shards: " + ListOf(names)}
	all := t.Kind == router.All || t.Kind == router.AllBare
	switch {
	case t.Kind == router.Syntax && t.Refusal.Reason != nil:
		return append(lines, refusedLines(t.Refusal.Reason)...)
	case len(shards) == 1 && !t.MovesRows(1):
		return lines
	case !all && !t.Routing.Combine && t.Refusal.Reason != nil:
		return append(lines, refusedLines(t.Refusal.Reason)...)
	case t.Kind == router.Insert:
		lines = append(lines, s.pieceLines(t)...)
	}
	if t.DDL != nil && t.DDL.Computed != nil {
		lines = append(lines, "Merge: the rows are collected once, and stored on every shard")
		for _, step := range t.DDL.Computed {
			lines = append(lines, "SQL: "+step.SQL)
		}
		return lines
	}
	if d := t.DDL; d != nil && d.Filling != nil {
		return append(lines, "Merge: the table is made without rows, and then filled", "SQL: "+d.Filling.Create, "Then: "+d.Filling.Insert)
	}
	if t.Feeds() {
		return append(lines, s.feedLines(t, sql)...)
	}
	if t.Staged() {
		return append(lines, s.stageLines(t, sql)...)
	}
	if t.Finishes() || t.GathersFirst() {
		return append(lines, s.finishLines(t, shards, sql)...)
	}
	if t.MovesRows(len(shards)) {
		return append(lines, "Merge: rows that get a key of another shard are inserted there and deleted, all others updated")
	}
	lines = append(lines, s.ownedLines(t, shards)...)
	lines = append(lines, "Merge: "+mergeOf(t, all))
	if !all {
		lines = append(lines, s.limitLines(t, shards)...)
	}
	return lines
}

// limitLines gives the error if a limit on shards would refuse the statement.
func (s *Explainer) limitLines(t *router.Template, shards []topology.ShardID) []string {
	if e := s.Quota.ShardLimitError(t, shards); e != nil {
		return []string{"Refused: " + e.Message, "Hint: " + e.Hint}
	}
	return nil
}

// pieceLines gives the text of an INSERT for each shard, with the shard's own rows.
func (s *Explainer) pieceLines(t *router.Template) []string {
	pieces, err := t.Split(s.Stmt.Snap, &s.Stmt.Args)
	if err != nil {
		return refusedLines(err)
	}
	var lines []string
	for _, p := range pieces {
		lines = append(lines, fmt.Sprintf("SQL on %s: %s", s.ShardName(p.Shard), p.SQL))
	}
	return lines
}

// finishLines gives the texts of a statement that router.Finish runs. Where key ranges move, a shard may have a text of
// its own.
func (s *Explainer) finishLines(t *router.Template, shards []topology.ShardID, sql string) []string {
	f, refused := s.Cluster.Router.Finish(s.Stmt.Snap, s.Parameters.Env, t, sql)
	if refused != nil {
		return refusedLines(refused)
	}
	if f.Spread != nil {
		f = f.Spread
	}
	if s.finisher.merges(f, shards) {
		return s.inputLines(f.Merge.Input, shards, "Merge: rows in their order, as they come; "+s.ShardName(shards[0])+" puts them in order if it is one that only PostgreSQL knows")
	}
	if !f.Gathers() {
		return append(s.inputLines(f.Inputs[0], shards, "Merge: "+s.ShardName(shards[0])+" does the last step over "+f.Inputs[0].Gives+", which the others give it"), append([]string{"Last step: " + f.FinalText()}, s.limitLines(t, shards)...)...)
	}
	lines := []string{"Merge: one shard runs the statement over what is gathered for its parts"}
	if t.GathersFirst() || f.Inputs[0].Temporary() {
		lines[0] = "Merge: every shard runs the statement over what is gathered for its parts"
	}
	args := router.Args{SQL: sql, Foreign: s.Parameters.Foreign, IgnoresHold: s.IgnoresHold, Entries: &s.Stmt.Entries}
	var all []topology.ShardID
	for i, in := range f.Inputs {
		if at := slices.IndexFunc(s.finisher.narrowings(f), func(n router.Narrowing) bool { return n.Input == i }); at >= 0 {
			n := f.Narrowings[at]
			lines = append(lines, s.inputLines(n.Form, shards, fmt.Sprintf("Part %d: %s", i+1, narrowingText(n)))...)
			continue
		}
		of, refused := in.Shards(s.Stmt.Snap, &args, shards)
		if refused != nil && len(in.Indexes()) > 0 {
			lines = append(lines, s.inputLines(in, shards, fmt.Sprintf("Part %d: %s, %s", i+1, in.Gives, foundBy(in.Indexes())))...)
			continue
		}
		if refused != nil {
			of = shards
		}
		if in.Temporary() {
			of = []topology.ShardID{s.Backends.AnyShard()}
		}
		all = append(all, of...)
		names := make([]string, len(of))
		for k, id := range of {
			names[k] = s.ShardName(id)
		}
		lines = append(lines, s.inputLines(in, of, fmt.Sprintf("Part %d: %s, of %s", i+1, in.Gives, ListOf(names)))...)
	}
	slices.Sort(all)
	return append(append(lines, "Last step: "+f.FinalText()), s.limitLines(t, slices.Compact(all))...)
}

// feedLines gives the texts of a statement that router.Feed runs.
func (s *Explainer) feedLines(t *router.Template, sql string) []string {
	f, refused := s.Cluster.Router.Feed(s.Stmt.Snap, s.Parameters.Env, t, sql)
	if refused != nil {
		return refusedLines(refused)
	}
	to := "the shard that owns its key"
	if f.Copies() {
		to = "all shards"
	}
	return []string{"Merge: each row of the query goes to " + to, "Query, " + f.Query.Template.Kind.String() + ": " + f.Query.SQL, "SQL: " + f.PlainText()}
}

// stageLines gives the texts of a statement that runs in router.Stages.
func (s *Explainer) stageLines(t *router.Template, sql string) []string {
	stages, refused := s.Cluster.Router.Stages(s.Stmt.Snap, s.Parameters.Env, t, sql)
	if refused != nil {
		return refusedLines(refused)
	}
	lines := []string{"Merge: one part after another, as the WITH writes. The next ones get its rows"}
	for i, stage := range stages.List {
		lines = append(lines, fmt.Sprintf("Part %d: %s", i+1, stage.Run.PlainText()))
	}
	return lines
}

// inputLines gives the texts of an input, each text once, after a line with the words in what.
func (s *Explainer) inputLines(in *router.Input, shards []topology.ShardID, what string) []string {
	lines := []string{what}
	for _, shard := range shards {
		foreign := s.Stmt.Snap.ForeignOf(s.Cluster.Snapshot(), shard)
		pull, refused := in.Pull(foreign)
		switch {
		case refused != nil:
			return append(lines, refusedLines(refused)...)
		case len(foreign) > 0:
			lines = append(lines, "SQL on "+s.ShardName(shard)+": "+pull)
		case !slices.Contains(lines, "SQL: "+pull):
			lines = append(lines, "SQL: "+pull)
		}
	}
	return lines
}

// mergeOf says how the answers of several shards are put together. all means that every shard runs the statement.
func mergeOf(t *router.Template, all bool) string {
	switch {
	case t.Replays():
		return "the first shard runs it, the others are given the rows that it wrote there"
	case all:
		return "the answer of the first shard, with which the others must agree"
	case t.Kind == router.Insert && t.Traits.Returns:
		return "rows in the order of the statement"
	case t.Traits.Returns:
		return "rows of one shard after those of another"
	}
	return "counts are added up"
}

// narrowingText says which rows a narrowed input gives, and from which shards.
func narrowingText(n router.Narrowing) string {
	var parts []string
	for _, c := range n.Values {
		parts = append(parts, strconv.Itoa(c.Input+1))
	}
	text := "rows with the values of part " + strings.Join(slices.Compact(parts), " and ") + ", "
	switch {
	case len(n.Form.Indexes()) > 0:
		return text + foundBy(n.Form.Indexes())
	case n.Form.Keyed():
		return text + "found by their shard keys"
	}
	return text + "of all shards"
}

func foundBy(indexes []string) string {
	return "found by global index " + strings.Join(indexes, " and ")
}

func parameterList(numbers []int) string {
	if len(numbers) == 1 {
		return "parameter " + strconv.Itoa(numbers[0])
	}
	names := make([]string, len(numbers))
	for i, n := range numbers {
		names[i] = strconv.Itoa(n)
	}
	return "parameters " + strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// Explainer answers EXPLAIN (SHARDPROXY).
type Explainer struct {
	*session.Core
	finisher *Finisher
}

// ownedLines says from which shards a statement leaves out rows that another shard owns.
func (s *Explainer) ownedLines(t *router.Template, shards []topology.ShardID) (lines []string) {
	guarded, refused := t.Guarded()
	if !guarded {
		return nil
	}
	for _, shard := range shards {
		foreign := s.Stmt.Snap.ForeignOf(s.Cluster.Snapshot(), shard)
		switch {
		case len(foreign) == 0:
		case refused != nil:
			return refusedLines(refused)
		default:
			lines = append(lines, fmt.Sprintf("Left out on %s: the rows that count on another shard (key ranges: %d)", s.ShardName(shard), len(foreign)))
		}
	}
	return lines
}
