package cluster

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Fault is the cause of an error on a shard.
type Fault uint8

const (
	FaultStatement    Fault = iota // the shard has answered with an error, and the client got it
	FaultLost                      // a connection broke while a session used it
	FaultNoConnection              // a session got no connection: the shard was away, or its pool was full
	Faults                         // the number of causes
)

func (f Fault) String() string { return [Faults]string{"statement", "lost", "no_connection"}[f] }

// ShardStats counts the work of sessions on one shard. All counters only grow.
type ShardStats struct {
	Name string
	// Alone has the rounds that used no other shard. The others are not timed: the answers of several shards are read
	// one after another, so a slow shard would make all of them look slow.
	Alone  Histogram
	Shared atomic.Int64 // rounds that used other shards too
	Errors [Faults]atomic.Int64

	before, recent need // at the last ranking, and between the last two; guarded by shardStats.mu
}

// need measures how much a shard needs an operator's attention. Failed connections count first, and time only breaks ties.
type need struct{ failures, nanos int64 }

// rankEvery is how long the order of ShardStats holds. A rate needs a shard in several scrapes in a row.
const rankEvery = 5 * time.Minute

// shardStats has the ShardStats of the shards that sessions have used.
type shardStats struct {
	byName sync.Map // *ShardStats

	mu     sync.Mutex // guards ranked
	ranked time.Time
}

func (t *shardStats) of(shard string) *ShardStats {
	stats, ok := t.byName.Load(shard)
	if !ok {
		stats, _ = t.byName.LoadOrStore(shard, &ShardStats{Name: shard})
	}
	return stats.(*ShardStats)
}

// rank sorts list by what happened between the last two rankings, the greatest need first.
func (t *shardStats) rank(list []*ShardStats, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.ranked) >= rankEvery {
		t.ranked = now
		for _, s := range list {
			total := need{s.Errors[FaultLost].Load() + s.Errors[FaultNoConnection].Load(), s.Alone.Nanos.Load()}
			s.before, s.recent = total, need{total.failures - s.before.failures, total.nanos - s.before.nanos}
		}
	}
	slices.SortStableFunc(list, func(a, b *ShardStats) int {
		return cmp.Or(cmp.Compare(b.recent.failures, a.recent.failures), cmp.Compare(b.recent.nanos, a.recent.nanos))
	})
}

// StatsOf returns the counters of a shard.
func (s *Cluster) StatsOf(shard string) *ShardStats { return s.byShard.of(shard) }

// ShardStats lists the counters of those shards of the map that sessions have used. First come the shards whose
// connections have failed lately, then those on which rounds have spent most time.
func (s *Cluster) ShardStats() []*ShardStats {
	var list []*ShardStats
	for _, shard := range s.Snapshot().Shards {
		if stats, ok := s.byShard.byName.Load(shard.Name); ok {
			list = append(list, stats.(*ShardStats))
		}
	}
	s.byShard.rank(list, time.Now())
	return list
}
