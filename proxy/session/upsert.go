package session

import (
	"context"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/firing"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file implements execute.Conflicts.

// Try implements execute.Conflicts.
func (s *statement) Try(ctx context.Context, write func() (string, error)) (tag string, taken bool, err error) {
	defer s.out.Hold(holdMax)()
	unanswered := s.stmt.attempt.start
	s.stmt.attempt.upserts = true
	s.beginAnswer() // the rows of an outer statement stay
	defer func() { s.stmt.attempt.upserts, s.stmt.attempt.start = false, unanswered }()
	tag, err = s.savepointed(false, func() (string, error) {
		tag, err := write()
		return tag, s.settle(ctx, err, s.stmt.attempt.start, func(*wire.Error) {})
	})
	if taken = !s.stmt.attempt.upserts && isUndone(err); taken {
		s.stmt.triggers.fired, s.stmt.changes.met = firing.Log{}, rowConflicts{}
	} else {
		s.stmt.changes.reports = s.Nested // the outer statement may write more
	}
	return tag, taken, err
}

// Settle implements execute.Conflicts.
func (s *statement) Settle(ctx context.Context, write func() error) error {
	s.stmt.args.Keys, s.stmt.changes.reports = router.Keys{More: true}, true
	err := write()
	if err == nil {
		err = s.syncLanes()
	}
	if err == nil {
		err = s.settle(ctx, nil, s.stmt.attempt.start, func(*wire.Error) {})
		s.stmt.changes.reports = true
	}
	return err
}

// PlaceRows implements execute.Conflicts.
func (s *settler) PlaceRows(ctx context.Context, rows int, alone func(row int) (execute.Fragment, error)) ([]topology.ShardID, error) {
	if err := s.settle(ctx, nil, s.stmt.attempt.start, func(*wire.Error) {}); err != nil { // what the statement has changed so far must stay
		return nil, err
	}
	placed, refusals := make([]topology.ShardID, rows), s.stmt.history.refusals
	s.stmt.args.Keys = router.Keys{More: true}
	_, err := s.savepointed(true, func() (_ string, err error) {
		for row := 0; row < rows && err == nil; row++ {
			s.stmt.entries, s.stmt.history.refusals = router.Entries{ByRow: true}, refusalCount{taken: s.stmt.history.refusals.taken}
			placed[row], err = s.placeRow(ctx, func() (execute.Fragment, error) { return alone(row) })
		}
		return "", err
	})
	refusals.taken = s.stmt.history.refusals.taken
	s.stmt.entries, s.stmt.history.refusals, s.stmt.changes.reports = router.Entries{ByRow: true, Met: map[topology.KeyHash][]router.Entry{}}, refusals, true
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
		if !looksUp(err) && !isUndone(err) {
			return p.Shard, err
		}
		if again, err := s.planner.retry(ctx, err); !again {
			return 0, err
		}
	}
}

// tryRow runs the statement of one row, and writes its entries.
func (s *settler) tryRow(ctx context.Context, p execute.Fragment) error {
	s.stmt.changes.reports = true
	defer func() {
		s.stmt.triggers.fired, s.stmt.changes.met, s.stmt.triggers.depth = firing.Log{}, rowConflicts{}, 0
	}()
	return s.settle(ctx, s.runHidden(ctx, p), s.stmt.attempt.start, func(*wire.Error) {})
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
	if isUndone(err) { // the statement itself will meet the same, and then run again
		return nil
	}
	return err
}

// runHidden runs a write on one shard. The client gets no rows.
func (s *sender) runHidden(ctx context.Context, p execute.Fragment) error {
	l, err := s.dispatch(ctx, p, true, false, false)
	if err == nil {
		_, err = s.gather([]*lane{l})
	}
	return s.endOwn(ctx, err)
}
