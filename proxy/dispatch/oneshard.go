package dispatch

import (
	"context"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
)

// RunPlanOn runs a planned statement on one shard, as fanout.Sender.RunOn does. It also notes what its template asks for: the transaction's
// id behind a write, and the numbers that it draws from sequences.
func (s *Dispatcher) RunPlanOn(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	if s.constraints.IsListening() || s.locate.WatchesOne(t, s.stmt.Attempt.Try.Runs) {
		return s.RunReporting(ctx, t, execute.Fragment{Shard: shard, SQL: sql, Template: t})
	}
	b, err := s.branches.ClaimOne(ctx, shard)
	if err != nil {
		return err
	}
	identifies := b.Begun && s.tx.WantIdentity(b, t)
	s.BeforeNumbers(b, t)
	if identifies {
		return s.fanout.QueryAndIdentify(b, t, sql)
	}
	return s.fanout.Query(b, t, sql, t.Traits.Write && !t.Traits.Private)
}

// RunReporting runs a statement on one shard as it is, and then settles its entries. Before that it reserves numbers for the shard if a function needs some.
func (s *Dispatcher) RunReporting(ctx context.Context, t *router.Template, p execute.Fragment) error {
	s.stmt.BeginAnswer()
	if err := s.branches.Claim(ctx, p.Shard); err != nil {
		return err
	}
	s.stmt.Attempt.Reserves, s.stmt.Tables = s.locate.Reserves(t, p.Shard), t.Tables
	return s.fanout.Complete(s.constraints.WriteOnOne(ctx, t, p, func(b *branch.Branch) (string, error) {
		return s.withNumbersReserved(ctx, b, t, []execute.Fragment{p}, true)
	}))
}
