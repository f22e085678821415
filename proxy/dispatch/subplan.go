package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/execute"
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
		shards, err := s.shardsOfNested(planned, q.Bind)
		if err == nil {
			st := &execute.Statement{
				Template: planned.Template, Plan: router.Run{}, SQL: planned.SQL, Shards: shards, Prepared: q.Prepared, Bind: q.Bind, Nested: true,
			}
			if !s.locate.FitsOneShard(st.Template, shards) && (!q.Query || len(shards) > 1) {
				err = s.plan(st, router.Use{})
			}
			return &statement{
				Dispatcher: s, Statement: st, cancels: s.client.CancelCount(), literals: planned.Literals,
				query: q.Query && len(st.Template.Effects.Reservations) == 0,
			}, err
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

func (s *Dispatcher) shardsOfNested(q *router.Planned, params *wire.Bind) ([]topology.ShardID, error) {
	switch t := q.Template; {
	case t.Refusal.Reason != nil && (t.Kind == router.Reject || t.Kind == router.Syntax || t.Kind == router.Script):
		return nil, t.Refusal.Reason
	case t.Kind == router.Keyed, t.Kind == router.Insert:
		args := router.Args{
			SQL: q.SQL, Literals: q.Literals, Params: params, Foreign: s.params.Foreign, IgnoresHold: s.client.IgnoresHold, Entries: &s.stmt.Entries,
		}
		shards, refused := t.Route(s.stmt.Snap, &args, nil)
		if refused != nil {
			return nil, refused
		}
		return shards, nil
	case t.Kind == router.Scatter:
		return slices.Clone(s.branches.Map.EveryShard()), nil
	case t.Kind == router.All:
		shards, err := s.branches.Map.AllShards()
		return slices.Clone(shards), err
	case t.Traits.First:
		return []topology.ShardID{0}, nil
	}
	return []topology.ShardID{s.branches.Home.AnyShard()}, nil
}

// RunNested plans and runs a statement within the client's write, by the same operators as if the client had sent it. The result is its command tag.
func (s *Dispatcher) RunNested(ctx context.Context, q execute.Nested, out *execute.Sink) (string, error) {
	for {
		st, err := s.nest(ctx, q)
		if err != nil {
			return "", err
		}
		st.inWrite, st.checked = true, true
		tag, err := execute.Run(ctx, st, st.Statement, out)
		if err != nil {
			return "", err
		}
		if again, err := s.locate.RanInVain(ctx, st.Template, st.Shards, tag); !again {
			return tag, err
		}
	}
}
