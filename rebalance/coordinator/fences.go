package coordinator

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/rebalance"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// prepared is a change of a fence that a cutover will commit. It has a connection of its own: to close that connection gives the change up.
type prepared struct {
	*fence.Prepared
	side  *side
	owns  bool
	epoch topology.Epoch
}

// prepareFence prepares the change of a side's fence. So during the cutover clients only wait for its lock and its commit.
func (w *worker) prepareFence(ctx context.Context, at rebalance.Side, owns bool, epoch topology.Epoch) error {
	st, err := w.wanted(at, owns, epoch)
	if err != nil {
		return err
	}
	s := &side{name: w.sides[at].name, config: w.sides[at].config}
	change, err := fence.Prepare(ctx, s.query, st, w.tables())
	if err != nil {
		s.close()
		return w.ofFence(at, err)
	}
	w.fences[at] = &prepared{Prepared: change, side: s, owns: owns, epoch: epoch}
	return nil
}

// ofFence adds the shard to an error of a side's fence.
func (w *worker) ofFence(at rebalance.Side, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("the fence of shard %s: %w", w.sides[at].name, err)
}

// discardPreparedFence gives up the prepared change of a side.
func (w *worker) discardPreparedFence(at rebalance.Side) {
	if p := w.fences[at]; p != nil {
		p.side.close()
		w.fences[at] = nil
	}
}

// fenceTo sets the fence of a side: it owns what the map says, with the ranges of the move if owns is true, and without them otherwise. A side that only gains
// ranges does not wait for locks. Otherwise a VACUUM could keep clients waiting for longer than the budget of the cutover.
func (w *worker) fenceTo(ctx context.Context, at rebalance.Side, owns bool, epoch topology.Epoch) error {
	defer w.discardPreparedFence(at)
	commit := func(p *fence.Prepared) error {
		if owns {
			return w.ofFence(at, p.CommitUnlocked(ctx))
		}
		return w.ofFence(at, p.Commit(ctx))
	}
	if p := w.fences[at]; p != nil && p.owns == owns && p.epoch == epoch {
		err := commit(p.Prepared)
		if err == nil || errors.Is(err, fence.ErrBusy) {
			return err
		}
		w.log.Debug("what was prepared for a fence has gone", "error", err) // or it was committed and the answer was lost; so make the change again
	}
	w.discardPreparedFence(at)
	st, err := w.wanted(at, owns, epoch)
	if err != nil {
		return err
	}
	change, err := fence.Prepare(ctx, w.on(at).query, st, w.tables())
	if err != nil {
		return w.ofFence(at, err)
	}
	return commit(change)
}

// wanted returns the state of the fence that fenceTo sets.
func (w *worker) wanted(at rebalance.Side, owns bool, epoch topology.Epoch) (fence.State, error) {
	st, err := w.owned(at)
	st.Epoch = epoch
	if ranges := rebalance.KeyRanges(w.of.Ranges); owns {
		st.Owned = fence.Union(st.Owned, ranges)
	} else {
		st.Owned = fence.Without(st.Owned, ranges)
	}
	return st, err
}
