package dispatch

import (
	"context"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/explain"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/wire"
)

// ExplainColumn is the name of the one column of EXPLAIN.
const ExplainColumn = "QUERY PLAN"

const oidJSON = 114

// SendPlan sends the client the answer to EXPLAIN.
func (s *Dispatcher) SendPlan(format router.PlanFormat, lines []string) {
	column := wire.Field{Name: ExplainColumn, Type: wire.OIDText}
	if format == router.PlanJSON {
		column.Type = oidJSON
	}
	s.fanout.SendColumn(column, "EXPLAIN", lines...)
}

// explainShards runs EXPLAIN of a statement that goes to several shards, and puts their plans below one Append node.
// With ANALYZE the shards run their parts of the statement one after another.
func (s *statement) explainShards(ctx context.Context) error {
	t, shards := s.Template, s.Shards
	if err := s.branches.ClaimAll(ctx, t, shards, t.Traits.Write || s.tx.Open); err != nil {
		return err
	}
	parts := make([]execute.Fragment, len(shards))
	for i, shard := range shards {
		if parts[i] = s.AsWritten(shard); t.Traits.Write {
			if err := parts[i].LeaveOutCopies(t, s.State()); err != nil {
				return err
			}
		}
	}
	var plans []explain.ShardPlan
	run := func() (string, error) {
		for _, p := range parts {
			lines, err := s.explainOn(ctx, p, t.Traits.Write)
			if err != nil {
				return "", err
			}
			plans = append(plans, explain.ShardPlan{Shard: s.client.ShardName(p.Shard), Lines: lines})
		}
		return "", nil
	}
	var err error
	if t.Traits.Write {
		_, err = s.constraints.Atomically(ctx, nil, run)
	} else {
		_, err = run()
	}
	if err != nil {
		return err
	}
	lines, err := explain.Append(t.Utility.Explain.Plans, plans)
	if err != nil {
		return wire.Errorf(wire.CodeInternalError, "the plan of a shard cannot be read: %v", err)
	}
	s.SendPlan(t.Utility.Explain.Plans, lines)
	return nil
}

// explainOn runs EXPLAIN on one shard, and gives the lines of the plan.
func (s *Dispatcher) explainOn(ctx context.Context, p execute.Fragment, write bool) ([]string, error) {
	b, err := s.branches.Use(ctx, p.Shard)
	if err != nil {
		return nil, err
	}
	if write {
		b.Writes(s.stmt.Args.Keys)
	}
	b.Rows = nil
	if p.Bind != nil {
		b.SendParse(p.Prepared, lane.ParseHidden)
		b.RunOwn(p.Prepared.Name, p.Bind, lane.ExecuteHidden)
	} else {
		b.Query(p.SQL, lane.QueryHidden)
	}
	err = b.Push()
	if err == nil {
		err = b.Receive()
	}
	var lines []string
	for _, row := range b.Rows {
		lines = append(lines, row[0])
	}
	b.Rows = nil
	if e, ok := err.(*lane.ServerError); ok && p.Restore != nil {
		p.Restore(e.Reported())
	}
	return lines, err
}
