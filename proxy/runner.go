package proxy

import (
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runner runs one statement: it plans it, or takes the plan of a prepared one, and calls the part that can run it.
type runner struct {
	*core
	several   *several
	sequences *sequences
	finisher  *finisher
	writer    *writer
	copier    *copier
	explainer *explainer
}

// runText plans and runs one statement of the simple protocol.
func (s *runner) runText(ctx context.Context, sql string) error {
	s.stmt.looked, s.stmt.refusals, s.stmt.lent = false, refusals{}, nil // as in statement.next: a Query may have several statements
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
	s.stmt.sole = !s.tx.open
	t, err := s.planner.template(ctx, sql)
	if err == nil && t.Looks != nil {
		t, sql, err = s.planner.introspect(ctx, t.Looks, sql)
	}
	if err != nil {
		return err
	}
	s.stmt.tells, s.stmt.conflicts = s.tells(t), t.Conflicts
	s.cluster.stats.byKind[t.Kind].Add(1)
	if s.tx.failed && !ends(t) {
		if len(s.lanes) == 1 && s.lanes[0].be.Status == 'E' {
			return s.several.runOn(ctx, s.lanes[0].shard, sql, false)
		}
		return errAborted()
	}
	if t.Draws != nil {
		return s.runDrawn(ctx, t.Draws, sql)
	}
	if s.routes.replicated {
		s.chooseReadMode(t)
	}
	return s.run(ctx, t, sql)
}

// tells reports whether a statement has to tell which entries of global indexes it changes.
func (s *conversation) tells(t *router.Template) bool {
	if t.Refers && !s.tellsKeys { // PostgreSQL may miss a key at the first attempt: then the round has to run again, and numbers that a shard draws are lost
		s.tellsKeys = s.tx.open || len(t.Numbers) > 0 || t.Kind == router.Copy || s.extended && !s.endsRound() || !s.mayRestart()
	}
	return t.Tells || t.Refers && s.tellsKeys || t.Hides && !s.mayEnd || s.mustTell
}

// mayRestart reports whether the round could run again by now: see rounds.restart.
func (s *conversation) mayRestart() bool {
	r := &s.rerun
	return !r.barred && s.pooling != SessionPooling && s.client.BytesWritten <= r.given && s.client.Holds(r.taken) &&
		!slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.pinned })
}

// endsRound reports whether no further statement of the client's pipeline follows: then the round is short, and can run again.
func (s *conversation) endsRound() bool {
	for rest := s.client.Unread(); len(rest) >= 5; {
		switch rest[0] {
		case 'S':
			return true
		case 'D', 'E':
		default:
			return false
		}
		size := 1 + int(binary.BigEndian.Uint32(rest[1:]))
		if size > len(rest) {
			return false
		}
		rest = rest[size:]
	}
	return false
}

// run runs one planned statement and sends the client its answer, but not ReadyForQuery. The extended protocol uses it for
// statements that the proxy itself answers.
func (s *runner) run(ctx context.Context, t *router.Template, sql string) error {
	if t.Unbound != "" && s.parameters.bound == unbound {
		return errUnbound(t)
	}
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.AllBare, router.Notify, router.Cursor:
		return s.runOnShards(ctx, t, sql)
	case router.Tx:
		if t.Tx.Verb == router.Commit {
			if err := s.several.bringLate(ctx); err != nil { // the transaction ends as by any COMMIT that fails
				_ = s.control.rollback()
				return err
			}
		}
		return s.control.run(ctx, t, sql)
	case router.Set:
		if t.Set.Name == "constraints" {
			if err := s.several.bringLate(ctx); err != nil {
				return err
			}
		}
		given := s.client.Given()
		err := s.set(ctx, t, sql)
		if err == nil && t.Set.Name == "constraints" {
			if err = s.several.ownError(s.followConstraints(ctx, &t.Defers)); err != nil {
				s.client.TakeBack(given)
			}
		}
		return err
	case router.Show:
		if showsOwn(t.Set.Name) {
			return s.showOwn(t.Set.Name)
		}
		return s.several.runOn(ctx, s.backends.anyShard(), sql, false)
	case router.Copy:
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
		return s.explainer.run(t)
	case router.Syntax:
		return s.syntax(ctx, t, sql)
	}
	if t.Reason == nil {
		return wire.Errorf(wire.CodeInternalError, "statement of kind %d was refused without a reason", t.Kind)
	}
	return s.refuse(t)
}

// runOnShards runs a statement on its shards, and then notes what it has left there.
func (s *runner) runOnShards(ctx context.Context, t *router.Template, sql string) error {
	s.warn(t)
	shards, err := s.planner.destination(t, sql)
	if err == nil {
		err = s.temporary.reached(t, shards)
	}
	if err != nil {
		return err
	}
	var after *router.Template
	if leavesState(t) {
		after = t
	}
	switch {
	case s.tx.headOf(t) != nil:
		err = s.fetchCursor(ctx, shards[0], t, sql)
	case s.planner.fitsOneShard(t, shards):
		err = s.several.runPlanOn(ctx, shards[0], t, sql)
	case t.Kind == router.AllBare && t.Name != "" && s.tx.open:
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot run inside a transaction block", t.Name).
			WithHint("It changes the servers of all shards, one after the other: run it by itself.")
	case t.Kind == router.AllBare && !s.tx.open:
		if err = s.bare(ctx, shards, sql); err == nil && t.Spans {
			err = s.followBare(ctx, t)
		}
		if t.Name != "" { // ALTER ROLE … SET: the next login has it
			s.cluster.origins.outdate()
		}
	default:
		err = s.writer.run(ctx, t, shards, sql, nil)
	}
	if err != nil || after == nil {
		return err
	}
	return s.afterwards(ctx, t, shards)
}

// runOn runs SQL on one shard, in the simple protocol. The client gets the answer as it is.
func (s *several) runOn(ctx context.Context, shard topology.ShardID, sql string, write bool) error {
	l, err := s.planner.claimLane(ctx, shard)
	if err != nil {
		return err
	}
	return s.query(l, sql, write)
}

// runPlanOn runs a planned statement on one shard, as runOn does. It also notes what its template asks for: the transaction's
// id before a write, and the numbers that it draws from sequences.
func (s *several) runPlanOn(ctx context.Context, shard topology.ShardID, t *router.Template, sql string) error {
	if s.stmt.tells {
		return s.telling(ctx, t, part{shard: shard, sql: sql})
	}
	l, err := s.planner.claimLane(ctx, shard)
	if err != nil {
		return err
	}
	if l.begun {
		s.backends.askIdentity(l, t)
	}
	if len(t.Numbers) > 0 {
		s.beforeNumbers(l, t)
	}
	return s.query(l, sql, t.Write && !t.Private)
}

// query sends a lane a simple Query of the client, and passes the answer on.
func (s *sender) query(l *lane, sql string, write bool) error {
	if write && !s.backends.isConnected(l) {
		return s.answers.lose(l, errClosedIdle)
	}
	if write {
		l.writes(s.stmt.args.Keys)
	}
	s.stmt.unanswered = s.client.Given()
	l.query(sql, queryReply)
	err := s.answers.receive(l)
	if stale, ok := err.(*staleError); ok && mayCommit(sql) {
		return stale.forClient(true)
	}
	return err
}

// warn sends the notices of the plan, such as that UNIQUE holds on each shard only.
func (s *runner) warn(t *router.Template) {
	for _, n := range t.Notices {
		s.sendNotice(wire.SeverityWarning, "01000", n)
	}
	if t.Create != nil && t.Create.Notice != "" {
		s.sendNotice(wire.SeverityNotice, "00000", t.Create.Notice)
	}
}

// refuse returns the error of a statement that is not supported. For PREPARE TRANSACTION it rolls back first, as PostgreSQL does if that fails.
func (s *runner) refuse(t *router.Template) error {
	if t.Tx.Verb == router.PrepareTransaction && s.tx.open {
		if err := s.control.rollback(); err != nil {
			return err
		}
	}
	return t.Reason
}

// leavesState reports whether a statement changes something that the session must keep track of: a cursor, a setting, a sequence, the schema.
func leavesState(t *router.Template) bool {
	return t.Pin || t.Alters || t.Numbered || t.Declare != "" || t.Config || t.Schema || len(t.Numbers) > 0
}

// afterwards keeps track of what a statement has changed: see leavesState.
func (s *runner) afterwards(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	for _, l := range s.lanes {
		if t.Pin && slices.Contains(shards, l.shard) && (!t.First || l.shard == 0 || len(shards) == 1) { // with several, the first shard has taken the locks
			l.keep(keepsState)
		}
	}
	if t.Alters {
		if err := s.temporary.learn(shards[0], t); err != nil {
			return err
		}
	}
	if t.Numbered {
		s.sequences.last = lastOfTemporary
	}
	if t.Declare != "" && (s.tx.open || t.Hold) {
		s.control.noteCursor(t, shards[0], nil)
	}
	if t.Config {
		if err := s.followCalls(t.SetConfig, shards[0]); err != nil {
			return err
		}
	}
	if len(t.Lends) == 0 || slices.Contains(shards, sequenceHome) {
		if err := s.several.learnNumbers(t); err != nil {
			return err
		}
	}
	if t.Schema {
		return s.changedSchema(ctx)
	}
	return nil
}

// planner plans statements by the newest map, finds their shards, and decides whether a statement must be planned again.
type planner struct {
	*conversation
	names      *names
	presence   *presence
	parameters *parameters
	inUse      *inUse
	answers    *answers
	backends   *backends
	control    *control
	temporary  *temporary
	keyNumber  func(context.Context, *router.Lend) (int64, error) // sequences.keyNumber: the only way back up

	scratch router.Scratch
	spans   []router.Span
}

const unbound topology.ShardID = -1

// template plans a statement with the newest snapshot.
func (s *planner) template(ctx context.Context, sql string) (*router.Template, error) {
	s.stmt.snap = s.adoptLatestMap()
	if err := s.temporary.refresh(); err != nil {
		return nil, err
	}
	t, err := s.cluster.router.Template(s.stmt.snap, s.parameters.env, sql, &s.scratch)
	if err == nil && t.Config {
		err = ownSettings(t.SetConfig)
	}
	if err == nil && (t.Kind != router.Tx || t.Tx.Verb != router.Rollback) {
		err = s.tx.takeUntold()
	}
	switch {
	case err != nil, s.parameters.bound != unbound, s.tx.failed:
		return t, err
	case len(t.Unknown) > 0:
		return s.planUnknown(ctx, t, sql)
	case len(t.Errands) > 0:
		return s.changeTriggers(ctx, t, sql)
	}
	return t, nil
}

// adoptLatestMap moves the session to the newest map, if its transaction allows that, and returns the snapshot to plan with. Backends on shards that
// have left the map are closed.
func (s *planner) adoptLatestMap() *topology.Snapshot {
	latest := s.cluster.Snapshot()
	if latest.Epoch != s.routes.snap.Epoch {
		if s.adoptMap() {
			latest = s.cluster.Snapshot()
		}
		if latest.Epoch != s.routes.snap.Epoch {
			latest = s.routes.snap.WithSchema(latest.Schema)
		}
	}
	if s.tx.own != nil {
		return s.tx.own
	}
	return latest
}

// setArgs sets the arguments of the current statement: all that differs between two executions of one template. The keys found so far stay.
func (s *planner) setArgs(sql string, literals []router.Literal, params router.ParamSource) {
	s.stmt.args = router.Args{SQL: sql, Literals: literals, Params: params, Foreign: s.parameters.foreign, IgnoresHold: s.ignoresHold, Keys: s.stmt.args.Keys, Entries: &s.stmt.entries}
	if !s.tx.open {
		s.stmt.args.Homes = s.cluster.homes
	}
}

// route sets stmt.shards by the keys in the statement's literals or parameters.
func (s *planner) route(t *router.Template, sql string, params router.ParamSource) error {
	s.setArgs(sql, s.scratch.Literals, params)
	var err *router.Error
	s.stmt.shards, err = t.Route(s.stmt.snap, &s.stmt.args, s.stmt.shards[:0])
	if err != nil {
		return err
	}
	return nil
}

// destination returns the shards that a statement runs on.
func (s *planner) destination(t *router.Template, sql string) ([]topology.ShardID, error) {
	s.stmt.args.Keys.Reset()
	if err := s.heldTables(t); err != nil {
		return nil, err
	}
	if t.Kind == router.Cursor {
		if shard, open := s.names.shardOfCursor(t.Name); open && (s.tx.open || s.tx.held[t.Name]) { // a cursor stays on its shard, even if its key has moved
			if t.Write && s.tx.heads[t.Name] != nil {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported, "cursor \"%s\" has rows of several shards, which cannot be written through it", t.Name).
					WithHint("Write them by their key.")
			}
			return append(s.stmt.shards[:0], shard), nil
		}
	}
	if s.parameters.bound != unbound {
		return append(s.stmt.shards[:0], s.parameters.bound), s.parameters.heldBound()
	}
	if t.Block && !s.tx.open {
		return append(s.stmt.shards[:0], s.backends.anyShard()), nil // outside of a transaction the statement is an error, which any shard words as PostgreSQL does
	}
	if _, open := s.tx.cursors[t.Declare]; open && t.Declare != "" {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", t.Declare)
	}
	switch t.Kind {
	case router.Keyed, router.Insert:
		if err := s.route(t, sql, nil); err != nil {
			return nil, err
		}
		return s.stmt.shards, nil
	case router.Scatter:
		return s.everyShard(), s.heldKeys()
	case router.All, router.AllBare:
		sharded := func(table *topology.Table) bool { return table.Kind == topology.Sharded } // a reference table has no keys
		if t.Schema || t.Kind == router.AllBare || slices.ContainsFunc(t.Tables, sharded) {
			if err := s.heldKeys(); err != nil {
				return nil, err
			}
		}
		shards, err := s.allShards()
		if err == nil && t.Database != "" {
			err = s.checkDatabase(t, shards)
		}
		return shards, err
	case router.Cursor:
		if shard, ok := s.names.shardOfCursor(t.Name); ok {
			return append(s.stmt.shards[:0], shard), nil
		}
	case router.Notify:
		return append(s.stmt.shards[:0], 0), nil
	case router.Any:
		if t.First {
			return append(s.stmt.shards[:0], 0), nil
		}
	}
	return append(s.stmt.shards[:0], s.backends.anyShard()), nil
}

// everyShard returns all shards that may own keys: those that are not joining.
func (s *planner) everyShard() []topology.ShardID {
	s.stmt.shards = s.stmt.shards[:0]
	for i := range s.stmt.snap.Shards {
		if s.stmt.snap.Shards[i].State != topology.ShardJoining {
			s.stmt.shards = append(s.stmt.shards, topology.ShardID(i))
		}
	}
	return s.stmt.shards
}

// fitsOneShard reports whether a statement can be sent to its one shard as it is.
func (s *planner) fitsOneShard(t *router.Template, shards []topology.ShardID) bool {
	switch {
	case len(shards) != 1 || s.borrows(t, shards[0]):
		return false
	case s.parameters.bound != unbound, t.Kind == router.Keyed && !t.Write:
		return true
	}
	return !definesTables(t) && t.Filling == nil && t.Computed == nil && t.Instead == "" && !t.MovesRows(1) && (t.Kind == router.Keyed || !t.Feeds())
}

// definesTables reports whether a statement may change the schema of all shards.
func definesTables(t *router.Template) bool { return t.Schema && t.Kind == router.All }

// claim takes backends on these shards. If the map has changed while the session waited for a backend, claim returns a staleError:
// nothing of the statement was sent, and it must be planned again.
func (s *planner) claim(ctx context.Context, shards ...topology.ShardID) error {
	if s.reads.now.From == topology.ReadExact {
		if err := s.backends.catchUp(ctx, shards); err != nil {
			return err
		}
	}
	for _, shard := range shards {
		if _, err := s.backends.acquire(ctx, shard); err != nil {
			return err
		}
	}
	ours, latest := s.routes.snap.Epoch, s.cluster.Snapshot()
	if latest.Epoch != ours && s.tx.planned { // a shard may be joining: until the statement has its locks on the first shard, the join does not wait for it
		if err := s.settlePipeline(); err != nil {
			return err
		}
	}
	if latest.Epoch != ours && s.canFollow(latest) {
		return &staleError{shard: s.shardName(shards[0]), ours: ours, early: true}
	}
	return s.tx.takeUntold()
}

// claimLane claims one shard and returns its lane, ready for the statement. claim takes the backend, and lane finds it.
func (s *planner) claimLane(ctx context.Context, shard topology.ShardID) (*lane, error) {
	if err := s.claim(ctx, shard); err != nil {
		return nil, err
	}
	return s.backends.lane(ctx, shard)
}

// ends reports whether a statement may run in a failed transaction, because it ends the transaction or returns to a
// savepoint.
func ends(t *router.Template) bool {
	switch t.Tx.Verb {
	case router.Commit, router.Rollback, router.RollbackTo, router.PrepareTransaction:
		return true
	}
	return false
}
