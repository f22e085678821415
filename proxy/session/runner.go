package session

import (
	"context"
	"strings"

	"shardproxy/router"
	"shardproxy/wire"
)

// runner runs one statement: it plans it, or takes the plan of a prepared one, and calls the part that can run it.
type runner struct {
	*core
	several   *several
	sequences *sequences
	copier    copier
	define    Define

	schemaRead bool // the last statement with DDL has read the changed schema: see schemaChanged
}

// runText plans and runs one statement of the simple protocol.
func (s *runner) runText(ctx context.Context, sql string) error {
	s.stmt.history = history{} // a Query may have several statements
	for {
		err := s.planAndRun(ctx, sql)
		if err == nil {
			return nil
		}
		again, err := s.planner.retry(ctx, err)
		if !again {
			return err
		}
	}
}

func (s *runner) planAndRun(ctx context.Context, sql string) error {
	s.stmt.nextAttempt()
	s.stmt.attempt.onlyStatement = !s.tx.Open
	t, err := s.planner.template(ctx, sql)
	if err == nil && t.Refusal.Looks != nil {
		t, sql, err = s.planner.introspect(ctx, t, sql)
	}
	if err != nil {
		return err
	}
	s.countStatement(t, s.stmt.filled.clientText(sql))
	if s.tx.Failed && !ends(t) {
		if len(s.lanes) == 1 && s.lanes[0].conn.Status == 'E' {
			return s.several.runOn(ctx, s.lanes[0].shard, sql, false)
		}
		return errAborted()
	}
	if t.Refusal.Draws != nil {
		return s.runDrawn(ctx, t, sql)
	}
	if s.routes.Replicated {
		s.chooseReadMode(t)
	}
	r := s.textRequest(t, sql)
	return s.run(ctx, &r)
}

// runUtility runs a statement that has no route: the proxy answers it, or it contains another statement.
func (s *runner) runUtility(ctx context.Context, t *router.Template, sql string) error {
	switch t.Kind {
	case router.Tx:
		if t.Utility.Tx.Verb == router.Commit {
			s.ran.Add(t, len(s.lanes))
			if err := s.several.beforeCommit(ctx); err != nil { // the transaction ends as by any COMMIT that fails
				_ = s.control.rollback()
				return err
			}
		}
		return s.control.run(ctx, t, sql)
	case router.Set:
		if t.Utility.Set.Name != "constraints" {
			return s.set(ctx, t, sql)
		}
		if err := s.several.bringLate(ctx, false); err != nil {
			return err
		}
		given := s.out.Position()
		err := s.several.firing(ctx, func() error { return s.set(ctx, t, sql) })
		if err == nil {
			if err = s.several.ownError(s.followConstraints(ctx, &t.Utility.Constraints)); err != nil {
				s.out.TakeBack(given)
			}
		}
		return err
	case router.Show:
		if showsOwn(t.Utility.Set.Name) {
			return s.showOwn(t.Utility.Set.Name)
		}
		return s.several.runOn(ctx, s.backends.anyShard(), sql, false)
	case router.Copy:
		if t.Utility.Copy.Query.End > 0 {
			return s.runCopyQuery(ctx, t, strings.Clone(sql))
		}
		return s.copier.run(ctx, t, sql)
	case router.Discard:
		return s.discard(t, sql)
	case router.Prepare:
		return s.prepareSQL(ctx, t, sql)
	case router.Execute:
		return s.executeSQL(ctx, t, sql)
	case router.Deallocate:
		return s.deallocate(t)
	case router.Close:
		return s.closeCursor(ctx, t, sql)
	case router.Listen:
		return s.listen(ctx, sql)
	case router.Export:
		return s.exportSnapshot(ctx)
	case router.Explain:
		return s.explain(t)
	case router.Syntax:
		return s.syntax(ctx, t, sql)
	}
	if t.Refusal.Reason == nil {
		return wire.Errorf(wire.CodeInternalError, "statement of kind %d was refused without a reason", t.Kind)
	}
	return s.refuse(t)
}

// refuse returns the error of a statement that is not supported. For PREPARE TRANSACTION it rolls back first, as PostgreSQL does if that fails.
func (s *runner) refuse(t *router.Template) error {
	if t.Utility.Tx.Verb == router.PrepareTransaction && s.tx.Open {
		if err := s.control.rollback(); err != nil {
			return err
		}
	}
	return t.Refusal.Reason
}

// ends reports whether a statement may run in a failed transaction, because it ends the transaction or returns to a
// savepoint.
func ends(t *router.Template) bool {
	switch t.Utility.Tx.Verb {
	case router.Commit, router.Rollback, router.RollbackTo, router.PrepareTransaction:
		return true
	}
	return false
}
