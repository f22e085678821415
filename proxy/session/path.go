package session

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file is the path of a request:
//
//	admit ──► start ──► try ──► route ──► execute ──► afterwards
//
// runner.run takes all steps. The extended protocol takes admit, try and route at Bind, and the others at Execute.
// A feature that concerns all statements belongs in one of the steps, and never in an entry.

// errPlanAgain says that routing has changed the schema. The statement has had no effect, and needs a new plan.
var errPlanAgain = errors.New("the statement must be planned again")

// run runs a request and gives the client its answer, but not ReadyForQuery.
func (s *runner) run(ctx context.Context, r *request) error {
	t := r.template
	s.expectReports(t)
	if err := s.admit(ctx, t); err != nil {
		return err
	}
	s.beginStatement(t)
	if r.command != nil { // an argument may name a setting
		s.start(t, r.sql+" "+r.command.sql)
	} else {
		s.start(t, r.sql)
	}
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.AllBare, router.Notify, router.Cursor, router.Script:
	default:
		return s.runUtility(ctx, t, r.sql)
	}
	if e := s.stmt.history.evaluated; e != nil && r.command != nil && e.sql == r.command.sql {
		r.bindTo(&boundPortal{message: e.message, statement: r.prepared.statement})
	}
	if s.mayTry(t) {
		if done, err := s.tryText(ctx, *r); done {
			return err
		}
	}
	to, err := s.route(ctx, r)
	if err != nil {
		return err
	}
	if !to.interpreted { // else the statements of the routine count
		s.noteHeat(t, r.filled, len(to.shards))
	}
	return s.execute(ctx, r, to)
}

// admit refuses a statement that the session cannot run now, and computes the values that its policies need.
func (s *runner) admit(ctx context.Context, t *router.Template) error {
	switch {
	case s.tx.Failed && !ends(t):
		return errAborted()
	case t.Refusal.Unbound != "" && s.parameters.bound == unbound:
		return errUnbound(t)
	}
	return s.computePolicyValues(ctx, t)
}

// start notes that a statement is about to have its effects.
func (s *runner) start(t *router.Template, sql string) {
	s.residue.executes(t, sql)
	s.names.overtakePortals(t)
}

// route finds the shards of a request. They are valid until the next call. After an error, planner.retry says whether to try again.
func (s *runner) route(ctx context.Context, r *request) (to route, err error) {
	t := r.template
	if to.shards, err = s.planner.bySettings(r); to.shards == nil && err == nil {
		to.shards, err = s.planner.destination(r)
	}
	if r.command != nil && isUnsupported(err) && !r.command.isConstant() { // an argument may be the shard key
		if err := s.evaluateArguments(ctx, r, s.backends.anyShardFor(t)); err != nil {
			return route{}, err
		}
		return s.route(ctx, r)
	}
	if r.copy == nil && s.interprets(t, err) {
		return route{shards: append(s.stmt.shards[:0], s.backends.anyShardFor(t)), interpreted: true}, nil
	}
	if err == nil {
		return to, s.temporary.reached(t, to.shards)
	}
	if revoked, failed := s.revokeChoice(ctx, t, r.sql, err); revoked || failed != nil {
		return route{}, cmp.Or(failed, errPlanAgain)
	}
	if looksUp(err) && r.mayRecall() {
		if remembered, ok := s.planner.recall(t); ok {
			return remembered, nil
		}
	}
	return route{}, err
}

// execute runs a request on its route, and notes the state that the statement has left on the shards.
func (s *runner) execute(ctx context.Context, r *request, to route) error {
	t := r.template
	if r.command != nil || leavesState(t) { // the shards are needed after other texts were routed
		to.shards = slices.Clone(to.shards)
	}
	if r.command != nil && (to.interpreted || !s.planner.fitsOneShard(t, to.shards)) { // shards get other texts than the prepared one
		if err := s.evaluateArguments(ctx, r, s.backends.firstOf(t, to.shards)); err != nil {
			return err
		}
	}
	if to.interpreted {
		return s.runScript(ctx, r.sql, r.bound)
	}
	if r.bound != nil { // other statements may have run since the request was routed
		s.planner.setArgs(r.sql, r.literals, r.params)
	}
	s.warn(t)
	var err error
	if r.open != nil || r.copy != nil && t.Traits.Write { // an open portal and a COPY that writes cannot run again
		err = s.send(ctx, r, to)
	} else {
		err = s.checkedAfter(ctx, t, to.shards, func() error { return s.send(ctx, r, to) })
	}
	if t.Kind == router.AllBare && err == nil { // each shard has committed it
		s.barRerun()
	}
	if err != nil || !leavesState(t) {
		return err
	}
	return s.afterwards(ctx, t, to.shards)
}

// send gives the shards their work, and the client the answer.
func (s *runner) send(ctx context.Context, r *request, to route) error {
	t, shards := r.template, to.shards
	switch {
	case r.copy != nil:
		return s.copier.copyQuery(ctx, r, shards)
	case r.prepared == nil && s.tx.headOf(t) != nil:
		return s.fetchCursor(ctx, shards[0], t, r.sql)
	case r.bound == nil && !to.recalled && s.planner.fitsOneShard(t, shards):
		return s.sendText(ctx, r, shards[0], r.sql)
	}
	var err error
	switch {
	case to.recalled:
		f := s.several.statementOf(t, shards, r.sql, r.bound).AsWritten(shards[0])
		f.Heads = !s.stmt.extended
		err = s.several.runRecalled(ctx, t, f)
	case r.open != nil:
		st := s.several.statementOf(t, shards, r.sql, r.bound)
		st.portal = r.open.at
		err = st.run(ctx, &execute.Sink{Portal: &r.open.Portal})
	case t.DDL == nil, len(shards) == 1 && (s.reserves(t, shards[0]) || s.stmt.changes.reports && s.planner.fitsOneShard(t, shards)):
		err = s.several.statementOf(t, shards, r.sql, r.bound).run(ctx, &execute.Sink{Describes: !s.stmt.extended && t.State.Cursor == ""})
	default:
		err = s.runDDL(ctx, t, shards, r.sql, r.bound)
	}
	if r.bound == nil || wasNotSent(err) {
		return err
	}
	return s.several.endOwn(ctx, err)
}

// sendText runs a request on one shard by a Query. text is the request's own, or that of its try.
func (s *runner) sendText(ctx context.Context, r *request, shard topology.ShardID, text string) error {
	if r.command != nil {
		return s.sendExecute(ctx, r, shard, text)
	}
	return s.several.runPlanOn(ctx, shard, r.template, text)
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

// leavesState reports whether a statement changes something that the session must keep track of: a cursor, a setting, a sequence, the schema.
func leavesState(t *router.Template) bool {
	return t.State.Changes() || t.Traits.Schema || t.Effects.UsesSequences()
}

// afterwards keeps track of what a statement has changed: see leavesState.
func (s *runner) afterwards(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	for _, l := range s.lanes {
		// Of several shards, the first one has taken the locks.
		if t.State.Pin && slices.Contains(shards, l.shard) && (!t.Traits.First || l.shard == 0 || len(shards) == 1) {
			l.keep(keepsState)
		}
	}
	if t.State.AltersTemporary {
		if err := s.temporary.learn(shards[0], t); err != nil {
			return err
		}
	}
	s.numbers.Follow(t)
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
