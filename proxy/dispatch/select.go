package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// planOwn plans SQL of the proxy's own, and finds its shards.
func (s *Finisher) planOwn(ctx context.Context, sql string, params *wire.Bind) (*router.Query, []topology.ShardID, error) {
	for {
		var scratch router.Scratch
		t, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, sql, &scratch)
		if err != nil {
			return nil, nil, err
		}
		q := &router.Query{Template: t, SQL: sql, Literals: scratch.Literals}
		shards, err := s.shardsOfQuery(q, params)
		if !session.LooksUp(err) {
			return q, shards, err
		}
		if err := s.Planner.LookUp(ctx); err != nil {
			return nil, nil, err
		}
	}
}

// shardsOfQuery gives the shards for a query that is part of a statement.
func (s *Finisher) shardsOfQuery(q *router.Query, params *wire.Bind) ([]topology.ShardID, error) {
	switch t := q.Template; {
	case t.Refusal.Reason != nil && (t.Kind == router.Reject || t.Kind == router.Syntax):
		return nil, t.Refusal.Reason
	case t.Kind == router.Keyed, t.Kind == router.Insert:
		args := router.Args{SQL: q.SQL, Literals: q.Literals, Params: params, Foreign: s.Parameters.Foreign, IgnoresHold: s.IgnoresHold, Entries: &s.Stmt.Entries}
		shards, refused := t.Route(s.Stmt.Snap, &args, nil)
		if refused != nil {
			return nil, refused
		}
		return shards, nil
	case t.Kind == router.Scatter:
		return slices.Clone(s.Planner.EveryShard()), nil
	case t.Kind == router.All:
		shards, err := s.Planner.AllShards()
		return slices.Clone(shards), err
	case t.Traits.First:
		return []topology.ShardID{0}, nil
	}
	return []topology.ShardID{s.Backends.AnyShard()}, nil
}

// selectRows runs a query whose rows the proxy itself needs, and gives the rows and their columns. The shards are claimed
// already.
func (s *Finisher) selectRows(ctx context.Context, q *router.Query, bound *session.BoundPortal, shards []topology.ShardID) (*session.PulledRows, []wire.Field, error) {
	w := &Finishing{T: q.Template, Shards: shards, SQL: q.SQL, Bound: bound, into: &session.PulledRows{}, bounds: s.Quota.PullBounds()}
	w.into.Bounds = &w.bounds
	var err error
	if len(shards) > 1 && q.Template.Finishes() {
		err = s.Run(ctx, w)
	} else if err = s.pullResult(ctx, w, q); err != nil {
		err = s.several.giveUp(ctx, w, err)
	}
	if err != nil {
		return nil, nil, err
	}
	fields, err := wire.RowDescription(w.Answer[5:])
	return w.into, fields, err
}

// pullResult collects the rows of a query from its shards, one shard after another.
func (s *Finisher) pullResult(ctx context.Context, w *Finishing, q *router.Query) error {
	parts, err := s.several.Fragments(q.Template, w.Shards, q.SQL, w.Bound)
	if err != nil {
		return err
	}
	for i, p := range parts {
		l, err := s.Backends.Lane(ctx, p.Shard)
		if err != nil {
			return err
		}
		w.lanes = append(w.lanes, l)
		if q.Template.Traits.Write && !q.Template.Traits.Private {
			l.Writes(router.Keys{})
		}
		s.several.BeforeNumbers(l, q.Template)
		l.Restore = noPosition
		if i == 0 {
			s.Answers.Ask(l, roundTripSettings, session.BindNothing)
			s.Answers.AskDescription(l, p.statement, session.ParseHidden)
		} else {
			s.Answers.SendParse(l, p.statement, session.ParseHidden)
		}
		l.Pulls = append(l.Pulls[:0], w.into)
		l.RunOwn(p.statement.Name, p.bind, session.ExecutePull)
		if err := s.Answers.Push(l); err != nil {
			return err
		}
	}
	for i, l := range w.lanes {
		err := s.Answers.Receive(l)
		l.Pulls, l.Restore = nil, nil
		if err == nil && i == 0 {
			w.Answer = l.Described
			err = checkRoundTrips(l.Rows, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
