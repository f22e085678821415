package session

import (
	"shardproxy/proxy/lane"
	"shardproxy/router"
)

// countStatement counts a statement of the client that is about to run. sql is the client's text.
func (s *runner) countStatement(t *router.Template, sql string) {
	if !s.params.IsBound() {
		s.cluster.Heat.Shapes.Note(t, sql, s.params.Env.StdStrings)
	}
	s.cluster.Stats.ByKind[t.Kind].Add(1)
	s.cluster.Stats.Writes.Add(t.Written)
	if verb := t.Utility.Tx.Verb; t.Kind != router.Set && (t.Kind != router.Tx || verb != router.Begin && verb != router.Commit) {
		s.rounds.statements++
	}
}

// noteHeat counts a statement that has just been routed to its shards, for the figures of hot keys and slow statements.
func (s *runner) noteHeat(t *router.Template, filled *lane.FilledText, shards int) {
	s.rounds.ran.AddAs(t, filled.ClientShape(t), shards)
	s.cluster.Heat.Keys.Note(t, &s.stmt.Args, s.stmt.Args.Keys.List)
}

// traceBind adds a prepared statement to the trace of the round. Its comment names the caller of its first execution only.
func (s *runner) traceBind(p *prepared) {
	s.client.TraceStatement(p.sql, s.params.Env.StdStrings, !p.bound)
	p.bound = true
}
