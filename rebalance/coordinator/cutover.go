package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// A cutover tells the proxies about its hold by a change of the map. The epoch of that map is one before the epoch in which the ranges get their new
// owner. So the hold reaches every proxy and is confirmed like any other change, and a coordinator that takes over after a crash knows of it.

// cutoverEffect is the part of runner.effect that handles the effects of a cutover.
func (r *runner) cutoverEffect(e rebalance.Effect) (seq uint64, f func(ctx context.Context) (rebalance.Done, error)) {
	m := r.m
	switch e := e.(type) {
	case rebalance.Grant:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) { return r.worker.grant(ctx, &m) }
	case rebalance.AskHold:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) {
			return rebalance.Done{}, r.worker.askHold(ctx, &m, e.Epoch)
		}
	case rebalance.Narrow:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) {
			return rebalance.Done{}, r.worker.narrow(ctx, &m, e)
		}
	case rebalance.Widen:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) { return r.worker.widen(ctx, &m, e) }
	case rebalance.ReadLSN:
		sql := marker.Marker{Kind: marker.Tick}.SQL() + "; " + r.worker.direction(&m, false).PositionSQL()
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) {
			lsn, err := r.worker.on(m.From()).lsn(ctx, sql)
			return rebalance.Done{LSN: lsn}, err
		}
	case rebalance.Flip:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) { return rebalance.Done{}, r.worker.flip(ctx, &m, e) }
	case rebalance.Burn:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) { return r.worker.burn(ctx, &m, e.Epoch) }
	case rebalance.ReleaseHold:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) { return r.worker.release(ctx, &m) }
	}
	return 0, func(context.Context) (rebalance.Done, error) {
		return rebalance.Done{}, fmt.Errorf("unknown effect %v", e)
	}
}

// grant prepares the cutover, and waits until no other one is under way. It returns the epoch of the flip, which follows the epoch of the hold.
func (w *worker) grant(ctx context.Context, m *rebalance.Move) (rebalance.Done, error) {
	snap := w.c.cfg.Keeper.Snapshot()
	owner := m.From()
	if m.State == rebalance.Reversing { // Reverse is only set once the epoch is granted
		owner = m.To()
	}
	from, ok := snap.ShardByName(m.Shard(owner))
	if !ok {
		return rebalance.Done{}, fmt.Errorf("there is no shard %q any more: %w", m.Shard(owner), errFinal)
	}
	for _, owned := range snap.Ranges() {
		for _, a := range m.Ranges {
			if owned.Shard != from && a.Overlaps(rebalance.Range{Start: owned.Start, End: owned.End}) {
				return rebalance.Done{}, fmt.Errorf("shard %s does not own %v: %w", m.Shard(owner), a, errFinal)
			}
		}
	}
	if err := mayOwn(snap, m, owner.Other()); err != nil {
		return rebalance.Done{}, err
	}
	if err := w.c.grant(ctx, m.ID); err != nil {
		return rebalance.Done{}, err
	}
	epoch := w.c.cfg.Keeper.Snapshot().Epoch + 2
	err := w.awaitOtherMovers(ctx)
	if err == nil {
		err = w.warm(ctx, owner, epoch)
	}
	return rebalance.Done{Epoch: epoch}, err
}

// warm opens the connections that a cutover needs, and prepares the changes of its fences, so that clients do not have to wait for that.
func (w *worker) warm(ctx context.Context, owner rebalance.Side, epoch topology.Epoch) error {
	w.coolDown()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return w.c.cfg.Catalog.Warm(ctx) })
	for at := range w.sides {
		g.Go(func() error { return w.sides[at].open(ctx) })
		g.Go(func() (err error) {
			w.views[at], err = w.there.Freezer(ctx, mover.Side(at))
			return err
		})
		g.Go(func() error { return w.prepareFence(ctx, rebalance.Side(at), rebalance.Side(at) != owner, epoch) })
	}
	err := g.Wait()
	if err != nil { // prepared changes of fences would keep other work waiting
		w.coolDown()
	}
	return err
}

// coolDown undoes warm, except for the connections.
func (w *worker) coolDown() {
	w.closeViews()
	for at := range w.fences {
		w.discardPreparedFence(rebalance.Side(at))
	}
}

// mayOwn returns an error if the map would refuse the flip. It is called before the hold, so that clients do not wait for nothing.
func mayOwn(snap *topology.Snapshot, m *rebalance.Move, to rebalance.Side) error {
	next := *m
	next.Reverse = to == rebalance.Source
	if _, err := snap.Apply(next.Change()); err != nil {
		return fmt.Errorf("%w: %w", err, errFinal)
	}
	return nil
}

// inMap returns the move's entry in the current map, or nil.
func (w *worker) inMap() *topology.Moving {
	list := w.c.cfg.Keeper.Snapshot().Moving()
	for i := range list {
		if list[i].ID == int64(w.of.ID) {
			return &list[i]
		}
	}
	return nil
}

// moving builds the move's entry for the map. hold is the epoch of the hold, 0 for none.
func (w *worker) moving(hold topology.Epoch) topology.Moving {
	return topology.Moving{ID: int64(w.of.ID), Source: w.of.Source, Target: w.of.Target, Ranges: rebalance.KeyRanges(w.of.Ranges), Hold: hold}
}

func (w *worker) actor() catalog.Actor {
	return catalog.Actor{User: w.of.Who, From: fmt.Sprintf("move %d, coordinator %s", w.of.ID, w.lease.Holder)}
}

// apply changes the map, unless another coordinator has taken over the move, or the move in the journal is newer than m.
func (w *worker) apply(ctx context.Context, m *rebalance.Move, change topology.Change) (*topology.Snapshot, error) {
	return w.c.cfg.Keeper.ApplyForMove(ctx, change, w.lease, int64(m.ID), m.Rev, w.actor())
}

// applyWithRetry is apply, repeated if another change of the map comes first.
func (w *worker) applyWithRetry(ctx context.Context, m *rebalance.Move, change topology.Change) error {
	for {
		_, err := w.apply(ctx, m, change)
		if !errors.As(err, new(catalog.ErrConflict)) || ctx.Err() != nil {
			return err
		}
	}
}

// askHold adds the hold to the map and waits until all live proxies have confirmed it. It does not wait long for a proxy that does not answer, because the
// fence refuses the writes of that proxy.
func (w *worker) askHold(ctx context.Context, m *rebalance.Move, epoch topology.Epoch) error {
	snap := w.c.cfg.Keeper.Snapshot()
	if listed := w.inMap(); listed == nil || listed.Hold != epoch || snap.Epoch != epoch-1 {
		if snap.Epoch != epoch-2 {
			return fmt.Errorf("the topology has changed meanwhile: %w", errFinal)
		}
		w.heldAt = time.Now() // set before the change: if its outcome is not known, the hold may exist
		var err error
		if snap, err = w.apply(ctx, m, topology.SetMoving{Moving: w.moving(epoch)}); err != nil {
			return err
		}
		w.heldAt = w.c.cfg.Keeper.Since()
		if snap.Epoch != epoch-1 {
			return fmt.Errorf("the topology has changed meanwhile: %w", errFinal)
		}
	}
	w.base = snap
	w.awaitMapConfirmed(ctx, rebalance.AckWait)
	return ctx.Err()
}

// awaitMapConfirmed waits until all live proxies use the present map, but no longer than most. If a fence is raised
// before that, nothing goes wrong, but some clients have to repeat a transaction.
func (w *worker) awaitMapConfirmed(ctx context.Context, most time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	if err := w.c.cfg.Keeper.Confirmed(ctx, w.c.cfg.Keeper.Snapshot().Epoch); err != nil {
		w.log.Debug("not all proxies have confirmed the map", "error", err)
	}
}

// narrow removes the ranges from those that a side owns. In a cutover it then checks that there is no new sharded table on a shard: the rows of a table that
// was created in the last moment would stay with the old owner.
func (w *worker) narrow(ctx context.Context, m *rebalance.Move, e rebalance.Narrow) error {
	if err := w.fenceTo(ctx, e.Side, false, e.Epoch); err != nil || m.State != rebalance.Fenced {
		return err
	}
	return w.sameTables(ctx)
}

// widen adds the ranges to those that a side owns. For the new owner it returns the WAL position before the change. Only the mover has written the ranges there
// until then, so reverse replication begins at that position. widen also writes a marker, which makes change streams deliver the old owner's changes first.
func (w *worker) widen(ctx context.Context, m *rebalance.Move, e rebalance.Widen) (rebalance.Done, error) {
	var done rebalance.Done
	if e.Side == m.To() && m.State == rebalance.Opened {
		var err error
		after := marker.Marker{Kind: marker.After, LSN: m.L, Epoch: w.c.cfg.Keeper.Snapshot().Epoch, Shards: []string{m.Shard(m.From())}}
		// The commit of the fence flushes the marker.
		if done.LSN, err = w.on(e.Side).lsn(ctx,
			"SET LOCAL synchronous_commit = off; "+after.SQL()+"; SELECT pg_catalog.pg_current_wal_flush_lsn()"); err != nil {
			return done, err
		}
	}
	return done, w.fenceTo(ctx, e.Side, true, e.Epoch)
}

// flip changes the owner in the map, ends the hold and stores the move in the journal, all in one transaction.
func (w *worker) flip(ctx context.Context, m *rebalance.Move, e rebalance.Flip) error {
	if w.base == nil || w.base.Epoch+1 != e.Epoch {
		return fmt.Errorf("there is no hold for epoch %d: %w", e.Epoch, errFinal)
	}
	record, err := e.Then.Record()
	if err != nil {
		return err
	}
	batch := topology.Batch{}
	switch c := m.Change().(type) {
	case topology.Batch:
		batch = append(batch, c...)
	default:
		batch = append(batch, c)
	}
	batch = append(batch, topology.SetMoving{Moving: w.moving(0)})
	_, err = w.c.cfg.Keeper.FlipMove(ctx, w.base, batch, w.lease, record, w.actor())
	if errors.As(err, new(catalog.ErrConflict)) {
		return fmt.Errorf("%w: %w", err, errFinal)
	}
	return err
}

func (w *worker) burn(ctx context.Context, m *rebalance.Move, epoch topology.Epoch) (rebalance.Done, error) {
	for w.c.cfg.Keeper.Snapshot().Epoch < epoch {
		if err := w.applyWithRetry(ctx, m, topology.BurnEpoch{}); err != nil {
			return rebalance.Done{}, err
		}
	}
	w.awaitMapConfirmed(ctx, rebalance.AckWait)
	return rebalance.Done{Epoch: w.c.cfg.Keeper.Snapshot().Epoch}, nil
}

// release ends the hold, unless a flip has ended it, and waits until all live proxies use a map without it. It returns how long clients have waited.
func (w *worker) release(ctx context.Context, m *rebalance.Move) (done rebalance.Done, err error) {
	if m.State == rebalance.Returning {
		w.coolDown()
	}
	if listed := w.inMap(); listed != nil && listed.Hold != 0 {
		err = w.applyWithRetry(ctx, m, topology.SetMoving{Moving: w.moving(0)})
	}
	if err == nil && !w.heldAt.IsZero() {
		w.awaitMapConfirmed(ctx, rebalance.AckWait)
		done.Pause = time.Since(w.heldAt)
		w.heldAt = time.Time{}
	}
	return done, err
}
