package rebalance

import (
	"cmp"
	"slices"
)

// Limits bound how many moves work at the same time.
type Limits struct {
	PerShard   int // moves that read from or write to one shard
	PerCluster int
}

// LimitsDefault leaves most of a shard to its clients.
var LimitsDefault = Limits{PerShard: 2, PerCluster: 8}

// begunMax bounds the moves that work or soak. A move that soaks is no load, but it keeps about four
// connections and a replication slot.
const begunMax = 32

// Works reports whether the move is a load for its shards now: it copies, follows, compares or deletes rows. A move
// that soaks or waits for an operator is not.
func (s State) Works() bool {
	return !s.Terminal() && s != Soak && s != FailedVerification
}

// Begun reports whether a coordinator has taken up the move.
func (m *Move) Begun() bool { return m.Token != 0 }

// Startable returns which of moves may begin now. moves has all that have not ended. A move of a single hot key goes
// first, then the order of the requests counts. Cutovers run one by one in any case: see Grant.
func Startable(moves []Move, l Limits) (ids []MoveID) {
	busy := map[string]int{}
	count, resting := 0, 0
	take := func(m *Move) {
		busy[m.Source]++
		busy[m.Target]++
		count++
	}
	var waiting []*Move
	for i := range moves {
		m := &moves[i]
		switch {
		case !m.Begun() && m.State == Planned:
			if !m.Paused {
				waiting = append(waiting, m)
			}
		case m.State.Works():
			take(m)
		case m.State == Soak:
			resting++
		}
	}
	slices.SortStableFunc(waiting, func(a, b *Move) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.ID, b.ID)) })
	for _, m := range waiting {
		full := count+resting >= max(begunMax, l.PerCluster) && m.Kind != KindIsolate // a hot key must not wait for the end of a soak
		if count >= l.PerCluster || full || busy[m.Source] >= l.PerShard || busy[m.Target] >= l.PerShard {
			continue
		}
		take(m)
		ids = append(ids, m.ID)
	}
	return ids
}

func rank(m *Move) int {
	if m.Kind == KindIsolate {
		return 0
	}
	return 1
}
