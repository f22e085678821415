package session

import (
	"context"

	"shardproxy/router"
	"shardproxy/wire"
)

// A deferred trigger fires at COMMIT, which is too late to write the entries of the rows that it changes. So the proxy has it fire just before.

// beforeCommit does what the transaction has deferred, as far as other shards have to know of it.
func (s *settler) beforeCommit(ctx context.Context) error {
	if err := s.bringLate(ctx, true); err != nil {
		return err
	}
	return s.fireDeferred(ctx)
}

// fireDeferred fires the triggers that wait for the end of the transaction.
func (s *settler) fireDeferred(ctx context.Context) error {
	if !s.mayHaveDeferred() {
		return nil
	}
	return s.firing(ctx, func() error { return s.control.runOnLanes(fireDeferred) })
}

// mayHaveDeferred reports whether triggers may be waiting that have something to report.
func (s *settler) mayHaveDeferred() bool {
	return s.tx.reported && s.tx.Open && !s.tx.Failed && s.currentSchema().Defers()
}

// firing runs set, which is a SET CONSTRAINTS, and settles what the triggers change that fire then.
func (s *settler) firing(ctx context.Context, set func() error) error {
	if !s.mayHaveDeferred() {
		s.stmt.changes.reports = len(s.tx.wanted) > 0 // bringLate has looked for these keys: a violation is final, and the round must not run again
		defer func() { s.stmt.changes.reports = false }()
		return s.ownError(set())
	}
	given := s.out.Position()
	s.stmt.triggers.fired.NextStatement()
	s.stmt.entries, s.stmt.changes.met, s.stmt.changes.conflicts = router.Entries{}, rowConflicts{}, nil // of the statement before
	s.stmt.changes.reports, s.stmt.attempt.onlyStatement, s.stmt.attempt.start = true, false, given
	return s.settle(ctx, set(), given, func(*wire.Error) {})
}
