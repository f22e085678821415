package branch

import (
	"slices"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// LeavesOthers reports whether the round has used only branches that it can give up: none that took part in the transaction before, and none that is
// pinned.
func (s *Set) LeavesOthers() bool {
	round := s.client.Round()
	return s.orphaned == "" && !slices.ContainsFunc(s.All, func(b *Branch) bool {
		return b.usedIn == round && (b.Pinned || s.round.Open && b.Begun && b.joinedIn != round)
	})
}

// UndoRound undoes what the current round has done on the shards, if LeavesOthers.
func (s *Set) UndoRound() {
	round := s.client.Round()
	if s.round.Open {
		for _, b := range slices.Clone(s.All) {
			switch {
			case b.Begun && b.joinedIn == round:
				b.Conn.Broken = true
				s.Drop(b)
			case !b.Begun && !b.Pinned:
				s.Drop(b)
			}
		}
		s.tx.Failed, s.tx.Doomed = false, false
	} else {
		if s.Release(); s.tx.Open {
			_ = s.tx.Rollback()
			s.Release()
		}
	}
}

// UndoRead ends the work of all branches after a replica has failed.
func (s *Set) UndoRead() {
	defer s.out.Mute()()
	for _, b := range slices.Clone(s.All) {
		b.Sync()
		_ = b.Receive()
		if b.Begun {
			_ = b.QueryNow("ROLLBACK")
		}
		s.tx.leaveBlock(b)
	}
}

// MayRestart reports whether the round could run again by now.
func (s *Set) MayRestart() bool {
	return s.round.IsPossible() && s.client.Pooling != cluster.SessionPooling && !slices.ContainsFunc(s.All, func(b *Branch) bool { return b.Pinned })
}

// MayRestartWith reports whether the round can run again after the current statement has failed on a shard.
func (s *Set) MayRestartWith(shard topology.ShardID) bool {
	round := s.client.Round()
	earlier := func(b *Branch) bool { return b.Begun && b.joinedIn != round && (b.Shard == shard || b.usedIn == round) }
	return !slices.ContainsFunc(s.All, earlier) && !s.round.Dead && s.MayRestart() && (!s.stmt.Extended || s.client.EndsRound())
}
