package clients

import (
	"cmp"
	"net/url"
	"slices"
	"time"

	"shardproxy/proxy/tracing"
	"shardproxy/router/sqltext"
)

// statementsMax bounds the number of different statements in the span of a round.
const statementsMax = 8

// trace says whether the current round is traced. The first statement decides by chance, and the first comment of a
// caller overrules that.
type trace struct {
	round         *tracing.Round // nil: it is not traced
	drawn, called bool
}

// TraceStatement adds a text of the client to the trace of the round. std is standard_conforming_strings. With fresh, a comment may name the caller.
func (c *Client) TraceStatement(sql string, std, fresh bool) {
	if c.Cluster.Config.Tracer == nil {
		return
	}
	t := &c.trace
	var caller tracing.Caller
	if fresh && !t.called {
		caller = callerOf(sql, std)
	}
	switch {
	case caller.Sampled():
		t.round = cmp.Or(t.round, &tracing.Round{Start: c.Asked})
		t.round.Caller = caller
	case caller.Known():
		t.round = nil
	case !t.drawn && c.Cluster.Config.Tracer.Draw():
		t.round = &tracing.Round{Start: c.Asked}
	}
	t.drawn, t.called = true, t.called || caller.Known()
	r := t.round
	if r == nil {
		return
	}
	for _, span := range sqltext.Split(sql, std, nil) {
		if len(r.Statements) == statementsMax {
			return
		}
		if word, shape := sqltext.Outline(sql[span.Start:span.End], std); !slices.Contains(r.Statements, shape) {
			r.Operation, r.Statements = cmp.Or(r.Operation, word), append(r.Statements, shape)
		}
	}
}

// callerOf returns the caller that a comment of sql names.
func callerOf(sql string, stdStrings bool) tracing.Caller {
	parent, state := sqltext.FindCaller(sql, stdStrings)
	if parent.End == 0 {
		return tracing.Caller{}
	}
	tracestate, _ := url.PathUnescape(sql[state.Start:state.End]) // the caller counts also without it
	return tracing.ParseCaller(sql[parent.Start:parent.End], tracestate)
}

// traceVisit notes that a branch is at work at this moment. The round is traced.
func (c *Client) traceVisit(by *Visitor) *tracing.Visit {
	v := c.visit(by)
	if v.traced == nil {
		v.traced = &tracing.Visit{Shard: by.Stats.Name, Start: time.Now()}
	}
	v.traced.End = time.Now()
	return v.traced
}

// endTrace passes the round to the tracer.
func (c *Client) endTrace(end time.Time) {
	r := c.trace.round
	c.trace.round = nil
	r.End, r.User, r.Database, r.Shards = end, c.User.Name, c.Cluster.Database(), len(c.visits)
	r.Operation = cmp.Or(r.Operation, "postgresql") // as OpenTelemetry names a span without an operation
	for _, v := range c.visits {
		if v.traced != nil && len(r.Visits) < tracing.VisitsMax {
			r.Visits = append(r.Visits, *v.traced)
		}
	}
	c.Cluster.Config.Tracer.Record(r)
}
