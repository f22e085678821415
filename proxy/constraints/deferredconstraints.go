package constraints

import (
	"context"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// A deferred trigger fires at COMMIT, which is too late to write the entries of the rows that it changes. So the proxy has it fire just before.

// BeforeCommit does what the transaction has deferred, as far as other shards have to know of it.
func (s *Settler) BeforeCommit(ctx context.Context) error {
	if err := s.FindLateParents(ctx, true); err != nil {
		return err
	}
	return s.fireDeferred(ctx)
}

// SetConstraints runs SET CONSTRAINTS, which may check foreign keys and fire triggers.
func (s *Settler) SetConstraints(ctx context.Context, t *router.Template, sql string) error {
	if err := s.FindLateParents(ctx, false); err != nil {
		return err
	}
	given := s.out.Position()
	if err := s.firing(ctx, func() error { return s.settings.Set(ctx, t, sql) }); err != nil {
		return err
	}
	return s.stmt.Withhold(given, s.OwnError(s.followConstraints(ctx, &t.Utility.Constraints)))
}

// fireDeferred fires the triggers that wait for the end of the transaction.
func (s *Settler) fireDeferred(ctx context.Context) error {
	if !s.mayHaveDeferred() {
		return nil
	}
	return s.firing(ctx, func() error { return s.tx.RunOnAll(branch.FireDeferred) })
}

// mayHaveDeferred reports whether triggers may be waiting that have something to report.
func (s *Settler) mayHaveDeferred() bool {
	return s.open.reported && s.tx.Open && !s.tx.Failed && s.branches.Schema.Current().Defers()
}

// firing runs set, which is a SET CONSTRAINTS, and settles what the triggers change that fire then.
func (s *Settler) firing(ctx context.Context, set func() error) error {
	if !s.mayHaveDeferred() {
		s.changes.reports = len(s.open.wanted) > 0 // FindLateParents has looked for these keys: a violation is final, and the round must not run again
		defer func() { s.changes.reports = false }()
		return s.OwnError(set())
	}
	given := s.out.Position()
	s.triggers.fired.NextStatement()
	s.stmt.Entries, s.changes.met, s.changes.conflicts = router.Entries{}, rowConflicts{}, nil // of the statement before
	s.changes.reports, s.stmt.Attempt.OnlyStatement = true, false
	s.stmt.BeginAnswer()
	return s.settle(ctx, set(), given, func(*wire.Error) {})
}

// followConstraints is called after SET CONSTRAINTS: the proxy must know whether foreign keys across shards are deferred.
func (s *Settler) followConstraints(ctx context.Context, set *router.ConstraintsStmt) error {
	s.tx.Defers = s.tx.Defers || s.tx.Open && set.Deferred
	if !s.tx.Open || !s.stmt.Snap.Schema.HasKeys() {
		return nil
	}
	sql := globalindex.FollowConstraints(set.Names, set.Deferred)
	if _, err := s.fanout.RunEverywhere(ctx, sql); err != nil {
		return err
	}
	s.tx.Note(transaction.Logged{SQL: sql, Settings: s.params.Settings})
	return nil
}
