package session

import (
	"context"
	"slices"

	"shardproxy/proxy/execute"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Statements about rows leave shards out only where they must: if there are more shards than connections, or the transaction has steps already.

// leaveOutShards reduces what a statement needs to the present shards, if the others can follow later. It returns the steps to run then.
func (s *statement) leaveOutShards(ctx context.Context, needs *execute.Needs, steps func() (string, error)) (func() (string, error), error) {
	t, fits := s.Template, s.quota.checkBudget(needs.Shards) == nil
	if fits && !s.tx.Replays() || !s.backends.mayReplay() || t.Traits.Temporary || len(t.Effects.Reservations) > 0 {
		return steps, nil
	}
	_, replicates := s.Plan.(*router.Replicate)
	switch asWritten := s.Plan == (router.Run{}); {
	case t.Kind == router.All && (asWritten || replicates):
		s.replays, needs.Shards = true, s.presentShards()
		return func() (string, error) {
			if err := s.lockForJournal(ctx); err != nil {
				return "", err
			}
			return steps()
		}, nil
	case fits || s.parameters.modes().isolation != readCommitted:
	case !needs.Writes && !t.Traits.Write && s.tx.Open:
		s.releases = true
		return steps, s.keepLocked(ctx)
	case asWritten && s.SQL != "" && t.Kind != router.Insert && len(t.Written) == 1 && !t.IsQuery() && !t.Effects.Opaque && t.Routing.Combine:
		return s.writeInWaves(ctx, needs, steps)
	}
	return steps, nil
}

// keepLocked comes before a read that gives back its backends. The steps may have locked its tables, so that no row can change unseen. Shards with rows must stay then.
func (s *statement) keepLocked(ctx context.Context) error {
	for _, table := range s.Template.Tables {
		locks := func(e transaction.Logged) bool {
			return e.Step != nil && (e.Step.Defines != "" || slices.Contains(e.Step.Writes, table.TableName))
		}
		if table.Kind.ByKey() && s.tx.Has(locks) && s.cluster.Snapshot().Schema.Knows(s.currentSchema(), table) {
			empty := transaction.Require("NOT EXISTS (SELECT FROM " + table.SQL() + ")")
			if err := s.backends.involve(ctx, empty); err != nil {
				return err
			}
			s.backends.record(empty)
		}
	}
	return nil
}

// definesSchema reports whether a step of the transaction changes the schema.
func (s *conversation) definesSchema() bool {
	return s.tx.Has(func(e transaction.Logged) bool { return e.Step != nil && e.Step.Defines != "" })
}

// lockForJournal comes before a write of reference tables. A shard that applies it from the journal must find the rows that the first shard has found, and must
// have none of its own that object. Otherwise the transaction is atomic.
func (s *statement) lockForJournal(ctx context.Context) error {
	if err := s.backends.beginSteps(ctx, s.presentShards(), false); err != nil {
		return err
	}
	t, schema := s.Template, s.currentSchema()
	onlyAdds := t.Traits.Adds
	note := &transaction.Step{Atomic: len(t.Written) != 1 || t.Effects.Opaque || s.stmt.reports || !onlyAdds && !s.definesSchema(), Writes: []topology.TableName{}}
	for _, table := range t.Written {
		note.Writes = append(note.Writes, table.TableName)
		note.Atomic = note.Atomic || table.Triggers || table.Policies || !onlyAdds && len(schema.Referring([]*topology.Table{table})) > 1
	}
	if s.backends.record(note); note.Atomic || onlyAdds {
		return nil
	}
	_, err := s.answers.run(s.firstBegun(), "LOCK TABLE "+t.Written[0].SQL()+" IN SHARE ROW EXCLUSIVE MODE")
	return err
}

// onPresent is onAll for the shards of the transaction. The others replay the first fragment.
func (s *sender) onPresent(ctx context.Context, parts []execute.Fragment, head []byte, meanwhile func(context.Context) error) (string, error) {
	step := stepOf(parts[0])
	present, err := s.recordReporting(ctx, step)
	if err != nil {
		return "", err
	}
	tag, err := s.onAll(ctx, slices.DeleteFunc(parts, func(f execute.Fragment) bool { return !slices.Contains(present, f.Shard) }), head, meanwhile)
	if _, rows, counted := wire.SplitTag(tag); counted {
		step.Rows = &rows
	}
	return tag, err
}

// recordReporting records steps of the current statement, and returns the shards that must run them now. These include all shards that will report changes.
func (s *sender) recordReporting(ctx context.Context, steps ...*transaction.Step) ([]topology.ShardID, error) {
	if s.stmt.reports {
		if err := s.backends.involve(ctx, steps...); err != nil {
			return nil, err
		}
		steps[0].Atomic = true
	}
	s.backends.record(steps...)
	return s.begunShards(), nil
}

// Repeating implements execute.Shards.
func (s *statement) Repeating(ctx context.Context, others []topology.ShardID, fragments []execute.Fragment, rows int64) ([]topology.ShardID, error) {
	if err := s.backends.refreshJournal(ctx); err != nil || !s.replays {
		return others, err
	}
	steps := make([]*transaction.Step, len(fragments))
	for i, f := range fragments {
		if steps[i] = stepOf(f); f.Effect == execute.Writes {
			steps[i].Rows = &rows
		}
	}
	present, err := s.recordReporting(ctx, steps...)
	return slices.DeleteFunc(present, func(shard topology.ShardID) bool { return shard == firstShard }), err
}

// releaseRead is releaseFrom for the lanes of a statement that may also leave them in a transaction: see statement.releases.
func (s *statement) releaseRead(held int) error {
	if !s.releases || held >= len(s.lanes) {
		return s.releaseFrom(held)
	}
	done := slices.DeleteFunc(slices.Clone(s.lanes[held:]), func(l *lane) bool { return l.wrote || l.decides || l.tables > 0 })
	for _, l := range done {
		l.query("ROLLBACK", queryHidden)
	}
	if err := s.answers.exchange(done); err != nil {
		return err
	}
	for _, l := range done {
		s.control.leaveBlock(l)
	}
	return nil
}
