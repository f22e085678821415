package session

import (
	"cmp"
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/dispatch"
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
// A feature that concerns all statements belongs in one of the steps, and never in an entry point.

// run runs a request and gives the client its answer, but not ReadyForQuery.
func (s *runner) run(ctx context.Context, r *request) error {
	t := r.template
	if r.deferred {
		s.constraints.ExpectDeferred(t)
		s.announce(t)
	} else if done, err := s.open(ctx, r); done {
		return err
	}
	to, err := s.route(ctx, r)
	if err != nil {
		return err
	}
	if !to.interpreted && !r.deferred { // the load of a routine is noted for its statements; that of a trigger for the firing statement
		s.noteHeat(t, r.filled, len(to.shards))
	}
	return s.execute(ctx, r, to)
}

// open takes the steps before the route. done says that the client has its answer, or gets the error.
func (s *runner) open(ctx context.Context, r *request) (done bool, _ error) {
	t := r.template
	s.constraints.ExpectReports(t)
	if err := s.admit(ctx, t); err != nil {
		return true, err
	}
	s.announce(t)
	if r.command != nil { // an argument may name a setting
		s.start(t, r.sql+" "+r.command.sql)
	} else {
		s.start(t, r.sql)
	}
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.AllBare, router.Notify, router.Cursor, router.Script:
	default:
		return true, s.runUtility(ctx, t, r.sql)
	}
	if s.answerSetConfig(r) {
		return true, nil
	}
	if e := s.stmt.History.Evaluated; e != nil && r.command != nil && e.SQL == r.command.sql {
		r.bindTo(&dispatch.Bound{Message: e.Message, Statement: r.prepared.statement})
	}
	if !s.mayTry(t) {
		return false, nil
	}
	return s.tryText(ctx, *r)
}

// admit refuses a statement that the session cannot run now, and computes the values that its policies need.
func (s *runner) admit(ctx context.Context, t *router.Template) error {
	switch {
	case s.tx.Failed && !ends(t):
		return attempt.ErrAborted()
	case t.Refusal.Unbound != "" && !s.params.IsBound():
		return errUnbound(t)
	}
	return s.computePolicyValues(ctx, t)
}

// start notes that a statement is about to have its effects.
func (s *runner) start(t *router.Template, sql string) {
	s.settings.Executes(t, sql)
	s.names.overtakePortals(t)
}

// route finds the shards of a request. They are valid until the next call. After an error, locate.Locator.Retry says whether to try again.
func (s *runner) route(ctx context.Context, r *request) (to route, err error) {
	t := r.template
	if to.shards, err = s.locate.BySettings(t, r.sql, r.literals, r.params); to.shards == nil && err == nil {
		to.shards, err = s.destination(r)
	}
	if r.deferred { // the attempt has had effects, so only this statement is planned again, and by the same placements
		if attempt.LooksUp(err) {
			_, err = s.locate.LookUp(ctx)
			err = cmp.Or(err, attempt.ErrPlanAgain)
		}
		return to, err
	}
	if r.command != nil && attempt.IsUnsupported(err) && !r.command.isConstant() { // an argument may be the shard key
		if err := s.evaluateArguments(ctx, r, s.branches.Home.AnyShardFor(t)); err != nil {
			return route{}, err
		}
		return s.route(ctx, r)
	}
	if r.copy == nil && s.interprets(t, err) {
		return route{shards: append(s.stmt.Shards[:0], s.branches.Home.AnyShardFor(t)), interpreted: true}, nil
	}
	if err == nil {
		return to, s.locate.CheckReached(t, to.shards)
	}
	if revoked, failed := s.revokeChoice(ctx, t, r.sql, err); revoked || failed != nil {
		return route{}, cmp.Or(failed, attempt.ErrPlanAgain)
	}
	if attempt.LooksUp(err) && r.mayRecall() {
		if remembered, ok := s.recall(t); ok {
			return remembered, nil
		}
	}
	return route{}, err
}

// execute runs a request on its route, and notes the state that the statement has left on the shards.
func (s *runner) execute(ctx context.Context, r *request, to route) error {
	t := r.template
	if r.deferred {
		return s.dispatch.RunDeferred(ctx, r.routed(to), r.literals)
	}
	if r.command != nil || leavesState(t) { // the shards are needed after other texts were routed
		to.shards = slices.Clone(to.shards)
	}
	if r.command != nil && (to.interpreted || !s.locate.FitsOneShard(t, to.shards)) { // shards get other texts than the prepared one
		if err := s.evaluateArguments(ctx, r, s.branches.Home.FirstOf(t, to.shards)); err != nil {
			return err
		}
	}
	if to.interpreted {
		return s.runScript(ctx, r.sql, r.bound)
	}
	if r.bound != nil { // other statements may have run since the request was routed
		s.locate.SetArgs(r.sql, r.literals, r.params)
	}
	s.warn(t)
	var err error
	if r.open != nil || r.copy != nil && t.Traits.Write { // an open portal and a COPY that writes cannot run again
		err = s.send(ctx, r, to)
	} else {
		err = s.locate.CheckedAfter(ctx, t, to.shards, func() error { return s.send(ctx, r, to) })
	}
	if t.Kind == router.AllBare && err == nil { // each shard has committed it
		s.stmt.BarRerun()
	}
	if err != nil || !leavesState(t) {
		return err
	}
	return s.afterwards(ctx, t, to.shards)
}

// send gives the shards their work, and the client the answer.
func (s *runner) send(ctx context.Context, r *request, to route) error {
	t, shards, work := r.template, to.shards, r.routed(to)
	switch {
	case r.copy != nil:
		return s.copier.CopyQuery(ctx, r.copy.template, r.copy.sql, work)
	case r.prepared == nil && s.tx.HeadOf(t) != nil:
		return s.fetchCursor(ctx, shards[0], t, r.sql)
	case r.bound == nil && !to.recalled && s.locate.FitsOneShard(t, shards):
		return s.sendText(ctx, r, shards[0], r.sql)
	}
	var err error
	switch {
	case to.recalled:
		err = s.dispatch.RunOnRemembered(ctx, work)
	case r.open != nil:
		work.Portal = r.open.at
		err = s.dispatch.Run(ctx, work, &execute.Sink{Portal: &r.open.Portal})
	case t.DDL == nil, len(shards) == 1 && (s.locate.Reserves(t, shards[0]) || s.constraints.IsListening() && s.locate.FitsOneShard(t, shards)):
		err = s.dispatch.Run(ctx, work, &execute.Sink{Describes: !s.stmt.Extended && t.State.Cursor == ""})
	default:
		err = s.runDDL(ctx, t, shards, r.sql, r.bound)
	}
	if r.bound == nil || attempt.WasNotSent(err) {
		return err
	}
	return s.fanout.EndOwn(ctx, err)
}

// sendText runs a request on one shard by a Query. text is the request's own, or that of its try.
func (s *runner) sendText(ctx context.Context, r *request, shard topology.ShardID, text string) error {
	if r.command != nil {
		return s.sendExecute(ctx, r, shard, text)
	}
	return s.dispatch.RunPlanOn(ctx, shard, r.template, text)
}

// warn sends the notices of the plan, such as that UNIQUE holds on each shard only.
func (s *runner) warn(t *router.Template) {
	for _, n := range t.Notices {
		s.client.SendNotice(wire.SeverityWarning, "01000", n)
	}
	if t.DDL != nil && t.DDL.Create != nil && t.DDL.Create.Notice != "" {
		s.client.SendNotice(wire.SeverityNotice, "00000", t.DDL.Create.Notice)
	}
}

// leavesState reports whether a statement changes something that the session must keep track of: a cursor, a setting, a sequence, the schema.
func leavesState(t *router.Template) bool {
	return t.State.Changes() || t.Traits.Schema || t.Effects.UsesSequences()
}

// afterwards keeps track of what a statement has changed: see leavesState.
func (s *runner) afterwards(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	for _, b := range s.branches.All {
		// Of several shards, the first one has taken the locks.
		if t.State.Pin && slices.Contains(shards, b.Shard) && (!t.Traits.First || b.Shard == 0 || len(shards) == 1) {
			b.Keep(clients.KeepsState)
		}
	}
	if t.State.AltersTemporary {
		if err := s.branches.Temporaries.Learn(shards[0], t); err != nil {
			return err
		}
	}
	s.numbers.Follow(t)
	if t.State.Cursor != "" && (s.tx.Open || t.State.WithHold) {
		s.tx.NoteCursor(t, shards[0], nil)
	}
	if t.State.CallsSetConfig() {
		if err := s.settings.FollowCalls(t.State.SetConfig, shards[0]); err != nil {
			return err
		}
	}
	if len(t.Effects.Reservations) == 0 || slices.Contains(shards, topology.FirstShard) {
		if err := s.dispatch.LearnNumbers(t); err != nil {
			return err
		}
	}
	if t.Traits.Schema {
		return s.schemaChanged(ctx)
	}
	return nil
}

// errUnbound is the error for a statement that needs a session bound to one shard.
func errUnbound(t *router.Template) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", t.Refusal.Unbound).
		WithHint("Bind the session to one shard first: SET shardproxy.key = '…' or SET shardproxy.shard = '…'.")
}
