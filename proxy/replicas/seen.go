package replicas

import (
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// seen says what the session has seen of each shard, and when. Rows that a replica has shown must not disappear from
// the session's view:
//
//   - the replica that has answered may answer again, since a replica only goes forward,
//   - another replica may answer if it has all that was committed by then: backend.Node.Fresh.
//
// The primary is ahead of all replicas. What it has shown matters only for replicas that are far behind (NotFar).
// The others have it a moment later, and a session that reads continuously would otherwise never go back to replicas. Writes have stricter rules:
// see cluster.Written. Nothing is noted if no shard has replicas.
type seen struct {
	list []look // the entry of a shard is at its number. With more than LooksMax shards some share an entry, which has their latest times
	open bool   // an entry has the time ThisRound
}

// look is what the session has seen of a shard.
type look struct {
	by      *backend.Node  // the replica that answered last; nil: the next read may use any replica that is fresh enough
	at      cluster.Moment // when that replica answered, or by when all commits must be visible; ThisRound until the round ends
	primary cluster.Moment // when the primary last showed or wrote something; ThisRound as above
	wrote   cluster.Moment // when the session last wrote something; ThisRound as above
}

// NoteShown notes that the session has seen rows of a shard, or has written there. by is the replica, nil for the primary.
func (s *Reads) NoteShown(shard topology.ShardID, by *backend.Node, wrote bool) {
	if s.client.Routes.Replicated {
		s.seen.note(shard, len(s.client.Routes.Snap.Shards), by, wrote)
	}
}

// NoteAllSeen is for a session that may have seen anything on any of so many shards.
func (s *Reads) NoteAllSeen(shards int) { s.seen.noteAll(shards, s.cluster.MomentOf(time.Now())) }

// note notes that the session has seen rows of a shard, or has written there. by is the replica, nil for the primary.
// shards is the number of all shards.
func (v *seen) note(shard topology.ShardID, shards int, by *backend.Node, wrote bool) {
	last := v.of(shard, shards)
	if by != nil {
		last.by, last.at = by, cluster.ThisRound
	} else {
		last.primary = cluster.ThisRound
	}
	if wrote {
		last.wrote = cluster.ThisRound
	}
}

// requireLatest makes the session's next read of a shard see all that is committed there by now.
func (v *seen) requireLatest(shard topology.ShardID, shards int) {
	last := v.of(shard, shards)
	last.by, last.at = nil, cluster.ThisRound
}

// of gives the entry of a shard, to be changed in this round.
func (v *seen) of(shard topology.ShardID, shards int) *look {
	if v.list == nil {
		v.list = make([]look, min(shards, cluster.LooksMax))
	}
	v.open = true
	return &v.list[int(shard)%len(v.list)]
}

// noteAll is for a session that may have seen anything on any shard until now.
func (v *seen) noteAll(shards int, now cluster.Moment) {
	v.list = slices.Repeat([]look{{at: now}}, min(shards, cluster.LooksMax))
}

// answered ends a round: its time is now.
func (v *seen) answered(now cluster.Moment) {
	v.open = false
	for i := range v.list {
		last := &v.list[i]
		last.at, last.primary, last.wrote = min(last.at, now), min(last.primary, now), min(last.wrote, now)
	}
}

// last gives a copy of a shard's entry.
func (v *seen) last(shard topology.ShardID) look {
	if v.list == nil {
		return look{}
	}
	return v.list[int(shard)%len(v.list)]
}
