package proxy

import (
	"context"
	"slices"

	"shardproxy/proxy/define"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runner runs one statement: it plans it, or takes the plan of a prepared one, and calls the part that can run it.
type runner struct {
	*session.Core
	several   *dispatch.Several
	sequences *dispatch.Sequences
	copier    *dispatch.Copier
	explainer *dispatch.Explainer
	definer   define.Runner
}

// runText plans and runs one statement of the simple protocol.
func (s *runner) runText(ctx context.Context, sql string) error {
	s.Stmt.Looked, s.Stmt.Refusals, s.Stmt.Reserved = false, session.Refusals{}, nil // as in Statement.Next: a Query may have several statements
	for {
		err := s.planAndRun(ctx, sql)
		if err == nil {
			return nil
		}
		again, err := s.Planner.Retry(ctx, err)
		if !again {
			return err
		}
	}
}

func (s *runner) planAndRun(ctx context.Context, sql string) error {
	s.Stmt.Begin()
	s.Stmt.Sole = !s.Tx.Open
	t, err := s.Planner.Template(ctx, sql)
	if err == nil && t.Refusal.Looks != nil {
		t, sql, err = s.Planner.Introspect(ctx, t.Refusal.Looks, sql)
	}
	if err != nil {
		return err
	}
	s.Stmt.Reports, s.Stmt.Conflicts, s.Stmt.Gives = s.Reports(t), t.Effects.Conflicts, t.Effects.Gives
	s.Cluster.Stats.ByKind[t.Kind].Add(1)
	if s.Tx.Failed && !ends(t) {
		if len(s.Lanes) == 1 && s.Lanes[0].Conn.Status == 'E' {
			return s.several.RunOn(ctx, s.Lanes[0].Shard, sql, false)
		}
		return session.ErrAborted()
	}
	if t.Refusal.Draws != nil {
		return s.runDrawn(ctx, t.Refusal.Draws, sql)
	}
	if s.Routes.Replicated {
		s.chooseReadMode(t)
	}
	return s.run(ctx, t, sql)
}

// run runs one planned statement and sends the client its answer, but not ReadyForQuery. The extended protocol uses it for
// statements that the proxy itself answers.
func (s *runner) run(ctx context.Context, t *router.Template, sql string) error {
	if t.Refusal.Unbound != "" && s.Parameters.Bound == session.Unbound {
		return dispatch.ErrUnbound(t)
	}
	s.BeginStatement(t)
	s.Residue.Executes(t, sql)
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.AllBare, router.Notify, router.Cursor:
		return s.runOnShards(ctx, t, sql)
	case router.Tx:
		if t.Utility.Tx.Verb == router.Commit {
			s.Ran.Add(t, len(s.Lanes))
			if err := s.several.BeforeCommit(ctx); err != nil { // the transaction ends as by any COMMIT that fails
				_ = s.Control.Rollback()
				return err
			}
		}
		return s.Control.Run(ctx, t, sql)
	case router.Set:
		if t.Utility.Set.Name != "constraints" {
			return s.set(ctx, t, sql)
		}
		if err := s.several.BringLate(ctx); err != nil {
			return err
		}
		given := s.Client.Given()
		err := s.several.Firing(ctx, func() error { return s.set(ctx, t, sql) })
		if err == nil {
			if err = s.several.OwnError(s.followConstraints(ctx, &t.Utility.Constraints)); err != nil {
				s.Client.TakeBack(given)
			}
		}
		return err
	case router.Show:
		if showsOwn(t.Utility.Set.Name) {
			return s.showOwn(t.Utility.Set.Name)
		}
		return s.several.RunOn(ctx, s.Backends.AnyShard(), sql, false)
	case router.Copy:
		if err := s.copier.Run(ctx, t, sql); err != nil || t.Utility.Copy.Query.End == 0 {
			return err
		}
		return s.afterwards(ctx, t, s.Stmt.Shards)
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
		return s.runScript(ctx, t.Utility.Script)
	case router.Explain:
		return s.explainer.Run(t)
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
	shards, err := s.Planner.Destination(t, sql)
	if s.Stmt.Recalled = false; session.LooksUp(err) && s.Planner.Recall(t) {
		shards, err = s.Stmt.Shards, nil
	}
	if err == nil {
		err = s.Temporary.Reached(t, shards)
	}
	if err != nil {
		return err
	}
	s.NoteHeat(t, len(shards))
	var after *router.Template
	if leavesState(t) {
		after = t
	}
	switch {
	case s.Tx.HeadOf(t) != nil:
		err = s.fetchCursor(ctx, shards[0], t, sql)
	case s.Stmt.Recalled:
		err = s.several.RunRecalled(ctx, t, execute.Fragment{Shard: shards[0], SQL: sql})
	case s.Planner.FitsOneShard(t, shards):
		err = s.several.RunPlanOn(ctx, shards[0], t, sql)
	default:
		err = s.runSeveral(ctx, t, shards, sql, nil)
	}
	if err != nil || after == nil {
		return err
	}
	return s.afterwards(ctx, t, shards)
}

// runSeveral runs a statement that needs more than passing the client's messages to one shard. bound is nil in the simple protocol.
func (s *runner) runSeveral(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) error {
	if t.DDL == nil || len(shards) == 1 && (s.Reserves(t, shards[0]) || s.Stmt.Reports && s.Planner.FitsOneShard(t, shards)) {
		return s.several.Run(ctx, t, shards, sql, bound)
	}
	return s.definer.Run(ctx, t, shards, sql, bound)
}

// warn sends the notices of the plan, such as that UNIQUE holds on each shard only.
func (s *runner) warn(t *router.Template) {
	for _, n := range t.Notices {
		s.SendNotice(wire.SeverityWarning, "01000", n)
	}
	if t.DDL != nil && t.DDL.Create != nil && t.DDL.Create.Notice != "" {
		s.SendNotice(wire.SeverityNotice, "00000", t.DDL.Create.Notice)
	}
}

// refuse returns the error of a statement that is not supported. For PREPARE TRANSACTION it rolls back first, as PostgreSQL does if that fails.
func (s *runner) refuse(t *router.Template) error {
	if t.Utility.Tx.Verb == router.PrepareTransaction && s.Tx.Open {
		if err := s.Control.Rollback(); err != nil {
			return err
		}
	}
	return t.Refusal.Reason
}

// leavesState reports whether a statement changes something that the session must keep track of: a cursor, a setting, a sequence, the schema.
func leavesState(t *router.Template) bool {
	return t.State.Changes() || t.Traits.Schema || len(t.Effects.Numbers) > 0
}

// afterwards keeps track of what a statement has changed: see leavesState.
func (s *runner) afterwards(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	for _, l := range s.Lanes {
		if t.State.Pin && slices.Contains(shards, l.Shard) && (!t.Traits.First || l.Shard == 0 || len(shards) == 1) { // with several, the first shard has taken the locks
			l.Keep(session.KeepsState)
		}
	}
	if t.State.AltersTemporary {
		if err := s.Temporary.Learn(shards[0], t); err != nil {
			return err
		}
	}
	if t.State.TemporaryNumbers {
		s.sequences.Last = dispatch.LastOfTemporary
	}
	if t.State.Cursor != "" && (s.Tx.Open || t.State.WithHold) {
		s.Control.NoteCursor(t, shards[0], nil)
	}
	if t.State.CallsSetConfig() {
		if err := s.followCalls(t.State.SetConfig, shards[0]); err != nil {
			return err
		}
	}
	if len(t.Effects.Reservations) == 0 || slices.Contains(shards, session.FirstShard) {
		if err := s.several.LearnNumbers(t); err != nil {
			return err
		}
	}
	if t.Traits.Schema {
		return s.definer.SchemaChanged(ctx)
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
