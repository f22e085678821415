package dispatch

import (
	"context"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file implements execute.Conflicts.

// Try implements execute.Conflicts.
func (s *statement) Try(ctx context.Context, write func() (string, error)) (tag string, taken bool, err error) {
	hold, unanswered := s.Client.Hold, s.Stmt.Unanswered
	s.Client.Hold, s.Stmt.Tries, s.Stmt.Unanswered = holdMax, true, s.Client.Given() // the rows of an outer statement stay
	defer func() { s.Client.Hold, s.Stmt.Tries, s.Stmt.Unanswered = hold, false, unanswered }()
	tag, err = s.savepointed(false, func() (string, error) {
		tag, err := write()
		return tag, s.settle(ctx, err, s.Stmt.Unanswered, func(*wire.Error) {})
	})
	if taken = !s.Stmt.Tries && session.IsUndone(err); taken {
		s.Stmt.Deferred, s.Stmt.Once, s.Stmt.Met = nil, nil, session.RowConflicts{}
	} else {
		s.Stmt.Reports = s.Nested // the outer statement may write more
	}
	return tag, taken, err
}

// Settle implements execute.Conflicts.
func (s *statement) Settle(ctx context.Context, write func() error) error {
	s.Stmt.Args.Keys, s.Stmt.Reports = router.Keys{More: true}, true
	err := write()
	if err == nil {
		err = s.SyncLanes()
	}
	if err == nil {
		err = s.settle(ctx, nil, s.Stmt.Unanswered, func(*wire.Error) {})
		s.Stmt.Reports = true
	}
	return err
}

// PlaceRows implements execute.Conflicts.
func (s *settler) PlaceRows(ctx context.Context, rows int, alone func(row int) (execute.Fragment, error)) ([]topology.ShardID, error) {
	if err := s.settle(ctx, nil, s.Stmt.Unanswered, func(*wire.Error) {}); err != nil { // what the statement has changed so far must stay
		return nil, err
	}
	placed, refusals := make([]topology.ShardID, rows), s.Stmt.Refusals
	s.Stmt.Args.Keys = router.Keys{More: true}
	_, err := s.savepointed(true, func() (_ string, err error) {
		for row := 0; row < rows && err == nil; row++ {
			s.Stmt.Entries, s.Stmt.Refusals = router.Entries{ByRow: true}, session.Refusals{Taken: s.Stmt.Refusals.Taken}
			placed[row], err = s.placeRow(ctx, func() (execute.Fragment, error) { return alone(row) })
		}
		return "", err
	})
	refusals.Taken = s.Stmt.Refusals.Taken
	s.Stmt.Entries, s.Stmt.Refusals, s.Stmt.Reports = router.Entries{ByRow: true, Met: map[topology.KeyHash][]router.Entry{}}, refusals, true
	if err != nil {
		return nil, err
	}
	return placed, nil
}

// placeRow inserts one row, again and again until it is on the right shard.
func (s *settler) placeRow(ctx context.Context, alone func() (execute.Fragment, error)) (topology.ShardID, error) {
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
func (s *settler) tryRow(ctx context.Context, p execute.Fragment) error {
	s.Stmt.Reports = true
	defer func() { s.Stmt.Deferred, s.Stmt.Once, s.Stmt.Met, s.Stmt.Depth = nil, nil, session.RowConflicts{}, 0 }()
	return s.settle(ctx, s.runHidden(ctx, p), s.Stmt.Unanswered, func(*wire.Error) {})
}

// rehearse runs parts only to see whether they fail, and takes back what they have done.
func (s *sender) rehearse(ctx context.Context, parts []execute.Fragment) error {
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
func (s *sender) runHidden(ctx context.Context, p execute.Fragment) error {
	l, err := s.dispatch(ctx, p, true, false, false)
	if err == nil {
		_, err = s.gather([]*session.Lane{l})
	}
	return s.EndOwn(ctx, err)
}
