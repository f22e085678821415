package fanout

import (
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
)

// queueText adds a simple Query of the client to the output for its only shard. A frequent one leaves as a prepared statement. t may be nil.
func (s *Sender) queueText(b *branch.Branch, t *router.Template, sql string) {
	if name, p, ok := s.Repeated(t, sql); ok {
		b.QueryPrepared(sql, name, p)
	} else {
		b.Query(sql, lane.QueryReply)
	}
}

// Repeated counts a text that shards run for t. ok is true if it is to leave as the prepared statement p. name is as for lane.Lane.QueryPrepared.
func (s *Sender) Repeated(t *router.Template, sql string) (name string, p router.Parameterised, ok bool) {
	if t == nil || s.params.Foreign || !s.params.SharesPlans() || s.tx.Own != nil || s.tx.RolesChanged {
		return "", p, false
	}
	schema := s.stmt.Snap.Schema
	if p, ok = t.Parameterise(schema, s.params.Env, sql, s.cluster.Live().PrepareThreshold, &s.scratch); ok {
		name = s.cluster.Statements.Intern(p.SQL, p.Types, schema.Version, s.params.Reading).Name
	}
	return name, p, ok
}
