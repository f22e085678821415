package cluster

import (
	"sync"
	"time"

	"shardproxy/shard/fence"
)

// settledAfter is how long after its commit on one shard a relocation counts as committed on all. Recovery needs ten seconds for the parts of a dead proxy.
const settledAfter = time.Minute

// Relocations remembers what shards have answered to fence.RelocationState. The zero value is ready for use.
type Relocations struct {
	mu       sync.Mutex
	states   memo[relocationState] // by tags and shard
	recent   memo[time.Time]       // by tag: when a shard last had a new state
	afterCut memo[countedState]    // by tags and shard
}

// countedState is the state that a shard has given after so many crossings had ended there.
type countedState struct {
	text      string
	crossings int64
}

type relocationState struct {
	text  string
	since time.Time
}

// Note notes the state of some tables on a shard. It reports whether all relocations there had ended on all shards at the time began.
func (r *Relocations) Note(shard string, tags fence.Tags, state string, began time.Time) (settled bool) {
	if state == "" {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	key := string(tags) + shard
	known := r.states.of[key]
	if known.text != state {
		known = relocationState{state, time.Now()}
		r.states.put(key, known, len(state))
		for tag := range tags.Each() {
			r.recent.put(tag, known.since, 0)
		}
	}
	return began.Sub(known.since) > settledAfter
}

// Recent reports whether the proxy has lately heard of a relocation in some tables.
func (r *Relocations) Recent(tags fence.Tags) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for tag := range tags.Each() {
		if time.Since(r.recent.of[tag]) < settledAfter {
			return true
		}
	}
	return false
}

// KeepState keeps the state that a shard has given after so many crossings had ended there.
func (r *Relocations) KeepState(shard string, tags fence.Tags, crossings int64, state string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.afterCut.put(string(tags)+shard, countedState{state, crossings}, len(state))
}

// StateAt returns the kept state of a shard that has counted so many crossings. Each relocation is a crossing, so an equal count proves an equal state.
func (r *Relocations) StateAt(shard string, tags fence.Tags, crossings int64) (state string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept, ok := r.afterCut.of[string(tags)+shard]
	return kept.text, ok && kept.crossings == crossings
}
