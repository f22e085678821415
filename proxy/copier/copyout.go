package copier

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/wire"
)

// CopyQuery gives the client the rows of a query as COPY data. whole and sql are those of the COPY around it.
func (s *Copier) CopyQuery(ctx context.Context, whole *router.Template, sql string, query dispatch.Routed) error {
	t, text, shards := query.Template, query.SQL, query.Shards
	c := whole.Utility.Copy
	tail := sql[c.Query.End:]
	switch {
	case s.locate.FitsOneShard(t, shards):
		return s.dispatch.RunPlanOn(ctx, shards[0], whole, sql)
	case t.Traits.Write, t.Root(len(shards), &s.stmt.Entries) != router.Run{}:
		if !copydata.SafeEncoding(s.params.ClientEncoding()) {
			return wire.Errorf(wire.CodeFeatureNotSupported,
				"COPY of a query over several shards is not supported in encoding %s", s.params.ClientEncoding()).
				WithHint("SET client_encoding = 'UTF8'.")
		}
		return s.dispatch.Run(ctx, query, &execute.Sink{Copy: &execute.Copy{Stmt: c, Tail: tail}})
	case !t.Routing.Combine:
		return t.Refusal.Reason
	}
	if err := s.branches.Map.CheckEpochs(shards); err != nil {
		return err
	}
	if err := s.quota.BeginScatter(ctx, t, shards); err != nil {
		return err
	}
	parts, err := s.dispatch.Fragments(t, shards, text, nil)
	if err != nil {
		return err
	}
	blanks := len(text) - (c.Query.End - c.Query.Start) // InPlace has put them in front of the query, one for each character there
	for i := range parts {
		parts[i].SQL = sql[:c.Query.Start] + parts[i].SQL[blanks:] + tail
	}
	return s.copyOut(ctx, c, parts)
}

// copyOut runs COPY TO STDOUT on several shards, one after another. The client gets their data as that of one COPY.
func (s *Copier) copyOut(ctx context.Context, c *router.CopyStmt, parts []execute.Fragment) error {
	if !s.tx.Open && len(parts) > 1 && !s.tx.HasUnsynced() && s.reads.TakesCuts() {
		return s.copyOutAsCut(ctx, c, parts)
	}
	if s.branches.Cuts.MustAgree() {
		if err := s.branches.Claim(ctx, fanout.ShardsOf(parts)...); err != nil {
			return err
		}
	}
	held := len(s.branches.All)
	var sum fanout.TagSum
	for i, p := range parts {
		b, err := s.branches.Use(ctx, p.Shard)
		if stale, ok := err.(*attempt.StaleError); ok && i > 0 { // the client has rows already, so the statement cannot be run again
			return stale.ForClient(true)
		}
		if err != nil {
			return err
		}
		b.Query(p.SQL, lane.QueryTag)
		if err := s.fanout.CopyFrom(b, c, i == 0, i == len(parts)-1); err != nil {
			return err
		}
		if err := b.Receive(); err != nil {
			return lane.Restored(err, p.Restore)
		}
		sum.Add(b.Tag)
		if !s.tx.Open && len(s.branches.All) > held && !b.Pinned {
			s.branches.Drop(b)
		}
	}
	s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 'c'))
	s.out.Complete(sum.String())
	return nil
}

// copyOutAsCut is copyOut outside of a transaction. COPY takes no snapshot before it runs, so a transaction of the proxy's own does.
func (s *Copier) copyOutAsCut(ctx context.Context, c *router.CopyStmt, parts []execute.Fragment) error {
	s.tx.OpenImplicit("BEGIN ISOLATION LEVEL REPEATABLE READ")
	if err := s.copyOut(ctx, c, parts); err != nil {
		if _, gone := err.(*output.ClientError); !gone {
			_ = s.tx.Rollback()
		}
		return err
	}
	return s.tx.Commit(ctx)
}
