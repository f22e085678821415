package explain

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

// Explainer says where statements would run for a session, as it is now.
type Explainer struct {
	Session      Session
	Router       *router.Router
	Env          *router.Env
	Snap, Latest *topology.Snapshot // the session's map, and the proxy's

	// Session.Shards reads the literals from Scratch, and sets Args and Entries.
	Scratch *router.Scratch
	Args    *router.Args
	Entries *router.Entries

	Bound          bool   // to one shard
	TemporaryShard string // has the session's temporary tables; "" for none
	ShardsAtOnce   int    // for a read
}

// Session routes statements as it would to run them.
type Session interface {
	// Shards returns the shards of the text that was planned last.
	Shards(t *router.Template, sql string) ([]topology.ShardID, error)
	EveryShard() []topology.ShardID
	AnyShard() topology.ShardID
	// OverLimit returns the error if the user may not use these shards in one statement, or nil.
	OverLimit(t *router.Template, shards []topology.ShardID) *wire.Error
	// Unbound returns the error for a statement that needs a bound session.
	Unbound(t *router.Template) *wire.Error
	// ErrorFor returns an error as the client would get it.
	ErrorFor(err error) *wire.Error
}

// Explain returns the lines of EXPLAIN (SHARDPROXY) for a statement. Its parameters have no values.
func (s *Explainer) Explain(sql string) ([]string, *wire.Error) {
	t, err := s.plan(sql)
	if err != nil {
		return nil, s.Session.ErrorFor(err)
	}
	return s.explanation(t, sql), nil
}

func (s *Explainer) plan(sql string) (*router.Template, error) {
	return s.Router.Template(s.Snap, s.Env, sql, s.Scratch)
}

// withNumbers plans a statement that draws numbers from sequences as if the numbers were parameters, and one that reads the system catalogs as the
// shards get it. It returns the new text, too.
func (s *Explainer) withNumbers(t *router.Template, sql string) (*router.Template, string) {
	if t.Refusal.Looks != nil {
		text, _ := t.Refusal.Looks.Fill(sql)
		if filled, err := s.plan(text); err == nil {
			t, sql = filled, text
		}
	}
	if t.Refusal.Draws == nil {
		return t, sql
	}
	text, _ := t.Refusal.Draws.Fill(sql, func(i int) string { return "$" + strconv.Itoa(t.Params+i+1) })
	if filled, err := s.plan(text); err == nil {
		return filled, text
	}
	return t, sql
}

// explanation gives the lines of EXPLAIN (SHARDPROXY) for a statement that has just been planned.
func (s *Explainer) explanation(t *router.Template, sql string) []string {
	given := t.Params
	t, sql = s.withNumbers(t, sql)
	v := s.judge(t, sql)
	lines := []string{"Kind: " + t.Kind.String(), "Plan: " + v.Plan}
	if v.Plan != planRefused && v.Why != "" {
		lines = append(lines, "Why: "+v.Why, "Hint: "+v.Hint)
	}
	switch {
	case t.Kind == router.Reject:
		lines = append(lines, router.RefusedLines(t.Refusal.Reason)...)
	case t.Refusal.Unbound != "" && !s.Bound:
		lines = append(lines, "Refused: "+v.Why, "Hint: "+v.Hint)
	case len(t.Refusal.Unknown) > 0:
		lines = append(lines, "Shards: known once the schema has been read again", "Unknown: "+strings.Join(t.Refusal.Unknown, ", "))
	default:
		if try := t.Try(); try != nil {
			lines = append(lines, try.Explain(sql, s.Scratch.Literals)...)
		}
		lines = append(lines, s.placeLines(t, sql, given)...)
	}
	lines = append(lines, "Writes: "+map[bool]string{false: "no", true: "yes"}[t.Traits.Write])
	switch {
	case !cluster.HasReplicas(s.Snap):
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
func (s *Explainer) placeLines(t *router.Template, sql string, given int) []string {
	params := slices.DeleteFunc(t.Routing.KeyParams(), func(n int) bool { return n > given })
	shards, err := s.Session.Shards(t, sql)
	var refused *router.Error
	switch {
	case err != nil && errors.As(err, &refused) && refused == t.Refusal.Reason:
		return append([]string{"Shards: several"}, router.RefusedLines(refused)...)
	case err != nil && len(t.Routing.Indexes()) > 0 && (err == router.LookUp || len(t.Routing.KeyParams()) > 0):
		line := "Shards: " + router.FoundBy(t.Routing.Indexes())
		if t.Routing.Meets() {
			line += "; a row that meets none goes to the shard of its key"
		}
		return []string{line}
	case err != nil && t.Routing.ReadsSettings():
		return []string{"Shards: depends on a setting"}
	case err != nil && len(params) > 0:
		return []string{"Shards: depends on " + parameterList(params)}
	case err == router.LookUp, err != nil && len(t.Routing.KeyParams()) > 0:
		return []string{"Shards: depends on a number from a sequence"}
	case err != nil:
		return []string{"Shards: known when it runs", "Reason: " + err.Error()}
	case t.Kind == router.Any && t.Traits.Temporary && s.TemporaryShard != "":
		return []string{"Shards: " + s.TemporaryShard + ", which has the session's temporary tables"}
	case t.Kind == router.Any && !t.Traits.First && !s.Bound:
		return []string{"Shards: any one"}
	}
	lines := []string{"Shards: " + s.Snap.NamesOf(shards)}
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
func (s *Explainer) planLines(t *router.Template, shards []topology.ShardID, sql string) []string {
	op, refused := s.Router.Plan(s.Snap, s.Env, t, sql, router.Use{Shards: len(shards), Entries: s.Entries})
	if refused != nil {
		return router.RefusedLines(refused)
	}
	lines, limited := router.Explanation{
		Template: t, Snap: s.Snap, Latest: s.Latest, Args: s.Args, Shards: shards,
		AnyShard: s.Session.AnyShard(), ShardsAtOnce: s.ShardsAtOnce,
	}.Explain(op)
	if e := s.Session.OverLimit(t, limited); e != nil {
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
