package session

import (
	"context"

	"shardproxy/proxy/firing"
	"shardproxy/wire"
)

// settler does the work that shards report after a statement: entries of global indexes, keys, deferred statements of triggers, numbers from sequences.
type settler struct {
	sender
	sequences         *sequences
	deferredStatement func(context.Context, []byte) error // several.runDeferredText, the only call to a higher layer
}

// atomically runs f, which gives a command tag, in the open transaction or else in a new one. The new one ends here in
// the simple protocol, and at the next Sync in the extended protocol. watch may be nil.
func (s *settler) atomically(ctx context.Context, watch *rowWatch, statement func() (string, error)) (string, error) {
	f := func() (string, error) {
		s.stmt.triggers.fired, s.stmt.changes.met = firing.Log{}, rowConflicts{} // of an earlier attempt
		if len(s.stmt.changes.conflicts) > 0 || s.stmt.attempt.reserves || s.meetsCopies() {
			defer s.out.Hold(holdMax)()
		}
		given := s.out.Position()
		tag, err := s.sparingCopies(statement)
		if s.stmt.changes.reports {
			err = s.settle(ctx, err, given, func(*wire.Error) {})
		}
		if err == nil {
			err = s.ownError(s.residue.agree())
		}
		return tag, err
	}
	f, s.stmt.attempt.ownsBlock = s.checkedAround(ctx, watch, f), s.stmt.attempt.onlyStatement && !s.tx.Open
	if s.tx.Open {
		return s.undoably(f)
	}
	if err := s.control.beginImplicit(); err != nil {
		return "", err
	}
	tag, err := "", s.enterAll()
	if err == nil {
		tag, err = s.undoably(f)
	}
	return s.endStatementBlock(ctx, tag, err)
}

// endStatementBlock ends the transaction that the proxy has opened for one statement, which has given a command tag or an error.
func (s *settler) endStatementBlock(ctx context.Context, tag string, err error) (string, error) {
	switch {
	case s.mayRepeat(err) && !isUndone(err):
		if e := s.control.rollback(); e != nil {
			return "", e
		}
		return "", err
	case s.stmt.extended:
		return tag, err
	case err != nil:
		if err = s.planner.reportError(err); err != nil {
			return "", err
		}
		if err = s.control.rollback(); err != nil {
			return "", err
		}
		return "", errSent
	}
	if err := s.beforeCommit(ctx); err != nil {
		_ = s.control.rollback()
		return "", err
	}
	return tag, s.control.commit(ctx)
}

// holdMax is how much of the answer to an INSERT … ON CONFLICT, or to a statement that may meet copies of rows, the proxy holds back, in bytes:
// with more, the statement cannot run again.
const holdMax = 1 << 20
