package fence

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// BehindError says how the fence of a shard differs from a map that is newer than the fence. A cutover changes the
// fences before it changes the map. So a fence is only behind in a database that was restored from an older backup,
// or on a promoted replica that had not received the newer fence.
type BehindError struct {
	Shard string
	Fence topology.Epoch
	Map   topology.Epoch

	Came []topology.KeyRange // the map gives these to the shard, and the database has old rows of them or none
	Went []topology.KeyRange // the map gives these to other shards, and the database still has rows of them
}

// BehindMap compares a fence, whose state is st, with a map that was in force before the fence was read. It returns
// nil if the fence is as new as the map. Ranges that are being cut over are left out, because only the fences decide
// which shard owns them.
func BehindMap(snap *topology.Snapshot, shard topology.ShardID, st State) *BehindError {
	wanted := StateOf(snap, shard)
	b := st.behind(&wanted)
	if b == nil {
		return nil
	}
	for _, m := range snap.Moving() {
		if m.Hold != 0 {
			b.Came, b.Went = Without(b.Came, m.Ranges), Without(b.Went, m.Ranges)
		}
	}
	if len(b.Came)+len(b.Went) == 0 {
		return nil
	}
	return b
}

func (st *State) behind(wanted *State) *BehindError {
	if st.Epoch >= wanted.Epoch || sameRanges(st.Owned, wanted.Owned) {
		return nil
	}
	return &BehindError{
		Shard: wanted.Shard, Fence: st.Epoch, Map: wanted.Epoch,
		Came: Without(wanted.Owned, st.Owned), Went: Without(st.Owned, wanted.Owned),
	}
}

// Error says how the fence and the map differ. [Install] returns a BehindError instead of a new fence, which would
// hide that rows are missing.
func (b *BehindError) Error() string {
	return fmt.Sprintf("the database is older than the map: its fence is of epoch %d, and by the map of epoch %d the shard owns other keys", b.Fence, b.Map)
}

// Problem returns b as a problem of the fence, with a hint for the operator.
func (b *BehindError) Problem() Problem {
	return Problem{
		What: b.Error(),
		Hint: "It was restored from an older backup: shardctl shard restore " + b.Shard + " tells what it lacks, and brings it back.",
	}
}

// Without returns the parts of owned that are not in cut. Both lists must be sorted, and the result is sorted.
func Without(owned, cut []topology.KeyRange) (left []topology.KeyRange) {
	for _, o := range owned {
		first, last, more := o.Start, o.End-1, true
		for _, c := range cut {
			if c.End-1 < first || last < c.Start {
				continue
			}
			if first < c.Start {
				left = append(left, topology.KeyRange{Start: first, End: c.Start})
			}
			if more = c.End-1 < last; !more {
				break
			}
			first = c.End
		}
		if more {
			left = append(left, topology.KeyRange{Start: first, End: last + 1})
		}
	}
	return left
}

// Current returns a *[BehindError] if the fence of a shard is older than st, the state by a map.
// It returns another error while shardctl shard restore works on the shard.
func Current(ctx context.Context, query inspect.Query, st State) error {
	last, err := LastRestore(ctx, query)
	if err == nil && last.Epoch > 0 && !last.Ended {
		err = fmt.Errorf("shard %s is being brought back from a backup", st.Shard)
	}
	if err != nil {
		return err
	}
	have, fenced, err := Read(ctx, query)
	if err != nil || !fenced {
		return err
	}
	if b := have.behind(&st); b != nil {
		return b
	}
	return nil
}

// Union returns the ranges that are in at least one of two sorted lists. Ranges that touch are joined.
func Union(a, b []topology.KeyRange) []topology.KeyRange {
	all := append(Without(a, b), b...)
	slices.SortFunc(all, func(a, b topology.KeyRange) int { return cmp.Compare(a.Start, b.Start) })
	var st State
	for _, r := range all {
		st.add(r)
	}
	return st.Owned
}
