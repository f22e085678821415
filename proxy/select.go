package proxy

import (
	"context"
	"slices"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// boundQuery binds a query that is part of a statement. Its parameters are some of those in of. types are the types of
// all parameters of the statement.
func (s *finisher) boundQuery(q *router.Query, of *boundPortal, types []byte) (*boundPortal, error) {
	body, err := of.message.With([]byte{0, 0}, q.Params, nil, []byte{0, 0}) // no names, and rows as text
	if err != nil {
		return nil, asProtocol(err)
	}
	b := &boundPortal{statement: &backend.Statement{SQL: q.SQL, Types: portable(subset(types, q.Params))}}
	if b.message, err = wire.ParseBind(body); err != nil {
		return nil, asProtocol(err)
	}
	b.message.Types = b.statement.Types
	return b, nil
}

// planOwn plans SQL of the proxy's own, and finds its shards.
func (s *finisher) planOwn(ctx context.Context, sql string, params *wire.Bind) (*router.Query, []topology.ShardID, error) {
	for {
		var scratch router.Scratch
		t, err := s.cluster.router.Template(s.stmt.snap, s.parameters.env, sql, &scratch)
		if err != nil {
			return nil, nil, err
		}
		q := &router.Query{Template: t, SQL: sql, Literals: scratch.Literals}
		shards, err := s.shardsOfQuery(q, params)
		if !looksUp(err) {
			return q, shards, err
		}
		if err := s.planner.lookUp(ctx); err != nil {
			return nil, nil, err
		}
	}
}

// shardsOfQuery gives the shards for a query that is part of a statement.
func (s *finisher) shardsOfQuery(q *router.Query, params *wire.Bind) ([]topology.ShardID, error) {
	switch t := q.Template; {
	case t.Reason != nil && (t.Kind == router.Reject || t.Kind == router.Syntax):
		return nil, t.Reason
	case t.Kind == router.Keyed, t.Kind == router.Insert:
		args := router.Args{SQL: q.SQL, Literals: q.Literals, Params: params, Foreign: s.parameters.foreign, IgnoresHold: s.ignoresHold, Entries: &s.stmt.entries}
		shards, refused := t.Route(s.stmt.snap, &args, nil)
		if refused != nil {
			return nil, refused
		}
		return shards, nil
	case t.Kind == router.Scatter:
		return slices.Clone(s.planner.everyShard()), nil
	case t.Kind == router.All:
		shards, err := s.planner.allShards()
		return slices.Clone(shards), err
	case t.First:
		return []topology.ShardID{0}, nil
	}
	return []topology.ShardID{s.backends.anyShard()}, nil
}

// selectRows runs a query whose rows the proxy itself needs, and gives the rows and their columns. The shards are claimed
// already.
func (s *finisher) selectRows(ctx context.Context, q *router.Query, bound *boundPortal, shards []topology.ShardID) (*pulledRows, []wire.Field, error) {
	w := &finishing{t: q.Template, shards: shards, sql: q.SQL, bound: bound, into: &pulledRows{}, bounds: s.quota.pullBounds()}
	w.into.bounds = &w.bounds
	var err error
	if len(shards) > 1 && q.Template.Finishes() {
		err = s.run(ctx, w)
	} else if err = s.pullResult(ctx, w, q); err != nil {
		err = s.several.giveUp(ctx, w, err)
	}
	if err != nil {
		return nil, nil, err
	}
	fields, err := wire.RowDescription(w.answer[5:])
	return w.into, fields, err
}

// pullResult collects the rows of a query from its shards, one shard after another.
func (s *finisher) pullResult(ctx context.Context, w *finishing, q *router.Query) error {
	parts, err := s.several.parts(q.Template, w.shards, q.SQL, w.bound)
	if err != nil {
		return err
	}
	for i, p := range parts {
		l, err := s.backends.lane(ctx, p.shard)
		if err != nil {
			return err
		}
		w.lanes = append(w.lanes, l)
		if q.Template.Write && !q.Template.Private {
			l.writes(router.Keys{})
		}
		s.several.beforeNumbers(l, q.Template)
		l.restore = noPosition
		if i == 0 {
			s.answers.ask(l, roundTripSettings, bindNothing)
			s.answers.askDescription(l, p.statement, parseHidden)
		} else {
			s.answers.sendParse(l, p.statement, parseHidden)
		}
		l.pulls = append(l.pulls[:0], w.into)
		l.runOwn(p.statement.Name, p.bind, executePull)
		if err := s.answers.push(l); err != nil {
			return err
		}
	}
	for i, l := range w.lanes {
		err := s.answers.receive(l)
		l.pulls, l.restore = nil, nil
		if err == nil && i == 0 {
			w.answer = l.described
			err = checkRoundTrips(l.rows, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
