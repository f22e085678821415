package dispatch

import (
	"context"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// settler settles what shards have told of a statement: entries of global indexes, keys, errands of triggers, numbers from sequences.
type settler struct {
	sender
	sequences *Sequences
	errand    func(context.Context, []byte) error // Writer.errand: a statement of its own in this one, and the only way back up
}

// atomically runs f, which gives a command tag, in the open transaction or else in a new one. The new one ends here in
// the simple protocol, and at the next Sync in the extended protocol.
func (s *settler) atomically(ctx context.Context, statement func() (string, error)) (string, error) {
	f := func() (string, error) {
		s.Stmt.Errands, s.Stmt.Once, s.Stmt.Met = nil, nil, session.MetRows{} // of an earlier attempt
		if len(s.Stmt.Conflicts) > 0 || s.Stmt.Borrows || s.MeetsCopies() {
			s.Client.Hold = holdMax
			defer func() { s.Client.Hold = 0 }()
		}
		given := s.Client.Given()
		tag, err := s.sparingCopies(statement)
		if s.Stmt.Tells {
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

// Fragments gives what each shard is sent. For INSERT that is a text with the shard's own rows. Otherwise it is the
// client's text, but a shard with rows that another shard owns, as key ranges move, gets a condition that leaves them
// out.
func (s *settler) Fragments(t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) ([]Part, error) {
	parts := make([]Part, 0, len(shards))
	if t.Kind == router.Insert {
		pieces, err := t.Split(s.Stmt.Snap, &s.Stmt.Args)
		if err != nil {
			return nil, err
		}
		for _, p := range pieces {
			q, err := piecePart(p, bind)
			if err != nil {
				return nil, err
			}
			parts = append(parts, q)
		}
		for _, p := range t.Joined(&s.Stmt.Args, pieces) {
			q, err := piecePart(p, bind)
			if err != nil {
				return nil, err
			}
			parts[0].trial = append(parts[0].trial, q)
		}
		return parts, nil
	}
	for _, shard := range shards {
		q := Part{Shard: shard, SQL: sql}
		if bind != nil {
			q.statement, q.bind, q.heads = bind.Statement, bind.Message.Rest, bind.Heads
		}
		if d := t.DDL; d != nil && d.Instead != "" { // also the TRUNCATE of a trigger
			q.SQL, q.Restore = d.Instead, func(e *wire.Error) { s.restoreKeys(e, d.Dropped) }
			if bind != nil {
				q.statement = &backend.Statement{SQL: d.Instead}
			}
		}
		if len(shards) > 1 {
			var err error
			if q, err = s.Owned(t, q); err != nil {
				return nil, err
			}
		}
		parts = append(parts, q)
	}
	return parts, nil
}

// piecePart gives what a shard is sent for its piece of an INSERT.
func piecePart(p router.Piece, bind *session.BoundPortal) (Part, error) {
	q := Part{Shard: p.Shard, SQL: p.SQL, rows: p.Rows}
	q.Restore = func(e *wire.Error) {
		if e.Position > 0 {
			e.Position = p.Position(e.Position)
		}
	}
	if bind != nil {
		var err error
		if q.bind, err = bind.Message.Subset(nil, p.Params); err != nil {
			return Part{}, AsProtocol(err)
		}
		q.statement, q.heads = &backend.Statement{SQL: p.SQL, Types: subset(bind.Message.Types, p.Params)}, bind.Heads
	}
	return q, nil
}

// holdMax is how much of the answer to an INSERT … ON CONFLICT, or to a statement that may meet copies of rows, the proxy holds back, in bytes: with more, the statement cannot run again.
const holdMax = 1 << 20
