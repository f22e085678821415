package session

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

const explainColumn = "QUERY PLAN"

// run answers EXPLAIN (SHARDPROXY): where the statement would run, and why.
func (s *explainer) run(t *router.Template) error {
	// The explained text is planned by itself, so that scratch has its literals and not those of EXPLAIN.
	inner, err := s.planner.planOnly(t.Utility.Explain.Text)
	if err != nil {
		return err
	}
	lines := s.explanation(inner, t.Utility.Explain.Text)
	rows := make([][]string, len(lines))
	for i, l := range lines {
		rows[i] = []string{l}
	}
	s.sendRows([]string{explainColumn}, rows, "EXPLAIN")
	return nil
}

// The ways to run a statement, by their names in docs/applications/statements.md.
const (
	planOne     = "one shard"
	planAny     = "any shard"
	planEvery   = "every shard"
	planRefused = "refused"
)

// Verdict says how a statement would be run (Plan), why it does not run on one shard (Why), and how it could (Hint).
type Verdict struct {
	Plan, Why, Hint string
	Tried           bool // one shard runs it first, and usually has all rows: see router.Try
}

func refusedFor(e *wire.Error) Verdict {
	return Verdict{Plan: planRefused, Why: e.Message, Hint: e.Hint}
}

// judge gives the verdict on a statement that has just been planned, and its shards as far as they are known without
// parameters.
func (s *explainer) judge(t *router.Template, sql string) (Verdict, []topology.ShardID) {
	var shards []topology.ShardID
	var err error
	switch {
	case t.Kind == router.Reject, t.Kind == router.Syntax && t.Refusal.Reason != nil:
		return refusedFor(refusal(t.Refusal.Reason)), nil
	case t.Refusal.Unbound != "" && s.parameters.bound == unbound:
		return refusedFor(errUnbound(t)), nil
	case len(t.Refusal.Unknown) > 0:
		return Verdict{Plan: planRefused, Why: "not known: " + strings.Join(t.Refusal.Unknown, ", "), Hint: "Create it through a proxy, or look at the search_path."}, nil
	case t.Kind == router.Copy:
		return s.judgeCopy(t), s.planner.everyShard()
	default:
		shards, err = s.planner.destination(new(s.textRequest(t, sql)))
	}
	if runsScript(t, err) {
		return Verdict{Plan: planEvery, Why: "the proxy runs the statements of its routine one by one, each on its own shards"}, s.planner.everyShard()
	}
	all := t.Kind == router.All || t.Kind == router.AllBare
	open := looksUp(err) || err != nil && len(t.Routing.KeyParams()) > 0 // the shards are known when it runs
	v := Verdict{Plan: t.Root(len(shards), &s.stmt.entries).Name()}
	switch {
	case (t.Kind == router.Any || t.Kind >= router.Tx) && s.parameters.bound == unbound:
		v.Plan = planAny
		return v, shards
	case open && t.Routing.Several == nil, err == nil && len(shards) == 1 && !t.Relocates():
		v.Plan = planOne
		return v, shards
	case err != nil && !open:
		return refusedFor(s.planner.errorFor(err)), nil
	case v.Plan == router.PlanRepartition:
		return Verdict{Plan: v.Plan, Why: "its rows may belong to other shards than those on which they are read", Hint: "Take the shard key from a table of the query that has it."}, shards
	case v.Plan == router.PlanSteps:
		return Verdict{Plan: v.Plan, Why: "its WITH writes rows of several shards", Hint: "Add a condition on the shard key to each part."}, shards
	case all:
		v.Plan = planEvery
		return v, shards
	case !t.Routing.Combine && t.Refusal.Reason != nil:
		return refusedFor(refusal(t.Refusal.Reason)), shards
	}
	if t.Routing.Several != nil {
		v.Why, v.Hint = t.Routing.Several.Message, t.Routing.Several.Hint
	} else if t.Relocates() {
		v.Why, v.Hint = "rows may get a key of another shard", "Leave the shard key as it is."
	}
	if e := s.quota.shardLimitError(t, shards); e != nil && v.Plan != router.PlanGathered { // a gathered statement goes to the shards of its parts, not to these
		return refusedFor(e), shards
	}
	return v, shards
}

// judgeCopy gives the verdict on a COPY.
func (s *explainer) judgeCopy(t *router.Template) Verdict {
	switch {
	case s.parameters.bound != unbound:
		return Verdict{Plan: planOne}
	case t.Utility.Copy.Table != nil && t.Utility.Copy.Table.Kind.ByKey():
		if e := s.quota.shardLimitError(t, s.planner.everyShard()); e != nil && !t.Utility.Copy.From {
			return refusedFor(e)
		}
		return Verdict{Plan: router.PlanScattered, Why: "it copies rows of all keys"}
	case t.Utility.Copy.From:
		return Verdict{Plan: planEvery}
	}
	return Verdict{Plan: planAny}
}

// withNumbers plans a statement that draws numbers from sequences as if the numbers were parameters, and one that reads the system catalogs as the
// shards get it. It returns the new text, too.
func (s *explainer) withNumbers(t *router.Template, sql string) (*router.Template, string) {
	if t.Refusal.Looks != nil {
		text, _ := t.Refusal.Looks.Fill(sql)
		if filled, err := s.planner.planOnly(text); err == nil {
			t, sql = filled, text
		}
	}
	if t.Refusal.Draws == nil {
		return t, sql
	}
	text, _ := t.Refusal.Draws.Fill(sql, func(i int) string { return "$" + strconv.Itoa(t.Params+i+1) })
	if filled, err := s.planner.planOnly(text); err == nil {
		return filled, text
	}
	return t, sql
}

// explanation gives the lines of EXPLAIN (SHARDPROXY) for a statement that has just been planned.
func (s *explainer) explanation(t *router.Template, sql string) []string {
	given := t.Params
	t, sql = s.withNumbers(t, sql)
	v, _ := s.judge(t, sql)
	lines := []string{"Kind: " + t.Kind.String(), "Plan: " + v.Plan}
	if v.Plan != planRefused && v.Why != "" {
		lines = append(lines, "Why: "+v.Why, "Hint: "+v.Hint)
	}
	switch {
	case t.Kind == router.Reject:
		lines = append(lines, router.RefusedLines(t.Refusal.Reason)...)
	case t.Refusal.Unbound != "" && s.parameters.bound == unbound:
		lines = append(lines, "Refused: "+v.Why, "Hint: "+v.Hint)
	case len(t.Refusal.Unknown) > 0:
		lines = append(lines, "Shards: known once the schema has been read again", "Unknown: "+strings.Join(t.Refusal.Unknown, ", "))
	default:
		if try := t.Try(); try != nil {
			lines = append(lines, try.Explain(sql, s.stmt.scratch.Literals)...)
		}
		lines = append(lines, s.placeLines(t, sql, given)...)
	}
	lines = append(lines, "Writes: "+map[bool]string{false: "no", true: "yes"}[t.Traits.Write])
	switch {
	case !cluster.HasReplicas(s.stmt.snap):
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

// placeLines says on which shards the statement runs, which text they get, and how their answers are put together. given is the number of the
// client's own parameters: those behind them stand for numbers from sequences.
func (s *explainer) placeLines(t *router.Template, sql string, given int) []string {
	params := slices.DeleteFunc(t.Routing.KeyParams(), func(n int) bool { return n > given })
	shards, err := s.planner.destination(new(s.textRequest(t, sql)))
	var refused *router.Error
	switch {
	case err != nil && errors.As(err, &refused) && refused == t.Refusal.Reason:
		return append([]string{"Shards: several"}, router.RefusedLines(refused)...)
	case err != nil && len(t.Routing.Indexes()) > 0 && (looksUp(err) || len(t.Routing.KeyParams()) > 0):
		line := "Shards: " + router.FoundBy(t.Routing.Indexes())
		if t.Routing.Meets() {
			line += "; a row that meets none goes to the shard of its key"
		}
		return []string{line}
	case err != nil && t.Routing.ReadsSettings():
		return []string{"Shards: depends on a setting"}
	case err != nil && len(params) > 0:
		return []string{"Shards: depends on " + parameterList(params)}
	case looksUp(err), err != nil && len(t.Routing.KeyParams()) > 0:
		return []string{"Shards: depends on a number from a sequence"}
	case err != nil:
		return []string{"Shards: known when it runs", "Reason: " + err.Error()}
	case t.Kind == router.Any && t.Traits.Temporary && s.holder() != nil:
		return []string{"Shards: " + s.shardName(s.holder().shard) + ", which has the session's temporary tables"}
	case t.Kind == router.Any && !t.Traits.First && s.parameters.bound == unbound:
		return []string{"Shards: any one"}
	}
	lines := []string{"Shards: " + s.stmt.snap.NamesOf(shards)}
	if t.Routing.BySettings != nil {
		lines = append(lines, "Settings: one shard runs it as written, if the session's settings and policies leave one shard key")
	}
	all := t.Kind == router.All || t.Kind == router.AllBare
	switch {
	case t.Kind == router.Syntax && t.Refusal.Reason != nil:
		return append(lines, router.RefusedLines(t.Refusal.Reason)...)
	case len(shards) == 1 && !t.Relocates():
		return lines
	case !all && !t.Routing.Combine && t.Refusal.Reason != nil:
		return append(lines, router.RefusedLines(t.Refusal.Reason)...)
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
	return append(lines, s.planLines(t, shards, sql)...)
}

// planLines prints the plan that package execute would run.
func (s *explainer) planLines(t *router.Template, shards []topology.ShardID, sql string) []string {
	op, refused := s.cluster.Router.Plan(s.stmt.snap, s.parameters.env, t, sql, router.Use{Shards: len(shards), Entries: &s.stmt.entries})
	if refused != nil {
		return router.RefusedLines(refused)
	}
	s.planner.setArgs(sql, s.stmt.scratch.Literals, nil)
	lines, limited := router.Explanation{
		Template: t, Snap: s.stmt.snap, Latest: s.cluster.Snapshot(), Args: &s.stmt.args, Shards: shards, AnyShard: s.backends.anyShard(), ShardsAtOnce: s.quota.readsAtOnce(),
	}.Explain(op)
	if e := s.quota.shardLimitError(t, limited); e != nil {
		lines = append(lines, "Refused: "+e.Message, "Hint: "+e.Hint)
	}
	return lines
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

// explainer answers EXPLAIN (SHARDPROXY).
type explainer struct {
	*core
}
