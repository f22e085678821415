package globalindex

import (
	"fmt"
	"slices"
	"testing"

	"shardproxy/topology"
	"shardproxy/topology/topologytest"
)

func TestByOwners(t *testing.T) {
	snap := topologytest.New(t, topologytest.ScaleContent(100))
	var entries []string
	for i := range 30_000 {
		entries = append(entries, fmt.Sprintf("(%d,1,x)", i-15_000))
	}
	batches := byOwners(snap, entries)
	for i, batch := range batches {
		owners := make(map[topology.ShardID]bool)
		for _, e := range batch {
			owners[snap.Owner((&EntryChange{Place: placeOf(e)}).Hash())] = true
		}
		if len(batch) > fillRows || len(owners) > fillOwners {
			t.Errorf("batch %d has %d entries for %d shards, want at most %d for %d", i, len(batch), len(owners), fillRows, fillOwners)
		}
	}
	if slices.Sort(entries); !slices.Equal(slices.Sorted(slices.Values(slices.Concat(batches...))), entries) {
		t.Error("the batches do not have each entry once")
	}
}
