package session

import (
	"slices"

	"shardproxy/router"
	"shardproxy/wire"
)

// interprets reports whether the proxy runs the routine of a statement itself. err is the result of routing it.
func (s *core) interprets(t *router.Template, err error) bool {
	if t.Effects.Commits && t.Routing.OrScript { // a shard cannot end a transaction that the proxy holds for a pipeline or a calling routine
		if s.stmt.nesting > 0 || s.stmt.extended && (s.tx.Implicit || !s.tx.Open && s.control.hasUnsynced()) {
			return true
		}
	}
	return t.PrefersScript() || t.NeedsScript(err)
}

// missedByHandler returns a refusal in place of an error from a check across shards, if a handler in the statement's code would have caught that error.
func (s *core) missedByHandler(err error) error {
	if err == nil || len(s.stmt.changes.handled) == 0 {
		return err
	}
	e := s.planner.errorFor(err)
	if e == nil || !slices.ContainsFunc(s.stmt.changes.handled, func(h router.Handled) bool { return h.Matches(e.Code, e.Table, e.Message) }) {
		return err
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "an EXCEPTION handler cannot catch this error from another shard: %s", e.Message).
		WithHint("Call the function in a statement of its own, without SECURITY DEFINER.")
}
