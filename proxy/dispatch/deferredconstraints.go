package dispatch

import (
	"context"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// A deferred trigger fires at COMMIT, which is too late to write the entries of the rows that it changes. So the proxy has it fire just before.

// BeforeCommit does what the transaction has deferred, as far as other shards have to know of it.
func (s *settler) BeforeCommit(ctx context.Context) error {
	if err := s.BringLate(ctx); err != nil {
		return err
	}
	return s.fireDeferred(ctx)
}

// fireDeferred fires the triggers that wait for the end of the transaction.
func (s *settler) fireDeferred(ctx context.Context) error {
	if !s.mayHaveDeferred() {
		return nil
	}
	return s.Firing(ctx, func() error { return s.Control.RunOnLanes(session.FireDeferred) })
}

// mayHaveDeferred reports whether triggers may be waiting that have something to report.
func (s *settler) mayHaveDeferred() bool {
	return s.Tx.Reported && s.Tx.Open && !s.Tx.Failed && s.CurrentSchema().Defers()
}

// Firing runs set, which is a SET CONSTRAINTS, and settles what the triggers change that fire then.
func (s *settler) Firing(ctx context.Context, set func() error) error {
	if !s.mayHaveDeferred() {
		return set()
	}
	given := s.Client.Given()
	s.Stmt.Entries, s.Stmt.Met, s.Stmt.Conflicts, s.Stmt.Once = router.Entries{}, session.RowConflicts{}, nil, nil // of the statement before
	s.Stmt.Reports, s.Stmt.Sole, s.Stmt.Unanswered = true, false, given
	return s.settle(ctx, set(), given, func(*wire.Error) {})
}
