package transaction

import (
	"maps"
	"slices"
	"sync"
	"time"

	"shardproxy/topology"
)

// Seen sums up the prepared transactions that remained after recovery last checked each shard.
type Seen struct {
	Count  int
	Oldest time.Duration // at that time
}

// sightings has a Seen for each shard that had prepared transactions.
type sightings struct {
	mu      sync.Mutex // guards byShard
	byShard map[string]Seen
}

// note replaces what is known of a shard by the ages of its prepared transactions.
func (s *sightings) note(shard string, ages map[string]time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(ages) == 0 {
		delete(s.byShard, shard)
		return
	}
	if s.byShard == nil {
		s.byShard = make(map[string]Seen)
	}
	s.byShard[shard] = Seen{len(ages), slices.Max(slices.Collect(maps.Values(ages)))}
}

// keep forgets all other shards: recovery does not look at them any more.
func (s *sightings) keep(shards []*topology.Shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byShard, func(name string, _ Seen) bool {
		return !slices.ContainsFunc(shards, func(shard *topology.Shard) bool { return shard.Name == name })
	})
}

// Seen sums up the shards that this proxy works with. It asks none of them.
func (r *Recovery) Seen() (all Seen) {
	r.seen.mu.Lock()
	defer r.seen.mu.Unlock()
	for _, s := range r.seen.byShard {
		all = Seen{all.Count + s.Count, max(all.Oldest, s.Oldest)}
	}
	return all
}
