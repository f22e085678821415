package session

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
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
	s.stmt.looked, s.stmt.refusals, s.stmt.reserved = false, refusalCount{}, nil // as in statementState.next: a Query may have several statements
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
	s.stmt.begin()
	s.stmt.sole = !s.tx.Open
	t, err := s.planner.template(ctx, sql)
	if err == nil && t.Refusal.Looks != nil {
		t, sql, err = s.planner.introspect(ctx, t, sql)
	}
	if err != nil {
		return err
	}
	s.expectReports(t)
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
	return s.run(ctx, t, sql)
}

// run runs one planned statement and sends the client its answer, but not ReadyForQuery. The extended protocol uses it for
// statements that the proxy itself answers.
func (s *runner) run(ctx context.Context, t *router.Template, sql string) error {
	if t.Refusal.Unbound != "" && s.parameters.bound == unbound {
		return errUnbound(t)
	}
	if err := s.computePolicyValues(ctx, t); err != nil {
		return err
	}
	s.beginStatement(t)
	s.residue.executes(t, sql)
	s.names.overtakePortals(t)
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.AllBare, router.Notify, router.Cursor:
		return s.runOnShards(ctx, t, sql)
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
		if err := s.copier.run(ctx, t, sql); err != nil || t.Utility.Copy.Query.End == 0 {
			return err
		}
		return s.afterwards(ctx, t, s.stmt.shards)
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
	case router.Script:
		return s.runScript(ctx, sql, nil)
	case router.Explain:
		return (&explainer{s.core}).run(t)
	case router.Syntax:
		return s.syntax(ctx, t, sql)
	}
	if t.Refusal.Reason == nil {
		return wire.Errorf(wire.CodeInternalError, "statement of kind %d was refused without a reason", t.Kind)
	}
	return s.refuse(t)
}

// runOnShards runs a statement on its shards, and then notes what it has left there.
func (s *runner) runOnShards(ctx context.Context, t *router.Template, sql string) error {
	s.warn(t)
	if s.mayTry(t) {
		if done, err := s.tryText(ctx, t, sql); done {
			return err
		}
	}
	shards, err := s.planner.bySettings(t, sql, s.stmt.scratch.Literals, nil)
	if shards == nil && err == nil {
		shards, err = s.planner.destination(t, sql)
	}
	if s.interprets(t, err) {
		return s.runScript(ctx, sql, nil)
	}
	if revoked, failed := s.revokeChoice(ctx, t, sql, err); failed != nil {
		return failed
	} else if revoked {
		return s.planAndRun(ctx, sql)
	}
	if s.stmt.recalled = false; looksUp(err) && s.planner.recall(t) {
		shards, err = s.stmt.shards, nil
	}
	if err == nil {
		err = s.temporary.reached(t, shards)
	}
	if err != nil {
		return err
	}
	s.noteHeat(t, &s.stmt.filled, len(shards))
	var after *router.Template
	if leavesState(t) {
		after = t
	}
	switch {
	case s.tx.headOf(t) != nil:
		err = s.fetchCursor(ctx, shards[0], t, sql)
	case s.stmt.recalled:
		err = s.several.runRecalled(ctx, t, execute.Fragment{Shard: shards[0], SQL: sql})
	case s.planner.fitsOneShard(t, shards):
		err = s.checkedAfter(ctx, t, shards, func() error { return s.several.runPlanOn(ctx, shards[0], t, sql) })
	default:
		err = s.checkedAfter(ctx, t, shards, func() error { return s.runSeveral(ctx, t, shards, sql, nil) })
	}
	if t.Kind == router.AllBare && err == nil { // each shard has committed it
		s.barRerun()
	}
	if err != nil || after == nil {
		return err
	}
	return s.afterwards(ctx, t, shards)
}

// runSeveral runs a statement that needs more than passing the client's messages to one shard. bound is nil in the simple protocol.
func (s *runner) runSeveral(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *boundPortal) error {
	if t.DDL == nil || len(shards) == 1 && (s.reserves(t, shards[0]) || s.stmt.reports && s.planner.fitsOneShard(t, shards)) {
		return s.several.run(ctx, t, shards, sql, bound)
	}
	return s.runDDL(ctx, t, shards, sql, bound)
}

// warn sends the notices of the plan, such as that UNIQUE holds on each shard only.
func (s *runner) warn(t *router.Template) {
	for _, n := range t.Notices {
		s.sendNotice(wire.SeverityWarning, "01000", n)
	}
	if t.DDL != nil && t.DDL.Create != nil && t.DDL.Create.Notice != "" {
		s.sendNotice(wire.SeverityNotice, "00000", t.DDL.Create.Notice)
	}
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

// leavesState reports whether a statement changes something that the session must keep track of: a cursor, a setting, a sequence, the schema.
func leavesState(t *router.Template) bool {
	return t.State.Changes() || t.Traits.Schema || t.Effects.UsesSequences()
}

// afterwards keeps track of what a statement has changed: see leavesState.
func (s *runner) afterwards(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	for _, l := range s.lanes {
		if t.State.Pin && slices.Contains(shards, l.shard) && (!t.Traits.First || l.shard == 0 || len(shards) == 1) { // with several, the first shard has taken the locks
			l.keep(keepsState)
		}
	}
	if t.State.AltersTemporary {
		if err := s.temporary.learn(shards[0], t); err != nil {
			return err
		}
	}
	if t.Effects.Sets {
		s.sequences.blocks = nil
	}
	if t.State.TemporaryNumbers {
		s.sequences.last = lastOfTemporary
	}
	if t.State.Cursor != "" && (s.tx.Open || t.State.WithHold) {
		s.control.noteCursor(t, shards[0], nil)
	}
	if t.State.CallsSetConfig() {
		if err := s.followCalls(t.State.SetConfig, shards[0]); err != nil {
			return err
		}
	}
	if len(t.Effects.Reservations) == 0 || slices.Contains(shards, firstShard) {
		if err := s.several.learnNumbers(t); err != nil {
			return err
		}
	}
	if t.Traits.Schema {
		return s.schemaChanged(ctx)
	}
	return nil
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
