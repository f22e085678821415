package coordinator

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/rebalance"
	"shardproxy/shard/fence"
)

// If a shard was restored from an older backup, no proxy uses it until an operator brings it back (package join). Meanwhile no move may set the shard's fence
// to the state of the map, because that would hide that the shard lacks rows. And no move may delete rows on other shards that this shard has lost.

// checkNotRestored returns an error if a side was restored from an older backup.
func (w *worker) checkNotRestored(ctx context.Context, at rebalance.Side, st fence.State) error {
	if err := w.keptOut(at); err != nil {
		return err
	}
	if err := fence.Current(ctx, w.on(at).query, st); err != nil {
		return fmt.Errorf("shard %s: %w", w.sides[at].name, err)
	}
	return nil
}

// keptOut returns an error if this proxy does not use the shard of a side.
func (w *worker) keptOut(at rebalance.Side) error {
	if w.c.cfg.KeptOut == nil {
		return nil
	}
	return w.c.cfg.KeptOut(w.of.Shard(at))
}

// refence sets the fence of a side with a new primary to the state that the map says.
// The new primary may be a replica that lacked the last change of the fence.
// But if it knows nothing of the move, it is an older backup, and refence returns an error.
func (w *worker) refence(ctx context.Context, at rebalance.Side, st fence.State) error {
	install := func() error { return fence.Install(ctx, w.on(at).query, st, w.tables()) }
	err := retryWhileBusy(ctx, install)
	var behind *fence.BehindError
	if !errors.As(err, &behind) {
		return err
	}
	ranges := rebalance.KeyRanges(w.of.Ranges)
	if len(fence.Without(behind.Came, ranges))+len(fence.Without(behind.Went, ranges)) > 0 {
		return fmt.Errorf("shard %s: %w", w.sides[at].name, err)
	}
	to := w.there // the mover that writes to this side, and stores its progress there
	if at == rebalance.Source {
		to = w.back
	}
	if ready, e := to.Ready(ctx); e != nil || !ready {
		return errors.Join(fmt.Errorf("shard %s: %w", w.sides[at].name, err), e)
	}
	if err := w.raise(ctx, at, st); err != nil {
		return err
	}
	return retryWhileBusy(ctx, install)
}
