package fanout

import (
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
)

// queueText adds a simple Query of the client to the output for its only shard. A frequent one leaves as a prepared statement. t may be nil.
func (s *Sender) queueText(b *branch.Branch, t *router.Template, sql string) {
	if t != nil && !s.params.Foreign && s.params.SharesPlans() && s.tx.Own == nil && !s.tx.RolesChanged {
		schema := s.stmt.Snap.Schema
		if p, ok := t.Parameterise(schema, s.params.Env, sql, s.cluster.Live().PrepareThreshold, &s.scratch); ok {
			b.QueryPrepared(sql, s.cluster.Statements.Intern(p.SQL, p.Types, schema.Version, s.params.Reading).Name, p)
			return
		}
	}
	b.Query(sql, lane.QueryReply)
}
