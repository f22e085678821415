package session

import (
	"context"
	"maps"
	"slices"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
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
	shards, entries, env := s.admitted, s.stmt.entries, s.parameters.env
	for attempt := range ownAttempts {
		s.stmt.entries.Known = maps.Clone(entries.Known)
		err := s.beginOwnSnapshot(ctx, shards)
		if err == nil {
			err = read()
		}
		if err != nil && err != errMissedCrossing {
			return err // Transact ends the block
		}
		shards = s.planner.snapshotShards()
		s.endOwnSnapshot()
		if s.stmt.entries, s.parameters.env = entries, env; err == nil {
			return nil
		}
		s.cluster.Stats.Cuts[cluster.CutRepeated].Add(1)
		if all := s.planner.availableShards(); all != nil && (len(all) <= s.quota.waveWidth() || attempt == ownAttempts-2) {
			shards = all
		}
	}
	return read()
}

// SharesSnapshot implements execute.Shards.
func (s *statement) SharesSnapshot() bool {
	return s.mayOwnSnapshot() || s.tx.snapshots.own || !s.bindsCuts()
}

// mayOwnSnapshot reports whether the statement is a read in READ COMMITTED that no other statement has preceded in its transaction.
func (s *statement) mayOwnSnapshot() bool {
	return s.stmt.attempt.onlyStatement && !s.tx.Open && !s.Nested && !s.Template.Traits.Write && s.parameters.takesCuts()
}

// beginOwnSnapshot opens the block, with a cut of some shards.
func (s *statement) beginOwnSnapshot(ctx context.Context, shards []topology.ShardID) error {
	for _, l := range s.lanes { // they have only described the statement
		l.sync()
	}
	s.tx.begin("BEGIN ISOLATION LEVEL REPEATABLE READ", s.parameters.settings)
	s.tx.Implicit, s.tx.isolation, s.tx.snapshots.own = true, "repeatable read", true
	return s.planner.agree(ctx, slices.Sorted(slices.Values(shards)))
}

// endOwnSnapshot ends the block. The client's portals stay, and the session does not wait for the answers.
func (s *statement) endOwnSnapshot() {
	for _, l := range s.lanes {
		if l.begun {
			l.query("COMMIT", queryHidden)
			l.leave()
		}
	}
	s.tx.end()
}
