package dispatch

import (
	"context"

	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// settler settles what shards have reported a statement: entries of global indexes, keys, deferred statements of triggers, numbers from sequences.
type settler struct {
	sender
	sequences         *Sequences
	deferredStatement func(context.Context, []byte) error // Several.runDeferredText: a statement of its own in this one, and the only way back up
}

// atomically runs f, which gives a command tag, in the open transaction or else in a new one. The new one ends here in
// the simple protocol, and at the next Sync in the extended protocol.
func (s *settler) atomically(ctx context.Context, statement func() (string, error)) (string, error) {
	f := func() (string, error) {
		s.Stmt.Deferred, s.Stmt.Once, s.Stmt.Met = nil, nil, session.RowConflicts{} // of an earlier attempt
		if len(s.Stmt.Conflicts) > 0 || s.Stmt.Reserves || s.MeetsCopies() {
			s.Client.Hold = holdMax
			defer func() { s.Client.Hold = 0 }()
		}
		given := s.Client.Given()
		tag, err := s.sparingCopies(statement)
		if s.Stmt.Reports {
			err = s.settle(ctx, err, given, func(*wire.Error) {})
		}
		if err == nil {
			err = s.OwnError(s.Residue.Agree())
		}
		return tag, err
	}
	if s.Tx.Open {
		return s.marked(f)
	}
	if err := s.Control.BeginImplicit(); err != nil {
		return "", err
	}
	tag, err := "", s.EnterAll()
	if err == nil {
		tag, err = s.marked(f)
	}
	switch {
	case s.MayRepeat(err) && !session.IsUndone(err):
		if e := s.Control.Rollback(); e != nil {
			return "", e
		}
		return "", err
	case s.Extended:
		return tag, err
	case err != nil:
		if err = s.Planner.ReportError(err); err != nil {
			return "", err
		}
		if err = s.Control.Rollback(); err != nil {
			return "", err
		}
		return "", session.ErrSent
	}
	if err := s.fireDeferred(ctx); err != nil {
		_ = s.Control.Rollback()
		return "", err
	}
	return tag, s.Control.Commit(ctx)
}

// holdMax is how much of the answer to an INSERT … ON CONFLICT, or to a statement that may meet copies of rows, the proxy holds back, in bytes: with more, the statement cannot run again.
const holdMax = 1 << 20
