package explain

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"shardproxy/router"
)

// ShardPlan is the answer of a shard to EXPLAIN.
type ShardPlan struct {
	Shard string
	Lines []string
}

// Append returns the rows of an EXPLAIN that has the plans of several shards below one Append node.
func Append(format router.PlanFormat, plans []ShardPlan) ([]string, error) {
	if format == router.PlanJSON {
		return appendPlansJSON(plans)
	}
	return appendPlans(plans), nil
}

// appendPlans puts plans in text format below one Append node, as PostgreSQL prints the plans of partitions. Each plan
// also names its shard and has its own times.
func appendPlans(plans []ShardPlan) []string {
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
func (p ShardPlan) text() (lines []string) {
	for i, line := range p.Lines {
		switch {
		case i == 0:
			lines = append(lines, line, "  Shard: "+p.Shard)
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
func (p ShardPlan) json() (plans []jsonPlan, err error) {
	if err := json.Unmarshal([]byte(strings.Join(p.Lines, "\n")), &plans); err != nil {
		return nil, err
	}
	shard, err := json.Marshal(p.Shard)
	for i := range plans {
		fields, _ := bytes.CutPrefix(bytes.TrimSpace(plans[i].Plan), []byte("{"))
		plans[i].Plan = slices.Concat([]byte(`{"Shard": `), shard, []byte(", "), fields)
	}
	return plans, err
}

// appendPlansJSON puts plans in JSON format below one Append node. Each plan is an array of one object.
func appendPlansJSON(plans []ShardPlan) ([]string, error) {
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
