package session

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

// traceText adds a text that the client has sent to the trace of the round.
func (s *planner) traceText(sql string) {
	if s.cluster.Config.Tracer != nil {
		s.traceStatement(sql, true)
	}
}

// traceBind is traceText for a prepared statement. Its comment names the caller of its first execution only.
func (s *planner) traceBind(p *prepared) {
	if s.cluster.Config.Tracer != nil {
		s.traceStatement(p.sql, !p.bound)
		p.bound = true
	}
}

func (s *planner) traceStatement(sql string, fresh bool) {
	t, std := &s.trace, s.parameters.env.StdStrings
	var caller tracing.Caller
	if fresh && !t.called {
		caller = callerOf(sql, std)
	}
	switch {
	case caller.Sampled():
		t.round = cmp.Or(t.round, &tracing.Round{Start: s.asked})
		t.round.Caller = caller
	case caller.Known():
		t.round = nil
	case !t.drawn && s.cluster.Config.Tracer.Draw():
		t.round = &tracing.Round{Start: s.asked}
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

// traceVisit notes that a lane is at work at this moment. The round is traced.
func (s *conversation) traceVisit(l *lane) *tracing.Visit {
	v := s.visit(l)
	if v.traced == nil {
		v.traced = &tracing.Visit{Shard: l.stats.Name, Start: time.Now()}
	}
	v.traced.End = time.Now()
	return v.traced
}

// endTrace passes the round to the tracer.
func (s *conversation) endTrace(end time.Time) {
	r := s.trace.round
	s.trace.round = nil
	r.End, r.User, r.Database, r.Shards = end, s.user.Name, s.cluster.Database(), len(s.visits)
	r.Operation = cmp.Or(r.Operation, "postgresql") // as OpenTelemetry names a span without an operation
	for _, v := range s.visits {
		if v.traced != nil && len(r.Visits) < tracing.VisitsMax {
			r.Visits = append(r.Visits, *v.traced)
		}
	}
	s.cluster.Config.Tracer.Record(r)
}
