package session

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// On a large cluster, a schema change that commutes with writes leaves out the shards that are away. The change becomes a transaction.Step for these skipped
// shards (docs/decisions/0067-wide-transactions-borrow-connections.md). One rule holds throughout: each lane in the transaction has run all steps.
//
//	statement ──► the present shards ──► Step ─┬─► a shard that joins later: replayOn
//	                                           └─► COMMIT: an entry of the journal

// requiredShards returns the first shard, the shards of the session's lanes, and the shards of moves: a move needs the same schema on both of its shards.
func (s *conversation) requiredShards() []topology.ShardID {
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

// shardsBeside returns all shards but the given ones and those that are still joining.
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

// awayAmong returns the given shards that cannot be used now.
func (s *backends) awayAmong(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	if len(shards) == 0 {
		return nil, nil
	}
	list := make([]*topology.Shard, len(shards))
	for i, shard := range shards {
		list[i] = &s.routes.Snap.Shards[shard]
	}
	ctx, end := s.presence.untilCanceled(ctx)
	defer end()
	away, err := s.cluster.Journal.Away(ctx, s.user.ServerUser, list)
	return slices.DeleteFunc(slices.Clone(shards), func(shard topology.ShardID) bool { return !away[s.shardName(shard)] }), err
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
	err := s.acquireAll(ctx, shards)
	for i := 0; i < len(shards) && err == nil; i++ {
		_, err = s.lane(ctx, shards[i])
	}
	return err
}

// beginSteps must be called before a statement records steps. The first call of a transaction notes how often the schema has changed so far.
// With takesTurn, other schema changes wait from now on, so they cannot make this one fail at its commit.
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

// replayOn begins the transaction on a lane, with all its steps. After an error the shard is skipped again.
func (s *backends) replayOn(l *lane) error {
	shard := s.shardName(l.shard)
	l.silent = true
	defer func() { l.silent, l.rows = false, nil }()
	for _, step := range s.tx.Steps(shard, s.parameters.settings, true) {
		if step.Bind == nil {
			l.query(string(step.SQL), queryHidden)
		} else {
			s.answers.sendParse(l, &backend.Statement{SQL: string(step.SQL), Types: step.Types}, parseProbe)
			l.runOwn("", step.Bind, executeHidden)
			l.sync()
		}
		err := s.answers.receive(l)
		if e, ok := err.(*serverError); ok {
			e.Position, err = 0, e.Reported()
		}
		if err != nil {
			if s.tx.Doomed = s.tx.Doomed || l.pinned; !l.pinned && slices.Contains(s.lanes, l) {
				l.conn.Broken = true
				s.inUse.drop(l)
			}
			return err
		}
	}
	return nil
}
