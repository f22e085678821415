package topology

import (
	"cmp"
	"fmt"

	"github.com/buraksezer/consistent"
)

// These are limits of Place.
const (
	SlotsDefault = 16_384
	SlotsMax     = 131_072
	LoadDefault  = 1.25 // the library's own; a lower bound moves more slots when a shard joins
	// PlaceShardsMax bounds the time to a few seconds, because the library sorts its whole ring for every shard.
	PlaceShardsMax = 1_024
	// placePoints is how many points a shard has on the library's ring. The shares differ by 1/√points. The number is
	// the same for any number of shards, because another one would place all slots anew.
	placePoints = 64
)

// Place chooses a shard for each slot. It returns an index into shards for each of them. It uses consistent hashing
// with bounded loads (Mirrokni, Thorup and Zadimoghaddam 2016): no shard gets more than load times its share (0 means
// LoadDefault). When a shard joins or leaves, few slots move other than its own. The result depends on the names only,
// not on their order.
func Place(shards []string, slots int, load float64) ([]int, error) {
	load = cmp.Or(load, LoadDefault)
	switch {
	case len(shards) == 0 || len(shards) > PlaceShardsMax:
		return nil, fmt.Errorf("topology: slots can be placed on 1 to %d shards, not on %d; equal ranges have no such limit", PlaceShardsMax, len(shards))
	case slots < len(shards) || slots > SlotsMax:
		return nil, fmt.Errorf("topology: there must be at least as many slots as shards and at most %d, not %d", SlotsMax, slots)
	case load < LoadDefault || load > 100:
		return nil, fmt.Errorf("topology: a load of %v is not between %v and 100", load, LoadDefault)
	}
	index := make(map[string]int, len(shards))
	members := make([]consistent.Member, len(shards))
	for i, name := range shards {
		if _, ok := index[name]; ok {
			return nil, fmt.Errorf("topology: shard %q is listed twice", name)
		}
		index[name] = i
		members[i] = placed(name)
	}
	ring := consistent.New(members, consistent.Config{
		Hasher: ringHash{}, PartitionCount: slots, Load: load,
		ReplicationFactor: placePoints,
	})
	owners := make([]int, slots)
	for slot := range owners {
		owners[slot] = index[string(ring.GetPartitionOwner(slot).(placed))]
	}
	return owners, nil
}

// placed is a shard on the library's ring.
type placed string

// String ends in a character that no number begins with. The library appends numbers to it, and s1 with 10 must differ
// from s11 with 0.
func (p placed) String() string { return string(p) + "/" }

type ringHash struct{}

func (ringHash) Sum64(b []byte) uint64 { return spread(uint64(HashText(b))) }

// PlanRanges makes the ranges of a new cluster by Place. Neighbouring slots on the same shard are one range. The
// ShardIDs are indexes into shards.
func PlanRanges(shards []string, slots int) ([]KeyRange, error) {
	owners, err := Place(shards, slots, 0)
	if err != nil {
		return nil, err
	}
	var ranges []KeyRange
	for i, cell := range EqualRanges(slots) {
		cell.Shard = ShardID(owners[i])
		if n := len(ranges); n > 0 && ranges[n-1].Shard == cell.Shard {
			ranges[n-1].End = cell.End
			continue
		}
		ranges = append(ranges, cell)
	}
	return ranges, nil
}
