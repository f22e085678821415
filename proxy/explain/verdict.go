package explain

import (
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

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

// OnOne reports whether one shard answers the statement.
func (v Verdict) OnOne() bool { return v.Plan == planOne || v.Plan == planAny || v.Tried }

// Refuses reports whether the statement is refused.
func (v Verdict) Refuses() bool { return v.Plan == planRefused }

// Verdict plans a statement. The template is nil if the statement breaks a limit of the router.
func (s *Explainer) Verdict(sql string) (Verdict, *router.Template) {
	t, err := s.plan(sql)
	if err != nil {
		return refusedFor(s.Session.ErrorFor(err)), nil
	}
	t, sql = s.withNumbers(t, sql)
	v := s.judge(t, sql)
	v.Tried = !v.Refuses() && t.Try().Likely()
	return v, t
}

// judge gives the verdict on a statement that has just been planned.
func (s *Explainer) judge(t *router.Template, sql string) Verdict {
	var shards []topology.ShardID
	var err error
	switch {
	case t.Kind == router.Reject, t.Kind == router.Syntax && t.Refusal.Reason != nil:
		return refusedFor(s.Session.ErrorFor(t.Refusal.Reason))
	case t.Refusal.Unbound != "" && !s.Bound:
		return refusedFor(s.Session.Unbound(t))
	case len(t.Refusal.Unknown) > 0:
		return Verdict{
			Plan: planRefused, Why: "not known: " + strings.Join(t.Refusal.Unknown, ", "), Hint: "Create it through a proxy, or look at the search_path.",
		}
	case t.Kind == router.Copy:
		return s.judgeCopy(t)
	default:
		shards, err = s.Session.Shards(t, sql)
	}
	if t.NeedsScript(err) {
		return Verdict{Plan: planEvery, Why: "the proxy runs the statements of its routine one by one, each on its own shards"}
	}
	all := t.Kind == router.All || t.Kind == router.AllBare
	open := err == router.LookUp || err != nil && len(t.Routing.KeyParams()) > 0 // the shards are known when it runs
	v := Verdict{Plan: t.Root(len(shards), s.Entries).Name()}
	switch {
	case (t.Kind == router.Any || t.Kind >= router.Tx) && !s.Bound:
		v.Plan = planAny
		return v
	case open && t.Routing.Several == nil, err == nil && len(shards) == 1 && !t.Relocates():
		v.Plan = planOne
		return v
	case err != nil && !open:
		return refusedFor(s.Session.ErrorFor(err))
	case v.Plan == router.PlanRepartition:
		return Verdict{
			Plan: v.Plan, Why: "its rows may belong to other shards than those on which they are read",
			Hint: "Take the shard key from a table of the query that has it.",
		}
	case v.Plan == router.PlanSteps:
		return Verdict{Plan: v.Plan, Why: "its WITH writes rows of several shards", Hint: "Add a condition on the shard key to each part."}
	case all:
		v.Plan = planEvery
		return v
	case !t.Routing.Combine && t.Refusal.Reason != nil:
		return refusedFor(s.Session.ErrorFor(t.Refusal.Reason))
	}
	if t.Routing.Several != nil {
		v.Why, v.Hint = t.Routing.Several.Message, t.Routing.Several.Hint
	} else if t.Relocates() {
		v.Why, v.Hint = "rows may get a key of another shard", "Leave the shard key as it is."
	}
	if e := s.Session.OverLimit(t, shards); e != nil && v.Plan != router.PlanGathered { // a gathered statement goes to the shards of its parts, not to these
		return refusedFor(e)
	}
	return v
}

// judgeCopy gives the verdict on a COPY.
func (s *Explainer) judgeCopy(t *router.Template) Verdict {
	switch {
	case s.Bound:
		return Verdict{Plan: planOne}
	case t.Utility.Copy.Table != nil && t.Utility.Copy.Table.Kind.ByKey():
		if e := s.Session.OverLimit(t, s.Session.EveryShard()); e != nil && !t.Utility.Copy.From {
			return refusedFor(e)
		}
		return Verdict{Plan: router.PlanScattered, Why: "it copies rows of all keys"}
	case t.Utility.Copy.From:
		return Verdict{Plan: planEvery}
	}
	return Verdict{Plan: planAny}
}
