package explain

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
)

// stepTree prints the steps of EXPLAIN ANALYZE as PostgreSQL prints the nodes of a plan. Rows and times are averages of a loop, bytes are totals.
type stepTree struct {
	router.ExplainStmt
	name func(topology.ShardID) string
}

// stepNode is a step in the terms of EXPLAIN (FORMAT JSON).
type stepNode struct {
	Type         string   `json:"Node Type"`
	Relationship string   `json:"Parent Relationship,omitempty"`
	Part         int      `json:",omitempty"`
	Startup      *float64 `json:"Actual Startup Time,omitempty"` // the same as Total: it is not measured
	Total        *float64 `json:"Actual Total Time,omitempty"`   // ms
	Rows         float64  `json:"Actual Rows"`
	Loops        int      `json:"Actual Loops"`
	Shards       int      `json:"Shard Count"`
	Bytes        int64
	Sent         int64    `json:"Bytes Sent"`
	SQL          []string `json:",omitempty"`
	Steps        []string `json:",omitempty"` // of the root: the lines of EXPLAIN (SHARDPROXY)
	Plans        []any    `json:",omitempty"`
}

// Steps returns the rows of EXPLAIN ANALYZE. explanation has the lines of EXPLAIN (SHARDPROXY).
func Steps(options router.ExplainStmt, root *execute.Step, explanation []string, name func(topology.ShardID) string) ([]string, error) {
	e := stepTree{options, name}
	if e.Plans == router.PlanText {
		lines := e.text(root, explanation)
		if !e.NoSummary {
			lines = append(lines, fmt.Sprintf("Execution Time: %.3f ms", milliseconds(root.Time)))
		}
		return lines, nil
	}
	var all struct {
		Plan      stepNode
		Execution *float64 `json:"Execution Time,omitempty"`
	}
	var err error
	if all.Plan, err = e.json(root); err != nil {
		return nil, err
	}
	if all.Plan.Steps = explanation; !e.NoSummary {
		all.Execution = new(milliseconds(root.Time))
	}
	text, err := json.MarshalIndent([]any{all}, "", "  ")
	return []string{string(text)}, err
}

// node returns a step without those below it.
func (e stepTree) node(s *execute.Step) stepNode {
	n := stepNode{
		Type: s.Name, Part: s.Part, Rows: math.Round(100*float64(s.Rows)/float64(s.Loops)) / 100, Loops: s.Loops,
		Shards: len(s.Shards), Bytes: s.Bytes, Sent: s.Sent, SQL: s.SQL,
	}
	if !e.NoTiming {
		n.Total = new(milliseconds(s.Time / time.Duration(s.Loops)))
		n.Startup = n.Total
	}
	return n
}

// text returns the lines of a step and of those below it. more stands below its first line.
func (e stepTree) text(s *execute.Step, more []string) []string {
	n, times := e.node(s), ""
	if n.Part > 0 {
		n.Type += " on part " + strconv.Itoa(n.Part)
	}
	if n.Total != nil {
		times = fmt.Sprintf("time=%.3f..%.3f ", *n.Startup, *n.Total)
	}
	lines := []string{fmt.Sprintf("%s  (actual %srows=%s loops=%d)", n.Type, times, strconv.FormatFloat(n.Rows, 'f', -1, 64), n.Loops)}
	for _, line := range more {
		lines = append(lines, "  "+line)
	}
	lines = append(lines, fmt.Sprintf("  Shard Count: %d  Bytes: %d  Bytes Sent: %d", n.Shards, n.Bytes, n.Sent))
	for _, sql := range n.SQL {
		lines = append(lines, "  SQL: "+strings.ReplaceAll(sql, "\n", " "))
	}
	for _, step := range s.Steps {
		lines = appendBelow(lines, e.text(step, nil))
	}
	if s.Plan != nil {
		lines = appendBelow(lines, ShardPlan{e.name(s.PlanOf), s.Plan}.text())
	}
	return lines
}

// json returns a step with those below it.
func (e stepTree) json(s *execute.Step) (stepNode, error) {
	n := e.node(s)
	for _, step := range s.Steps {
		below, err := e.json(step)
		if err != nil {
			return n, err
		}
		below.Relationship = "Member"
		n.Plans = append(n.Plans, below)
	}
	if s.Plan == nil {
		return n, nil
	}
	plans, err := ShardPlan{e.name(s.PlanOf), s.Plan}.json()
	for _, p := range plans {
		n.Plans = append(n.Plans, p.Plan)
	}
	return n, err
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
