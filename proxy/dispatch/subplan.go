package dispatch

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Nest implements execute.Shards.
func (s *statement) Nest(ctx context.Context, q execute.Nested) (*execute.Statement, execute.Shards, error) {
	inner, err := s.nest(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	inner.inWrite, inner.portal, inner.cancels = s.inWrite || s.writes, s.portal, s.cancels
	_, isStep := s.Plan.(*router.Steps)
	inner.limited = s.limited || isStep && !s.Nested
	return inner.Statement, inner, nil
}

// RunNested plans and runs a statement within the client's write, by the same operators as if the client had sent it. The result is its command tag.
func (s *Dispatcher) RunNested(ctx context.Context, q execute.Nested, out *execute.Sink) (string, error) {
	for {
		st, err := s.nest(ctx, q)
		if err != nil {
			return "", err
		}
		if tag, err := st.runInWrite(ctx, out); err != attempt.ErrPlanAgain {
			return tag, err
		}
	}
}

// RunDeferred is RunNested for a deferred statement of a trigger, which the caller has routed. Nobody gets its rows.
// The error is attempt.ErrPlanAgain if the rows that it was to find may have left its shards.
func (s *Dispatcher) RunDeferred(ctx context.Context, r Routed, literals []router.Literal) error {
	q, err := execute.NewNested(&backend.Statement{SQL: r.SQL}, new(wire.Bind), nil, nil, lane.PlainResult)
	if err != nil {
		return err
	}
	q.Planned = &router.Planned{Template: r.Template, SQL: r.SQL, Literals: literals}
	st, err := s.stepOn(q, r.Shards)
	if err == nil {
		_, err = st.runInWrite(ctx, &execute.Sink{Rows: &rowbuf.Buffer{Gives: "rows of a trigger's statement", Bounds: new(s.quota.CollectBounds())}})
	}
	if err != nil {
		return err
	}
	return s.fanout.SyncOpen()
}

// nest plans a nested statement, and finds its shards.
func (s *Dispatcher) nest(ctx context.Context, q execute.Nested) (*statement, error) {
	for {
		planned := q.Planned
		if planned == nil {
			var scratch router.Scratch
			t, err := s.cluster.Router.Template(s.stmt.Snap, s.params.Env, q.Prepared.SQL, &scratch)
			if err != nil {
				return nil, err
			}
			planned = &router.Planned{Template: t, SQL: q.Prepared.SQL, Literals: scratch.Literals}
		}
		shards, err := s.shardsOfStep(planned, q.Bind)
		if err == nil {
			q.Planned = planned
			return s.stepOn(q, shards)
		}
		if !attempt.LooksUp(err) {
			return nil, err
		}
		if certain, err := s.locate.LookUp(ctx); err != nil {
			return nil, err
		} else if !certain { // it needs a plan without these values
			q.Planned = nil
		}
	}
}

// shardsOfStep routes a subplan with arguments of its own. The outer statement's shards change only if the subplan needs all shards.
func (s *Dispatcher) shardsOfStep(q *router.Planned, params *wire.Bind) ([]topology.ShardID, error) {
	if kind := q.Template.Kind; kind != router.Scatter && kind != router.All {
		defer func(outer []topology.ShardID) { s.stmt.Shards = outer }(s.stmt.Shards)
		s.stmt.Shards = nil
	}
	return s.locate.ByPlan(q.Template, &router.Args{
		SQL: q.SQL, Literals: q.Literals, Params: params, Foreign: s.params.Foreign, IgnoresHold: s.client.IgnoresHold, Entries: &s.stmt.Entries,
	})
}

// stepOn chooses the operators of a nested statement that is planned and routed.
func (s *Dispatcher) stepOn(q execute.Nested, shards []topology.ShardID) (*statement, error) {
	t := q.Planned.Template
	st := s.statementOf(t, shards, q.Planned.SQL, nil)
	st.Plan, st.Prepared, st.Bind, st.Nested = router.Run{}, q.Prepared, q.Bind, true
	st.literals, st.query = q.Planned.Literals, q.Query && len(t.Effects.Reservations) == 0
	if s.locate.FitsOneShard(t, shards) || q.Query && len(shards) <= 1 {
		return st, nil
	}
	return st, s.plan(st.Statement, router.Use{})
}

func (s *statement) runInWrite(ctx context.Context, out *execute.Sink) (string, error) {
	s.inWrite, s.checked = true, true
	tag, err := execute.Run(ctx, s, s.Statement, out)
	if err != nil {
		return "", err
	}
	if again, err := s.locate.RanInVain(ctx, s.Template, s.Shards, tag); !again {
		return tag, err
	}
	return "", attempt.ErrPlanAgain
}
