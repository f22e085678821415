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

// copyQuery runs COPY (query) TO STDOUT, where the query may need several shards. Afterwards statementState.shards has these.
func (s *copier) copyQuery(ctx context.Context, whole *router.Template, sql string) error {
	text := whole.Utility.Copy.Query.InPlace(sql)
	t, err := s.planner.template(ctx, text)
	if err != nil {
		return err
	}
	if t.Kind == router.Reject && t.Refusal.Reason != nil {
		return t.Refusal.Reason
	}
	var shards []topology.ShardID
	err = s.planner.lookedUp(ctx, func() (err error) {
		shards, err = s.planner.destination(t, text)
		return err
	})
	if err == nil {
		err = s.temporary.reached(t, shards)
	}
	if err != nil {
		return err
	}
	shards, s.stmt.conflicts = slices.Clone(shards), t.Effects.Conflicts
	defer func() { s.stmt.shards = shards }()
	if t.Traits.Write {
		return s.copyQueryOn(ctx, whole, t, shards, sql)
	}
	return s.checkedAfter(ctx, t, shards, func() error { return s.copyQueryOn(ctx, whole, t, shards, sql) })
}

// copyQueryOn is copyQuery once the query has its plan t and its shards.
func (s *copier) copyQueryOn(ctx context.Context, whole, t *router.Template, shards []topology.ShardID, sql string) error {
	c := whole.Utility.Copy
	text, tail := c.Query.InPlace(sql), sql[c.Query.End:]
	switch {
	case s.planner.fitsOneShard(t, shards):
		return s.several.runPlanOn(ctx, shards[0], whole, sql)
	case t.Traits.Write, t.Root(len(shards), &s.stmt.entries) != router.Run{}:
		if !copydata.SafeEncoding(s.parameters.clientEncoding()) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "COPY of a query over several shards is not supported in encoding %s", s.parameters.clientEncoding()).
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
