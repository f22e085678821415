package constraints

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/firing"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/settings"
	"shardproxy/wire"
)

// Settler does the work that shards report after a statement: entries of global indexes, keys, and deferred statements of triggers.
type Settler struct {
	cluster  *cluster.Cluster
	out      *output.Output
	client   *clients.Client
	round    *attempt.Round
	stmt     *attempt.Statement
	params   *parameters.Parameters
	branches *branch.Set
	tx       *branch.Transaction
	fanout   *fanout.Sender
	settings *settings.Keeper
	locate   *locate.Locator

	deferredStatement func(context.Context, []byte) error // runs one as the shard has reported it

	// Of the current attempt.
	changes  changes
	triggers triggers
	rights   rights

	// Of the current round.
	mustReport  bool // it runs again, as it changes global indexes which its plan does not know of: see changes.reports
	reportsKeys bool // its statements report keys that they refer to: see router.Effects.Refers

	open openWork
}

// New returns the Settler of a session.
func New(
	client *clients.Client, round *attempt.Round, stmt *attempt.Statement, params *parameters.Parameters, branches *branch.Set, sender *fanout.Sender,
	keeper *settings.Keeper, locator *locate.Locator, deferredStatement func(context.Context, []byte) error,
) *Settler {
	return &Settler{
		cluster: client.Cluster, out: &client.Out, client: client, round: round, stmt: stmt, params: params, branches: branches, tx: branches.Tx,
		fanout: sender, settings: keeper, locate: locator, deferredStatement: deferredStatement,
	}
}

// Atomically runs f, which gives a command tag, in the open transaction or else in a new one. The new one ends here in
// the simple protocol, and at the next Sync in the extended protocol. watch may be nil.
func (s *Settler) Atomically(ctx context.Context, watch *locate.RowWatch, statement func() (string, error)) (string, error) {
	f := func() (string, error) {
		s.triggers.fired, s.changes.met = firing.Log{}, rowConflicts{} // of an earlier attempt
		if s.mayRunAgain() {
			defer s.stmt.HoldAnswer()()
		}
		given := s.out.Position()
		tag, err := s.SparingCopies(statement)
		if s.changes.reports {
			err = s.settle(ctx, err, given, func(*wire.Error) {})
		}
		if err == nil {
			err = s.OwnError(s.settings.Agree())
		}
		return tag, err
	}
	f, s.stmt.Attempt.OwnsBlock = s.locate.CheckedAround(ctx, watch, f), s.stmt.Attempt.OnlyStatement && !s.tx.Open
	if s.tx.Open {
		return s.undoably(f)
	}
	if err := s.tx.BeginImplicit(); err != nil {
		return "", err
	}
	tag, err := "", s.branches.EnterAll()
	if err == nil {
		tag, err = s.undoably(f)
	}
	return s.EndStatementBlock(ctx, tag, err)
}

// EndStatementBlock ends the transaction that the proxy has opened for one statement, which has given a command tag or an error.
func (s *Settler) EndStatementBlock(ctx context.Context, tag string, err error) (string, error) {
	switch {
	case s.stmt.MayRepeat(err) && !attempt.IsUndone(err):
		if e := s.tx.Rollback(); e != nil {
			return "", e
		}
		return "", err
	case s.stmt.Extended:
		return tag, err
	case err != nil:
		if err = s.fanout.ReportError(err); err != nil {
			return "", err
		}
		if err = s.tx.Rollback(); err != nil {
			return "", err
		}
		return "", lane.ErrSent
	}
	if err := s.BeforeCommit(ctx); err != nil {
		_ = s.tx.Rollback()
		return "", err
	}
	return tag, s.tx.Commit(ctx)
}

// FinishImplicit ends the transaction if the client has not opened it.
func (s *Settler) FinishImplicit(ctx context.Context) error {
	if s.tx.Open && s.tx.Implicit {
		if err := s.BeforeCommit(ctx); err != nil {
			_ = s.tx.Rollback()
			return err
		}
	}
	return s.tx.EndImplicit(ctx)
}

// mayRunAgain reports whether the current statement runs on an assumption that may turn out wrong.
func (s *Settler) mayRunAgain() bool {
	return len(s.changes.conflicts) > 0 || s.stmt.Attempt.Reserves || s.changes.keysFirst || s.meetsCopies()
}

// undoably runs f, which is a whole statement. If it has to run again, all shards return to where they were.
func (s *Settler) undoably(f func() (string, error)) (string, error) {
	if s.stmt.Attempt.OnlyStatement || s.stmt.Attempt.Savepoints > 0 || !s.mayRunAgain() {
		return f()
	}
	return s.tx.Savepointed(false, f)
}
