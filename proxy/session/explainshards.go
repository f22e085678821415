package session

import (
	"context"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/explain"
	"shardproxy/router"
	"shardproxy/wire"
)

const oidJSON = 114

// explainShards runs EXPLAIN of a statement that goes to several shards, and puts their plans below one Append node.
// With ANALYZE the shards run their parts of the statement one after another.
func (s *statement) explainShards(ctx context.Context) error {
	t, shards := s.Template, s.Shards
	if err := s.claimAll(ctx, t, shards, t.Traits.Write || s.tx.Open); err != nil {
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
			plans = append(plans, explain.ShardPlan{Shard: s.shardName(p.Shard), Lines: lines})
		}
		return "", nil
	}
	var err error
	if t.Traits.Write {
		_, err = s.atomically(ctx, nil, run)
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
	s.sendPlan(t.Utility.Explain.Plans, lines)
	return nil
}

// sendPlan sends the client the answer to EXPLAIN.
func (s *several) sendPlan(format router.PlanFormat, lines []string) {
	column := wire.Field{Name: explainColumn, Type: wire.OIDText}
	if format == router.PlanJSON {
		column.Type = oidJSON
	}
	out := s.out.Append()
	if !s.stmt.extended {
		out = wire.AppendRowDescription(out, []wire.Field{column})
	}
	for _, line := range lines {
		out = wire.AppendDataRow(out, line)
	}
	s.out.SetAppended(wire.AppendCommandComplete(out, "EXPLAIN"))
}

// explainOn runs EXPLAIN on one shard, and gives the lines of the plan.
func (s *several) explainOn(ctx context.Context, p execute.Fragment, write bool) ([]string, error) {
	l, err := s.backends.lane(ctx, p.Shard)
	if err != nil {
		return nil, err
	}
	if write {
		l.writes(s.stmt.args.Keys)
	}
	l.rows = nil
	if p.Bind != nil {
		s.answers.sendParse(l, p.Prepared, parseHidden)
		l.runOwn(p.Prepared.Name, p.Bind, executeHidden)
	} else {
		l.query(p.SQL, queryHidden)
	}
	err = s.answers.push(l)
	if err == nil {
		err = s.answers.receive(l)
	}
	var lines []string
	for _, row := range l.rows {
		lines = append(lines, row[0])
	}
	l.rows = nil
	if e, ok := err.(*serverError); ok && p.Restore != nil {
		p.Restore((*wire.Error)(e))
	}
	return lines, err
}
