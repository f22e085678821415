package constraints

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/firing"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// TryUpsert is execute.Conflicts.Try. nested says that the statement is a step of another one.
func (s *Settler) TryUpsert(ctx context.Context, nested bool, write func() (string, error)) (tag string, taken bool, err error) {
	defer s.stmt.HoldAnswer()()
	defer s.stmt.BeginPart()()
	s.changes.upserts = true
	defer func() { s.changes.upserts = false }()
	tag, err = s.tx.Savepointed(false, func() (string, error) {
		tag, err := write()
		return tag, s.settle(ctx, err, s.stmt.Attempt.Start, func(*wire.Error) {})
	})
	if taken = !s.changes.upserts && attempt.IsUndone(err); taken {
		s.triggers.fired, s.changes.met = firing.Log{}, rowConflicts{}
	} else {
		s.changes.reports = nested // the outer statement may write more
	}
	return tag, taken, err
}

// SettleWrite is execute.Conflicts.Settle.
func (s *Settler) SettleWrite(ctx context.Context, write func() error) error {
	s.stmt.Args.Keys, s.changes.reports = router.Keys{More: true}, true
	err := write()
	if err == nil {
		err = s.fanout.SyncOpen()
	}
	if err == nil {
		err = s.settle(ctx, nil, s.stmt.Attempt.Start, func(*wire.Error) {})
		s.changes.reports = true
	}
	return err
}

// PlaceRows is execute.Conflicts.PlaceRows.
func (s *Settler) PlaceRows(ctx context.Context, rows int, alone func(row int) (execute.Fragment, error)) ([]topology.ShardID, error) {
	if err := s.settle(ctx, nil, s.stmt.Attempt.Start, func(*wire.Error) {}); err != nil { // what the statement has changed so far must stay
		return nil, err
	}
	placed, refusals := make([]topology.ShardID, rows), s.stmt.History.Retries
	s.stmt.Args.Keys = router.Keys{More: true}
	_, err := s.tx.Savepointed(true, func() (_ string, err error) {
		for row := 0; row < rows && err == nil; row++ {
			s.stmt.Entries, s.stmt.History.Retries = router.Entries{ByRow: true}, attempt.Retries{Taken: s.stmt.History.Retries.Taken}
			placed[row], err = s.placeRow(ctx, func() (execute.Fragment, error) { return alone(row) })
		}
		return "", err
	})
	refusals.Taken = s.stmt.History.Retries.Taken
	s.stmt.Entries, s.stmt.History.Retries, s.changes.reports = router.Entries{ByRow: true, Met: map[topology.KeyHash][]router.Entry{}}, refusals, true
	if err != nil {
		return nil, err
	}
	return placed, nil
}

// placeRow inserts one row, again and again until it is on the right shard.
func (s *Settler) placeRow(ctx context.Context, alone func() (execute.Fragment, error)) (topology.ShardID, error) {
	for {
		p, err := alone()
		if err == nil {
			_, err = s.tx.Savepointed(false, func() (string, error) { return "", s.tryRow(ctx, p) })
		}
		if !attempt.LooksUp(err) && !attempt.IsUndone(err) {
			return p.Shard, err
		}
		if again, err := s.locate.Retry(ctx, err); !again {
			return 0, err
		}
	}
}

// tryRow runs the statement of one row, and writes its entries.
func (s *Settler) tryRow(ctx context.Context, p execute.Fragment) error {
	s.changes.reports = true
	defer func() {
		s.triggers.fired, s.changes.met, s.triggers.depth = firing.Log{}, rowConflicts{}, 0
	}()
	return s.settle(ctx, s.fanout.RunHidden(ctx, p), s.stmt.Attempt.Start, func(*wire.Error) {})
}
