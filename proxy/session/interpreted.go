package session

import "shardproxy/router"

// interprets reports whether the proxy runs the routine of a statement itself. err is the result of routing it.
func (s *runner) interprets(t *router.Template, err error) bool {
	if t.Effects.Commits && t.Routing.OrScript { // a shard cannot end a transaction that the proxy holds for a pipeline or a calling routine
		if s.stmt.Nesting > 0 || s.stmt.Extended && (s.tx.Implicit || !s.tx.Open && s.tx.HasUnsynced()) {
			return true
		}
	}
	return t.PrefersScript() || t.NeedsScript(err)
}
