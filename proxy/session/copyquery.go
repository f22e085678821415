package session

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// copyCommand is the COPY (query) TO STDOUT around a request.
type copyCommand struct {
	template *router.Template
	sql      string
}

// runCopyQuery routes and executes the query of a COPY.
func (s *runner) runCopyQuery(ctx context.Context, whole *router.Template, sql string) error {
	text := whole.Utility.Copy.Query.InPlace(sql)
	t, err := s.planner.template(ctx, text)
	if err != nil {
		return err
	}
	if t.Kind == router.Reject && t.Refusal.Reason != nil {
		return t.Refusal.Reason
	}
	r := s.textRequest(t, text)
	r.copy = &copyCommand{whole, sql}
	var to route
	err = s.planner.lookedUp(ctx, func() (err error) {
		to, err = s.route(ctx, &r)
		return err
	})
	if err != nil {
		return err
	}
	to.shards, s.stmt.tables, s.stmt.changes.conflicts = slices.Clone(to.shards), whole.Tables, t.Effects.Conflicts
	return s.execute(ctx, &r, to)
}

// copyQuery gives the client the rows of a request as COPY data.
func (s *copier) copyQuery(ctx context.Context, r *request, shards []topology.ShardID) error {
	t, text, whole, sql := r.template, r.sql, r.copy.template, r.copy.sql
	c := whole.Utility.Copy
	tail := sql[c.Query.End:]
	switch {
	case s.planner.fitsOneShard(t, shards):
		return s.several.runPlanOn(ctx, shards[0], whole, sql)
	case t.Traits.Write, t.Root(len(shards), &s.stmt.entries) != router.Run{}:
		if !copydata.SafeEncoding(s.parameters.clientEncoding()) {
			return wire.Errorf(wire.CodeFeatureNotSupported,
				"COPY of a query over several shards is not supported in encoding %s", s.parameters.clientEncoding()).
				WithHint("SET client_encoding = 'UTF8'.")
		}
		return s.several.statementOf(t, shards, text, nil).run(ctx, &execute.Sink{Copy: &execute.Copy{Stmt: c, Tail: tail}})
	case !t.Routing.Combine:
		return t.Refusal.Reason
	}
	if err := s.checkEpochs(shards); err != nil {
		return err
	}
	if err := s.quota.beginScatter(ctx, t, shards); err != nil {
		return err
	}
	parts, err := s.several.fragments(t, shards, text, nil)
	if err != nil {
		return err
	}
	blanks := len(text) - (c.Query.End - c.Query.Start) // InPlace has put them in front of the query, one for each character there
	for i := range parts {
		parts[i].SQL = sql[:c.Query.Start] + parts[i].SQL[blanks:] + tail
	}
	return s.copyOut(ctx, c, parts)
}
