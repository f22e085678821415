package fence

import (
	"fmt"

	"shardproxy/topology"
)

// OwnedMax is how many separate key ranges one shard may own. Placement cuts the ring into at most 131,072 slots, and
// no more than half of them can be in ranges that do not touch. At this limit the body of owns has 2.6 MB of text,
// which takes about 20 MB in each session that writes.
const OwnedMax = 1 << 16

// State is what a fence enforces on its shard.
type State struct {
	Shard string
	Epoch topology.Epoch      // least epoch whose map says correctly what the shard owns
	Owned []topology.KeyRange // sorted; no two ranges touch; their Shard is not set
	// PlacesNull says that rows without a shard key have the hash topology.NullKey. Without it they pass. A fence that has it keeps it.
	PlacesNull bool
}

// StateOf returns the state that a shard should have by a map, with adjacent ranges joined.
func StateOf(snap *topology.Snapshot, shard topology.ShardID) State {
	st := State{Shard: snap.Shards[shard].Name, Epoch: snap.Epoch, PlacesNull: snap.Schema.HasIndexSchema()}
	for _, r := range snap.Ranges() {
		if r.Shard == shard {
			st.add(r)
		}
	}
	return st
}

// statesOf returns StateOf for each shard, in one pass over the ranges.
func statesOf(snap *topology.Snapshot) []State {
	states := make([]State, len(snap.Shards))
	for i := range states {
		states[i] = State{Shard: snap.Shards[i].Name, Epoch: snap.Epoch, PlacesNull: snap.Schema.HasIndexSchema()}
	}
	for _, r := range snap.Ranges() {
		states[r.Shard].add(r)
	}
	return states
}

// add appends a range, which must begin at or after the end of the last one.
func (st *State) add(r topology.KeyRange) {
	st.Owned = topology.AppendJoined(st.Owned, topology.KeyRange{Start: r.Start, End: r.End})
}

// check returns an error for a state that a fence cannot have.
func (st *State) check() error {
	if st.Shard == "" || st.Epoch < 1 {
		return fmt.Errorf("a fence needs the name of its shard and an epoch above 0, not %q and %d", st.Shard, st.Epoch)
	}
	if n := len(st.Owned); n > OwnedMax {
		return fmt.Errorf("shard %s owns %d separate key ranges, and a fence holds %d at most", st.Shard, n, OwnedMax)
	}
	for i, r := range st.Owned {
		if r.End <= r.Start && r.End != 0 || i > 0 && (r.Start <= st.Owned[i-1].End || st.Owned[i-1].End == 0) {
			return fmt.Errorf("the owned ranges of shard %s are not sorted, or touch, at %v", st.Shard, r)
		}
	}
	return nil
}
