package constraints

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/entries"
	"shardproxy/proxy/parameters"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// A counterpart only says that children may be there. So it is committed before them, by a connection that sessions share, and the transaction only locks
// the parent (docs/decisions/0072-counterparts-go-first.md).

// earlyCounterparts is the request that adds the counterparts of one shard.
type earlyCounterparts struct {
	shard   topology.ShardID
	request *entries.Request // nil if no counterpart is missing
}

// counterpartsGoFirst reports whether the counterparts of new rows can be added outside of the transaction, on the shard of a branch.
// Above READ COMMITTED, the transaction would not see them.
func (s *Settler) counterpartsGoFirst(b *branch.Branch, keys string, wanted []wantedKey) bool {
	if !s.entriesGoFirst() || s.changes.validates || s.params.Modes().Isolation != parameters.ReadCommitted || len(wanted) > entriesAtOnce ||
		!b.OnlyLocksParents() || !s.branches.MayShare(b.Shard, true) || s.isMoving(b.Shard) {
		return false
	}
	table, _ := s.branches.Schema.Current().KeyTables(keys)
	worded := func(c topology.Column) bool { return topology.KeyTypeOf(c.Type) == topology.KeyNone } // its text may depend on the client's settings
	moving := func(w wantedKey) bool { return s.isMoving(w.from) }
	return table != nil && !slices.ContainsFunc(table.Columns, worded) &&
		s.leadToChildren(keys, wanted, !s.branches.HasEntries() && !s.open.relocated) && !slices.ContainsFunc(wanted, moving)
}

// lockEarly is lockOn for counterparts that go first. The arrays are as for globalindex.Caller.LockParents. If done is false, the transaction must add them.
func (s *Settler) lockEarly(ctx context.Context, b *branch.Branch, keys string, wanted, children []byte, found map[string]bool) (done bool, err error) {
	caller := s.branches.Caller()
	if err := s.callForParents(b, caller.LockParents(keys, wanted, children, !s.changes.keysFirst)); err != nil {
		return false, err
	}
	parents := make([]globalindex.LockedParent, len(b.Rows))
	var steps []*backend.Step
	for i, row := range b.Rows {
		parents[i] = caller.ParseLockedParent(row)
		if s.tx.NoteParent(b, &parents[i]); parents[i].Lacks != "" {
			steps = append(steps, entries.AddCounterpart(keys, parents[i].Lacks))
		}
	}
	early := earlyCounterparts{shard: b.Shard}
	if steps != nil {
		early.request = s.branches.SendShared(ctx, b.Shard, true, steps...)
	}
	if s.changes.keysFirst { // the entries leave meanwhile
		s.changes.counterparts = append(s.changes.counterparts, early)
	} else if added, err := s.awaitCounterparts(ctx, early); !added {
		return false, err
	}
	for _, p := range parents {
		found[p.Key] = true
	}
	return true, nil
}

// awaitCounterparts reports whether a request has added all its counterparts.
func (s *Settler) awaitCounterparts(ctx context.Context, early earlyCounterparts) (bool, error) {
	if early.request == nil {
		return true, nil
	}
	answered, err := s.branches.AwaitShared(ctx, early.shard, early.request)
	return answered && !slices.ContainsFunc(early.request.Steps, func(step *backend.Step) bool { return !entries.HasWritten(step) }), err
}
