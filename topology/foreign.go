package topology

import (
	"cmp"
	"slices"
)

// ForeignOf is like Foreign, but also includes the moves of a later map. It is for a transaction:
// the transaction keeps the map s that it began with, but since then a move may have copied rows to the shard. The owners of s decide which rows are unowned.
func (s *Snapshot) ForeignOf(later *Snapshot, id ShardID) []KeyRange {
	own := s.Foreign(id)
	if later == nil || later.Epoch == s.Epoch || len(later.moving) == 0 {
		return own
	}
	ranges := slices.Clone(own)
	name := s.Shards[id].Name
	for i := range later.moving {
		m := &later.moving[i]
		if m.Source != name && m.Target != name {
			continue
		}
		for _, r := range m.Ranges {
			ranges = append(ranges, s.notOwned(id, r)...)
		}
	}
	return union(ranges)
}

// union puts ranges in order, and joins those that overlap.
func union(ranges []KeyRange) []KeyRange {
	slices.SortFunc(ranges, func(a, b KeyRange) int { return cmp.Compare(a.Start, b.Start) })
	n := 0
	for _, r := range ranges {
		if n > 0 && r.Start <= ranges[n-1].End-1 {
			ranges[n-1].End = max(ranges[n-1].End-1, r.End-1) + 1
			continue
		}
		ranges[n] = r
		n++
	}
	return ranges[:n]
}
