package session

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/wire"
)

const oidJSON = 114

// shardPlan is the answer of a shard to EXPLAIN.
type shardPlan struct {
	shard string
	lines []string
}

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
	var plans []shardPlan
	run := func() (string, error) {
		for _, p := range parts {
			lines, err := s.explainOn(ctx, p, t.Traits.Write)
			if err != nil {
				return "", err
			}
			plans = append(plans, shardPlan{s.shardName(p.Shard), lines})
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
	lines := appendPlans(plans)
	if t.Utility.Explain.Plans == router.PlanJSON {
		if lines, err = appendPlansJSON(plans); err != nil {
			return wire.Errorf(wire.CodeInternalError, "the plan of a shard cannot be read: %v", err)
		}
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

// appendPlans puts plans in text format below one Append node, as PostgreSQL prints the plans of partitions. Each plan
// also names its shard and has its own times.
func appendPlans(plans []shardPlan) []string {
	lines := []string{"Append"}
	for _, p := range plans {
		lines = appendBelow(lines, p.text())
	}
	return lines
}

// appendBelow adds the lines of a node to those of its parent.
func appendBelow(parent, node []string) []string {
	prefix := "  ->  "
	for _, line := range node {
		parent, prefix = append(parent, prefix+line), "      "
	}
	return parent
}

// text returns a plan in text format as one node, which names its shard.
func (p shardPlan) text() (lines []string) {
	for i, line := range p.lines {
		switch {
		case i == 0:
			lines = append(lines, line, "  Shard: "+p.shard)
		case strings.HasPrefix(line, " "):
			lines = append(lines, line)
		default:
			lines = append(lines, "  "+line)
		}
	}
	return lines
}

// jsonPlan is an element of the answer to EXPLAIN (FORMAT JSON).
type jsonPlan struct {
	Plan      json.RawMessage
	Planning  float64 `json:"Planning Time"`
	Execution float64 `json:"Execution Time"`
}

// json reads a plan in JSON format, and adds its shard to the top node.
func (p shardPlan) json() (plans []jsonPlan, err error) {
	if err := json.Unmarshal([]byte(strings.Join(p.lines, "\n")), &plans); err != nil {
		return nil, err
	}
	shard, err := json.Marshal(p.shard)
	for i := range plans {
		fields, _ := bytes.CutPrefix(bytes.TrimSpace(plans[i].Plan), []byte("{"))
		plans[i].Plan = slices.Concat([]byte(`{"Shard": `), shard, []byte(", "), fields)
	}
	return plans, err
}

// appendPlansJSON puts plans in JSON format below one Append node. Each plan is an array of one object.
func appendPlansJSON(plans []shardPlan) ([]string, error) {
	type node struct {
		Type  string            `json:"Node Type"`
		Plans []json.RawMessage `json:"Plans"`
	}
	type explained struct {
		Plan      node
		Planning  float64 `json:"Planning Time,omitempty"` // ms, the sum of all shards; so is Execution
		Execution float64 `json:"Execution Time,omitempty"`
	}
	all := explained{Plan: node{Type: "Append"}}
	for _, p := range plans {
		one, err := p.json()
		if err != nil {
			return nil, err
		}
		for _, o := range one {
			all.Plan.Plans = append(all.Plan.Plans, o.Plan)
			all.Planning += o.Planning
			all.Execution += o.Execution
		}
	}
	text, err := json.MarshalIndent([]explained{all}, "", "  ")
	return []string{string(text)}, err
}
