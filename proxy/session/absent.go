package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/replay"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// On a large cluster, a statement for all shards runs only on those that are present in its transaction, and becomes a transaction.Step for the absent ones
// (docs/decisions/0067-absent-shards-replay-a-transaction.md). One rule holds throughout: each lane in the transaction has run all steps.
//
//	statement ──► the present shards ──► Step ─┬─► a shard that joins later: replayOn
//	     ▲                                     └─► COMMIT: commitInWaves
//	     └── involve: a shard that must answer or report joins now

// mayReplay reports whether absent shards could do later what the current statement does now. They would lack the proxy's own savepoints, roles and values.
func (s *backends) mayReplay() bool {
	return s.parameters.bound == unbound && s.stmt.marks == 0 && !s.stmt.trusts && !s.stmt.assumed && s.tx.policyValues == nil && s.cluster.Journal.Installed()
}

// presentShards returns the first shard, the shards of the session's lanes, and the shards of moves: a move needs the same schema on both of its shards.
func (s *conversation) presentShards() []topology.ShardID {
	shards := []topology.ShardID{firstShard}
	for _, l := range s.lanes {
		shards = append(shards, l.shard)
	}
	for _, m := range slices.Concat(s.routes.Snap.Moving(), s.cluster.Snapshot().Moving()) {
		for _, name := range []string{m.Source, m.Target} {
			if shard, there := s.routes.Snap.ShardByName(name); there {
				shards = append(shards, shard)
			}
		}
	}
	slices.Sort(shards)
	return slices.Compact(shards)
}

// shardsBeside returns all shards that must do what every shard does, except for some.
func (s *conversation) shardsBeside(some []topology.ShardID) (others []topology.ShardID) {
	skips, latest := make([]bool, len(s.routes.Snap.Shards)), s.cluster.Snapshot()
	for _, shard := range some {
		skips[shard] = true
	}
	for i, shard := range s.routes.Snap.Shards {
		if shard.State == topology.ShardJoining { // see planner.allShards
			id, there := latest.ShardByName(shard.Name)
			skips[i] = skips[i] || !there || latest.Shards[id].State == topology.ShardJoining
		}
		if !skips[i] {
			others = append(others, topology.ShardID(i))
		}
	}
	return others
}

// begunShards returns the shards on which the transaction has begun, in their order.
func (s *conversation) begunShards() (shards []topology.ShardID) {
	for _, l := range s.lanes {
		if l.begun {
			shards = append(shards, l.shard)
		}
	}
	slices.Sort(shards)
	return shards
}

// join brings shards into the open transaction.
func (s *backends) join(ctx context.Context, shards []topology.ShardID) error {
	err := s.quota.checkBudget(shards)
	for i := 0; i < len(shards) && err == nil; i++ {
		_, err = s.lane(ctx, shards[i])
	}
	return err
}

// beginSteps comes before a statement records steps. The first one notes how often the schema has changed so far. A statement that takes its turn at once has
// other changes wait, and so does not fail for them.
func (s *backends) beginSteps(ctx context.Context, present []topology.ShardID, takesTurn bool) error {
	if err := s.join(ctx, present); err != nil || s.tx.Replays() {
		return err
	}
	sql := fence.JournalDefinitions
	if takesTurn {
		sql = s.cluster.Schema.Secret().TakeTurnSQL(false)
	}
	rows, err := s.answers.run(s.firstBegun(), sql)
	if err == nil {
		s.tx.definitions = rows[0][0]
	}
	return err
}

// record notes steps that all lanes of the transaction have run, or are about to.
func (s *backends) record(steps ...*transaction.Step) {
	if !s.tx.Replays() { // what the first shard has committed before may only be prepared on another one
		steps = slices.Insert(steps, 0, transaction.Run("SELECT "+transaction.AwaitPartsCondition(transaction.GroupOf(s.shardName(firstShard)))))
	}
	for _, step := range steps {
		s.tx.Note(transaction.Logged{Step: step, Settings: s.parameters.settings})
	}
	s.rerun.barred = s.rerun.barred || s.rerun.open
}

// stepOf returns a fragment as a step.
func stepOf(f execute.Fragment) *transaction.Step {
	if f.Prepared == nil {
		return transaction.Run(f.SQL)
	}
	return &transaction.Step{SQL: []byte(f.Prepared.SQL), Types: wire.Portable(typesFor(f.Prepared, parseHidden)), Bind: slices.Clone(f.Bind)}
}

// replayOn begins the transaction on a lane, with all its steps. After an error the shard is absent again.
func (s *backends) replayOn(l *lane) error {
	shard := s.shardName(l.shard)
	l.silent = true
	defer func() { l.silent, l.rows = false, nil }()
	for _, step := range s.tx.Steps(shard, s.parameters.settings, true) {
		if step = step.On(shard); step.Bind == nil && step.Data == nil {
			l.query(string(step.SQL), queryHidden)
		} else {
			s.answers.sendParse(l, &backend.Statement{SQL: string(step.SQL), Types: step.Types}, parseProbe)
			if step.Data != nil {
				l.copyIn("", step.Data)
			} else {
				l.runOwn("", step.Bind, executeHidden)
			}
			l.sync()
		}
		err := s.answers.receive(l)
		if e, ok := err.(*serverError); ok {
			e.Position, err = 0, e.Reported()
		}
		if err := step.Check(l.tag, err); err != nil {
			if s.tx.Doomed = s.tx.Doomed || l.pinned; !l.pinned && slices.Contains(s.lanes, l) {
				l.conn.Broken = true
				s.inUse.drop(l)
			}
			return err
		}
	}
	return nil
}

// partsOn returns the transaction as these absent shards would run it.
func (s *backends) partsOn(shards []topology.ShardID) *replay.Parts {
	settings := s.parameters.settings
	if origin := s.parameters.defaults.Origin; origin != nil {
		settings = origin.With(settings)
	}
	p := &replay.Parts{Journal: s.cluster.Journal, Role: s.user.ServerUser, Epoch: s.stampEpoch(), Found: router.FoundVersions}
	p.Steps = append([]*transaction.Step{transaction.Run(backend.NoSettings.Difference(settings.Without("application_name")))}, s.tx.Steps("", s.parameters.settings, false)...)
	for _, shard := range shards {
		p.Absent = append(p.Absent, &s.routes.Snap.Shards[shard])
	}
	return p
}

// rehearse is replay.Parts.Rehearse for some absent shards. It also returns those on which the steps fail.
func (s *backends) rehearse(ctx context.Context, absent []topology.ShardID, most int, steps ...*transaction.Step) (r replay.Rehearsal, failed []topology.ShardID, err error) {
	p := s.partsOn(absent)
	err = s.whileWaiting(ctx, func() string { return fmt.Sprintf("%d of %d shards have been asked", p.Done.Load(), len(absent)) }, func(ctx context.Context) (err error) {
		r, err = p.Rehearse(ctx, most, steps...)
		return err
	})
	for _, shard := range absent {
		if _, fails := r.Rows[s.shardName(shard)]; fails {
			failed = append(failed, shard)
		}
	}
	return r, failed, err
}

// involve brings the shards into the transaction that could not replay some steps, as they have rows to report or to count.
func (s *backends) involve(ctx context.Context, steps ...*transaction.Step) error {
	room := s.quota.room()
	r, failed, err := s.rehearse(ctx, s.shardsBeside(s.begunShards()), room, steps...)
	switch {
	case err != nil:
		return err
	case len(failed) > room:
		return s.errTooWide(r)
	}
	return s.join(ctx, failed)
}

// errTooWide returns the error for a rehearsal that has failed on more shards than can join.
func (s *backends) errTooWide(r replay.Rehearsal) error {
	if r.Err != nil && !sqlstate.Is(r.Err, wire.CodeForeignKeyViolation) { // the parent may only be on another shard
		return wavesError(r.Err)
	}
	return wire.Errorf(wire.CodeTooManyConnections, "this concerns rows on more shards than the proxy may have connections, which is %d", s.cluster.Live().Pools.Total).
		WithHint("Work on fewer rows at a time, in a transaction that does not change the schema. Create a unique index CONCURRENTLY. Or raise pool.max_backends.")
}

const (
	keepAliveEvery = 2 * time.Second // servers end a transaction that is idle for long
	progressEvery  = 5               // after so many of these times the client is told how far the work is
)

// whileWaiting runs work on absent shards, which the client may cancel. Meanwhile it keeps the transaction alive, and tells the client of the progress.
func (s *backends) whileWaiting(ctx context.Context, progress func() string, work func(context.Context) error) error {
	ctx, end := s.presence.untilCanceled(ctx)
	defer end()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	for ticks := 1; ; ticks++ {
		s.presence.waiter.Task.StepAside()
		select {
		case err := <-done:
			return wavesError(err)
		case <-time.After(keepAliveEvery):
		}
		for _, l := range slices.Clone(s.lanes) {
			if l.begun && !l.pending() && l.conn.Status == 'T' {
				if _, err := s.answers.run(l, "SHOW port"); err != nil {
					cancel(err)
				}
			}
		}
		if s.presence.hungUp() {
			cancel(backend.ErrHungUp)
		} else if ticks%(progressEvery*timelimit.Factor()) == 0 && s.client.Hold == 0 {
			s.sendNotice(wire.SeverityNotice, "00000", progress())
			s.client.FlushTo(s.client.Given())
		}
	}
}

// wavesError returns an error of package replay as the client is to get it. The position is not one in the current statement.
func wavesError(err error) error {
	if errors.Is(err, replay.ErrAway) {
		return wire.Errorf(wire.CodeCannotConnectNow, "%v", err).WithHint("Nothing was changed. This transaction needs all shards: try again later.")
	}
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Position != 0 {
		e.Position = 0
	}
	return err
}
