package proxy

import (
	"math"
	"slices"
	"time"

	"shardproxy/backend"
	"shardproxy/topology"
)

// seen says what the session has seen of each shard, and when. Rows that a replica has shown must not disappear from
// the session's view:
//
//   - the replica that has answered may answer again, since a replica only goes forward,
//   - another replica may answer if it has all that was committed by then: backend.Node.Fresh.
//
// The primary is ahead of all replicas. What it has shown matters only for replicas that are far behind (notFar). The
// others have it a moment later, and a session that reads continuously would otherwise never go back to replicas.
// Writes have stricter rules: see written. Nothing is noted if no shard has replicas.
type seen struct {
	list []look // the entry of a shard is at its number. With more than looksMax shards some share an entry, which has their latest times
	open bool   // an entry has the time thisRound
}

// look is what the session has seen of a shard.
type look struct {
	by      *backend.Node // the replica that answered last; nil: the next read may use any replica that is fresh enough
	at      moment        // when that replica answered, or by when all commits must be visible; thisRound until the round ends
	primary moment        // when the primary last showed or wrote something; thisRound as above
	wrote   moment        // when the session last wrote something; thisRound as above
}

// moment is a time, counted from the start of the proxy.
type moment time.Duration

const (
	looksMax = 64 // 2 KB
	// thisRound is later than any other time: what was seen in the current round may be too new for every other node.
	thisRound moment = math.MaxInt64

	// notFar is how far a replica may be behind and still answer after the primary has.
	notFar = 250 * time.Millisecond
)

func (s *Cluster) momentOf(t time.Time) moment { return moment(t.Sub(s.stats.started)) }

// note notes that the session has seen rows of a shard, or has written there. by is the replica, nil for the primary.
// shards is the number of all shards.
func (v *seen) note(shard topology.ShardID, shards int, by *backend.Node, wrote bool) {
	last := v.of(shard, shards)
	if by != nil {
		last.by, last.at = by, thisRound
	} else {
		last.primary = thisRound
	}
	if wrote {
		last.wrote = thisRound
	}
}

// requireLatest makes the session's next read of a shard see all that is committed there by now.
func (v *seen) requireLatest(shard topology.ShardID, shards int) {
	last := v.of(shard, shards)
	last.by, last.at = nil, thisRound
}

// of gives the entry of a shard, to be changed in this round.
func (v *seen) of(shard topology.ShardID, shards int) *look {
	if v.list == nil {
		v.list = make([]look, min(shards, looksMax))
	}
	v.open = true
	return &v.list[int(shard)%len(v.list)]
}

// noteAll is for a session that may have seen anything on any shard until now.
func (v *seen) noteAll(shards int, now moment) {
	v.list = slices.Repeat([]look{{at: now}}, min(shards, looksMax))
}

// answered ends a round: its time is now.
func (v *seen) answered(now moment) {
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
