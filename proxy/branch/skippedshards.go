package branch

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// On a large cluster, a schema change that commutes with writes leaves out the shards that are away. The change becomes a transaction.Step for these skipped
// shards (docs/decisions/0067-wide-transactions-borrow-connections.md). One rule holds throughout: each branch in the transaction has run all steps.
//
//	statement ──► the present shards ──► Step ─┬─► a shard that joins later: replayOn
//	                                           └─► COMMIT: an entry of the journal

// Skippable returns the shards that a change leaves out if they can run it later.
func (s *Schema) Skippable(ctx context.Context) ([]topology.ShardID, error) {
	others := s.shardsBeside(s.requiredShards())
	if s.tx.Replays() {
		return others, nil
	}
	return s.awayAmong(ctx, others)
}

// BeginChange is the first step of a schema change on the present shards. skipped is the number of the others.
func (s *Schema) BeginChange(ctx context.Context, t *router.Template, present []topology.ShardID, skipped int) error {
	s.tx.defines = s.tx.defines || !t.Traits.Block && len(present)+skipped > 1
	if err := s.lockPolitely(ctx, t, present); err != nil || skipped == 0 {
		return err
	}
	if err := s.beginSteps(ctx, present, s.stmt.Attempt.OwnsBlock && !s.params.Modes().ReadOnly); err != nil {
		return err
	}
	s.Record(&transaction.Step{Defines: t.Shape})
	return nil
}

// Record notes steps that all branches of the transaction have run, or are about to.
func (s *Schema) Record(steps ...*transaction.Step) {
	if !s.tx.Replays() { // what the first shard has committed before may only be prepared on another one
		steps = slices.Insert(steps, 0,
			transaction.Run("SELECT "+transaction.AwaitPartsCondition(transaction.GroupOf(s.client.ShardName(topology.FirstShard)))))
	}
	for _, step := range steps {
		s.tx.Note(transaction.Logged{Step: step, Settings: s.params.Settings})
	}
	if s.round.Open {
		s.round.Bar()
	}
}

// StepOf returns a fragment as a step.
func StepOf(f execute.Fragment) *transaction.Step {
	if f.Prepared == nil {
		return transaction.Run(f.SQL)
	}
	return &transaction.Step{SQL: []byte(f.Prepared.SQL), Types: wire.Portable(lane.TypesFor(f.Prepared, lane.ParseHidden)), Bind: slices.Clone(f.Bind)}
}

// requiredShards returns the first shard, the shards of the session's branches, and the shards of moves: a move needs the same schema on both of its shards.
func (s *Schema) requiredShards() []topology.ShardID {
	shards := []topology.ShardID{topology.FirstShard}
	for _, b := range s.set.All {
		shards = append(shards, b.Shard)
	}
	for _, m := range slices.Concat(s.client.Routes.Snap.Moving(), s.cluster.Snapshot().Moving()) {
		for _, name := range []string{m.Source, m.Target} {
			if shard, there := s.client.Routes.Snap.ShardByName(name); there {
				shards = append(shards, shard)
			}
		}
	}
	slices.Sort(shards)
	return slices.Compact(shards)
}

// shardsBeside returns all shards but the given ones and those that are still joining.
func (s *Schema) shardsBeside(some []topology.ShardID) (others []topology.ShardID) {
	skips, latest := make([]bool, len(s.client.Routes.Snap.Shards)), s.cluster.Snapshot()
	for _, shard := range some {
		skips[shard] = true
	}
	for i, shard := range s.client.Routes.Snap.Shards {
		if shard.State == topology.ShardJoining { // see Map.AllShards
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
func (s *Schema) awayAmong(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	if len(shards) == 0 {
		return nil, nil
	}
	list := make([]*topology.Shard, len(shards))
	for i, shard := range shards {
		list[i] = &s.client.Routes.Snap.Shards[shard]
	}
	ctx, end := s.client.UntilCanceled(ctx)
	defer end()
	away, err := s.cluster.Journal.Away(ctx, s.client.User.ServerUser, list)
	return slices.DeleteFunc(slices.Clone(shards), func(shard topology.ShardID) bool { return !away[s.client.ShardName(shard)] }), err
}

// beginSteps must be called before a statement records steps. The first call of a transaction notes how often the schema has changed so far.
// With takesTurn, other schema changes wait from now on, so they cannot make this one fail at its commit.
func (s *Schema) beginSteps(ctx context.Context, present []topology.ShardID, takesTurn bool) error {
	if err := s.set.Join(ctx, present); err != nil || s.tx.Replays() {
		return err
	}
	sql := fence.JournalDefinitions
	if takesTurn {
		sql = s.cluster.Schema.Secret().TakeTurnSQL(false)
	}
	rows, err := s.set.FirstBegun().Run(sql)
	if err == nil {
		s.tx.definitions = rows[0][0]
	}
	return err
}

// replayOn begins the transaction on a branch, with all its steps. After an error the shard is skipped again.
func (s *Schema) replayOn(b *Branch) error {
	shard := s.client.ShardName(b.Shard)
	b.Silent = true
	defer func() { b.Silent, b.Rows = false, nil }()
	for _, step := range s.tx.Steps(shard, s.params.Settings, true) {
		if step.Bind == nil {
			b.Query(string(step.SQL), lane.QueryHidden)
		} else {
			b.SendParse(&backend.Statement{SQL: string(step.SQL), Types: step.Types}, lane.ParseProbe)
			b.RunOwn("", step.Bind, lane.ExecuteHidden)
			b.Sync()
		}
		err := b.Receive()
		if e, ok := err.(*lane.ServerError); ok {
			e.Position, err = 0, e.Reported()
		}
		if err != nil {
			if s.tx.Doomed = s.tx.Doomed || b.Pinned; !b.Pinned && b.InUse {
				b.Conn.Broken = true
				s.set.Drop(b)
			}
			return err
		}
	}
	return nil
}
