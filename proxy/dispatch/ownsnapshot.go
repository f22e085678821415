package dispatch

import (
	"context"
	"maps"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/cluster"
)

// In READ COMMITTED, a shard that a statement asks twice takes two snapshots. So a statement with such steps, if it is its whole transaction, reads in a
// REPEATABLE READ block of the proxy's own. Where a client would get 40001, the steps run again, from a cut of more shards.

// ownAttempts bounds the attempts of a statement that cannot take a cut of all shards.
const ownAttempts = 4

// InOneSnapshot implements execute.Shards.
func (s *statement) InOneSnapshot(ctx context.Context, read func() error) error {
	if !s.mayOwnSnapshot() {
		return read()
	}
	shards, entries, env := s.admitted, s.stmt.Entries, s.params.Env
	for times := range ownAttempts {
		s.stmt.Entries.Known = maps.Clone(entries.Known)
		err := s.branches.Cuts.BeginOwnSnapshot(ctx, shards)
		if err == nil {
			err = read()
		}
		if err != nil && err != branch.ErrMissedCrossing {
			return err // Transact ends the block
		}
		shards = s.branches.Cuts.SnapshotShards()
		s.branches.Cuts.EndOwnSnapshot()
		if s.stmt.Entries, s.params.Env = entries, env; err == nil {
			return nil
		}
		s.cluster.Stats.Cuts[cluster.CutRepeated].Add(1)
		if all := s.branches.Cuts.AvailableShards(); all != nil && (len(all) <= s.quota.WaveWidth() || times == ownAttempts-2) {
			shards = all
		}
	}
	return read()
}

// SharesSnapshot implements execute.Shards.
func (s *statement) SharesSnapshot() bool {
	return s.mayOwnSnapshot() || s.tx.Snapshots.Own || !s.branches.Cuts.BindsEach()
}

// mayOwnSnapshot reports whether the statement is a read in READ COMMITTED that no other statement has preceded in its transaction.
func (s *statement) mayOwnSnapshot() bool {
	return s.stmt.Attempt.OnlyStatement && !s.tx.Open && !s.Nested && !s.Template.Traits.Write && s.reads.TakesCuts()
}
