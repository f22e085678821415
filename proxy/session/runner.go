package session

import (
	"context"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/settings"
	"shardproxy/router"
	"shardproxy/wire"
)

// runner runs one statement: it plans it, or takes the plan of a prepared one, and calls the part that can run it.
type runner struct {
	*core

	spans []router.Span // a buffer for the statements of one text

	schemaRead bool // the last statement with DDL has read the changed schema: see schemaChanged
}

// runText plans and runs one statement of the simple protocol.
func (s *runner) runText(ctx context.Context, sql string) error {
	s.stmt.ForgetHistory() // a Query may have several statements
	for {
		err := s.planAndRun(ctx, sql)
		if err == nil {
			return nil
		}
		again, err := s.locate.Retry(ctx, err)
		if !again {
			return err
		}
	}
}

func (s *runner) planAndRun(ctx context.Context, sql string) error {
	s.beginAttempt()
	s.stmt.Attempt.OnlyStatement = !s.tx.Open
	t, err := s.template(ctx, sql)
	if err == nil && t.Refusal.Looks != nil {
		t, sql, err = s.introspect(ctx, t, sql)
	}
	if err != nil {
		return err
	}
	s.countStatement(t, s.stmt.Filled.ClientText(sql))
	if s.tx.Failed && !ends(t) {
		if len(s.branches.All) == 1 && s.branches.All[0].Conn.Status == 'E' {
			return s.fanout.RunOn(ctx, s.branches.All[0].Shard, sql, false)
		}
		return attempt.ErrAborted()
	}
	if t.Refusal.Draws != nil {
		return s.runDrawn(ctx, t, sql)
	}
	s.rounds.chooseReads(t)
	r := s.textRequest(t, sql)
	return s.run(ctx, &r)
}

const exportColumn = "pg_export_snapshot"

// runUtility runs a statement that has no route: the proxy answers it, or it contains another statement.
func (s *runner) runUtility(ctx context.Context, t *router.Template, sql string) error {
	switch t.Kind {
	case router.Tx:
		if t.Utility.Tx.Verb == router.Commit {
			s.rounds.ran.Add(t, len(s.branches.All))
			if err := s.constraints.BeforeCommit(ctx); err != nil { // the transaction ends as by any COMMIT that fails
				_ = s.tx.Rollback()
				return err
			}
		}
		return s.tx.Run(ctx, t, sql)
	case router.Set:
		if t.Utility.Set.Name != "constraints" {
			return s.settings.Set(ctx, t, sql)
		}
		return s.constraints.SetConstraints(ctx, t, sql)
	case router.Show:
		if settings.ShowsOwn(t.Utility.Set.Name) {
			return s.settings.ShowOwn(t.Utility.Set.Name)
		}
		return s.fanout.RunOn(ctx, s.branches.Home.AnyShard(), sql, false)
	case router.Copy:
		if t.Utility.Copy.Query.End > 0 {
			return s.runCopyQuery(ctx, t, strings.Clone(sql))
		}
		return s.copier.Run(ctx, t, sql)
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
		name, err := s.branches.Cuts.ExportSnapshot(ctx)
		if err == nil {
			s.fanout.SendColumn(wire.Field{Name: exportColumn, Type: wire.OIDText}, "SELECT 1", name)
		}
		return err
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
		if err := s.tx.Rollback(); err != nil {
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

// beginAttempt has all parts forget the last attempt.
func (s *runner) beginAttempt() {
	s.stmt.NextAttempt()
	s.branches.Clock.ForgetStatement()
	s.constraints.ForgetStatement()
}

// announce must be called before a statement takes its branches.
func (s *runner) announce(t *router.Template) {
	s.locate.Locked.BeginStatement(t)
	s.branches.BeginStatement(t)
}
