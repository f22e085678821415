package dispatch

import (
	"context"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Which row a new row of INSERT … ON CONFLICT meets may depend on the rows before it, and on values that only a shard can compute. If rows went to
// wrong shards (router.Entries.ByRow), a trial inserts them one by one, and notes the shard on which each one ends. The trial is rolled back. Then each
// shard gets all its rows in one statement: so PostgreSQL itself refuses to update a row twice.

// insertByRow runs an INSERT … VALUES whose rows need the trial.
func (s *Writer) insertByRow(ctx context.Context, w *Finishing) error {
	return s.transact(ctx, w, w.Shards, func() (string, error) {
		if err := s.placeValues(ctx, w.T, w.Bound); err != nil {
			return "", s.several.EndOwn(ctx, err)
		}
		return s.insertPlaced(ctx, w)
	})
}

// insertPlaced runs an INSERT … VALUES whose rows go to the shards in Entries.Placed.
func (s *Writer) insertPlaced(ctx context.Context, w *Finishing) (string, error) {
	parts, err := s.partsOf(w)
	if s.Stmt.Entries.Placed = nil; err != nil {
		return "", err
	}
	return s.several.writeParts(ctx, w.T, parts)
}

// placeValues sets Entries.Placed for the INSERT … VALUES of Statement.Args.
func (s *Writer) placeValues(ctx context.Context, t *router.Template, bind *session.BoundPortal) error {
	args := s.Stmt.Args // errands of triggers change them
	args.Keys, args.Homes = router.Keys{}, nil
	pieces, refused := t.Singly(&args)
	if refused != nil {
		return refused
	}
	placed, err := s.several.placeRows(ctx, len(pieces), func(row int) (Part, error) {
		if pieces[row].Shard, refused = t.RouteRow(s.Stmt.Snap, &args, row); refused != nil {
			return Part{}, refused
		}
		return piecePart(pieces[row], bind)
	})
	s.Stmt.Args, s.Stmt.Entries.Placed = args, placed
	return err
}

// placeFed gives the shards for the rows of a query. keys are as for allotRows.
func (s *Writer) placeFed(ctx context.Context, w *feeding, row *rowParams, keys []byte) ([]topology.ShardID, error) {
	left, at := slices.Clone(w.rows.Columns), -1
	args := router.Args{Params: row, Foreign: s.Parameters.Foreign, IgnoresHold: true, Entries: &s.Stmt.Entries}
	return s.several.placeRows(ctx, w.rows.Rows, func(number int) (Part, error) {
		if number > at {
			at = number
			row.next(left, &keys)
		}
		shards, refused := w.f.Route(s.Stmt.Snap, &args, nil)
		if refused != nil {
			return Part{}, refused
		}
		a := &allotted{shard: shards[0]}
		a.Append(row.values...)
		return w.part(a)
	})
}

// placeRows runs the trial, and gives the shard of each row. alone gives the statement for one row, and its shard by Statement.Entries.
func (s *settler) placeRows(ctx context.Context, rows int, alone func(row int) (Part, error)) ([]topology.ShardID, error) {
	if err := s.settle(ctx, nil, s.Stmt.Unanswered, func(*wire.Error) {}); err != nil { // what the statement has changed so far must stay
		return nil, err
	}
	placed, refusals := make([]topology.ShardID, rows), s.Stmt.Refusals
	s.Stmt.Args.Keys = router.Keys{More: true}
	_, err := s.savepointed(true, func() (_ string, err error) {
		for row := 0; row < rows && err == nil; row++ {
			s.Stmt.Entries, s.Stmt.Refusals = router.Entries{ByRow: true}, session.Refusals{Taken: s.Stmt.Refusals.Taken}
			placed[row], err = s.placeRow(ctx, func() (Part, error) { return alone(row) })
		}
		return "", err
	})
	refusals.Taken = s.Stmt.Refusals.Taken
	s.Stmt.Entries, s.Stmt.Refusals, s.Stmt.Tells = router.Entries{ByRow: true, Met: map[topology.KeyHash][]router.Entry{}}, refusals, true
	if err != nil {
		return nil, err
	}
	return placed, nil
}

// placeRow inserts one row, again and again until it is on the right shard.
func (s *settler) placeRow(ctx context.Context, alone func() (Part, error)) (topology.ShardID, error) {
	for {
		p, err := alone()
		if err == nil {
			_, err = s.savepointed(false, func() (string, error) { return "", s.tryRow(ctx, p) })
		}
		if !session.LooksUp(err) && !session.IsUndone(err) {
			return p.Shard, err
		}
		if again, err := s.Planner.Retry(ctx, err); !again {
			return 0, err
		}
	}
}

// tryRow runs the statement of one row, and writes its entries.
func (s *settler) tryRow(ctx context.Context, p Part) error {
	s.Stmt.Tells = true
	defer func() { s.Stmt.Errands, s.Stmt.Once, s.Stmt.Met, s.Stmt.Depth = nil, nil, session.MetRows{}, 0 }()
	return s.settle(ctx, s.runHidden(ctx, p), s.Stmt.Unanswered, func(*wire.Error) {})
}

// rehearse runs parts only to see whether they fail, and takes back what they have done.
func (s *sender) rehearse(ctx context.Context, parts []Part) error {
	if len(parts) == 0 {
		return nil
	}
	_, err := s.savepointed(true, func() (_ string, err error) {
		for i := 0; i < len(parts) && err == nil; i++ {
			err = s.runHidden(ctx, parts[i])
		}
		return "", err
	})
	if session.IsUndone(err) { // the statement itself will meet the same, and then run again
		return nil
	}
	return err
}

// runHidden runs a write on one shard. The client gets no rows.
func (s *sender) runHidden(ctx context.Context, p Part) error {
	l, err := s.dispatch(ctx, p, true, false, false)
	if err == nil {
		_, err = s.gather([]*session.Lane{l})
	}
	return s.EndOwn(ctx, err)
}
