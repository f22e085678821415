package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// errNoShard says that a shard of the move is not in the map any more. Then the map has never listed the move, because a shard of a listed move cannot
// be removed.
var errNoShard = errors.New("there is no such shard any more")

// ensureMovers makes the movers if there are none, or if another node has become the primary of a shard. For that it ends the running task.
func (r *runner) ensureMovers() error {
	snap := r.c.cfg.Keeper.Snapshot()
	if schema := r.c.cfg.Schema(); snap.Rules.Holds() || schema != nil && schema.Rules.Holds() {
		return errors.New("the rows of a table are getting another place")
	}
	same := r.worker.there != nil
	for at := range r.worker.sides {
		id, ok := snap.ShardByName(r.of.Shard(rebalance.Side(at)))
		same = same && ok && snap.Shards[id].Nodes[0] == r.worker.nodes[at]
	}
	if same {
		return r.rekey()
	}
	r.endTask()
	r.worker.there, r.worker.back = nil, nil
	return r.worker.makeMovers()
}

// rekey makes the movers anew if a shard key has got another name. They keep the tables that the move began with: rows of newer tables were not copied.
func (r *runner) rekey() error {
	now := make(map[topology.TableName]mover.Table)
	for _, t := range r.worker.tablesNow() {
		now[t.TableName] = t
	}
	spec, renamed := r.worker.there.Spec(), false
	for i, t := range spec.Tables {
		if next, ok := now[t.TableName]; ok && next.Key != t.Key {
			spec.Tables[i], renamed = next, true
		}
	}
	if !renamed {
		return nil
	}
	there, err := mover.New(spec)
	if err != nil {
		return err
	}
	r.endTask()
	r.worker.there, r.worker.back = there, there.Reverse()
	return nil
}

// makeMovers makes the movers of both directions.
func (w *worker) makeMovers() error {
	snap := w.c.cfg.Keeper.Snapshot()
	for at := range w.sides {
		name := w.of.Shard(rebalance.Side(at))
		id, ok := snap.ShardByName(name)
		if !ok {
			return fmt.Errorf("shard %s: %w: %w", name, errNoShard, errFinal)
		}
		w.nodes[at] = snap.Shards[id].Nodes[0]
		if w.sides[at] != nil {
			w.sides[at].close()
		}
		var err error
		if w.sides[at], err = w.newSide(name, w.nodes[at]); err != nil {
			return err
		}
	}
	spec := mover.Spec{
		Cluster: w.c.cfg.Cluster, ID: int64(w.of.ID), Source: w.sides[rebalance.Source].config.Copy(), Target: w.sides[rebalance.Target].config.Copy(),
	}
	spec.Tables, spec.Ranges = w.tablesNow(), rebalance.KeyRanges(w.of.Ranges)
	there, err := mover.New(spec)
	if err != nil {
		return err
	}
	w.there, w.back = there, there.Reverse()
	return nil
}

// tablesNow returns the tables whose rows move, according to the current schema. It returns nil until a schema is loaded.
func (w *worker) tablesNow() []mover.Table {
	if schema := w.c.cfg.Schema(); schema != nil {
		return mover.TablesOf(schema)
	}
	return nil
}

// direction returns the mover that copies from the old owner to the new one, or with back the one that copies from the new owner to the old one.
func (w *worker) direction(m *rebalance.Move, back bool) *mover.Mover {
	if back != (m.From() == rebalance.Target) {
		return w.back
	}
	return w.there
}

// effect returns the function that carries out an effect, and the Seq for its answer.
func (r *runner) effect(e rebalance.Effect) (seq uint64, f func(ctx context.Context) (rebalance.Done, error)) {
	m := r.m // a copy: the task must not see later changes of r.m
	plain := func(seq uint64, f func(ctx context.Context) error, sides ...rebalance.Side) (uint64, func(ctx context.Context) (rebalance.Done, error)) {
		return seq, func(ctx context.Context) (rebalance.Done, error) {
			for _, at := range sides {
				if err := r.worker.checkPrimary(ctx, &m, at); err != nil {
					return rebalance.Done{}, err
				}
			}
			return rebalance.Done{}, f(ctx)
		}
	}
	if err := r.ensureMovers(); err != nil {
		return r.effectWithoutMovers(e, err)
	}
	switch e := e.(type) {
	case rebalance.Preflight:
		return plain(e.Seq, r.worker.preflight, rebalance.Source, rebalance.Target)
	case rebalance.DropSlots:
		return plain(e.Seq, func(ctx context.Context) error { return r.worker.dropSlots(ctx, &m, e.Side) }, e.Side)
	case rebalance.DeleteRows:
		return plain(e.Seq, func(ctx context.Context) error { return r.worker.deleteRows(ctx, &m, e.Side) }, e.Side)
	case rebalance.Announce:
		return plain(e.Seq, func(ctx context.Context) error { return r.worker.announce(ctx, &m) }, rebalance.Target)
	case rebalance.Forget:
		return plain(e.Seq, func(ctx context.Context) error { return r.worker.forget(ctx, &m) })
	case rebalance.Reassert:
		return plain(e.Seq, func(ctx context.Context) error { return r.worker.reassert(ctx, &m) })
	case rebalance.Prepare:
		return plain(e.Seq, r.worker.prepare, rebalance.Source, rebalance.Target)
	case rebalance.Copy:
		return plain(e.Seq, r.worker.copy, rebalance.Source, rebalance.Target)
	case rebalance.PrepareReverse:
		back := r.worker.back
		if e.Side == rebalance.Source {
			back = r.worker.there
		}
		return plain(e.Seq, func(ctx context.Context) error {
			err := r.worker.withSlotBlockers(ctx, e.Side, func() error {
				_, err := back.PrepareStream(ctx)
				return err
			})
			if err != nil {
				return errors.Join(err, r.worker.restartIfTableDropped(ctx, &m))
			}
			return nil
		}, rebalance.Source, rebalance.Target)
	case rebalance.LookForBlockers:
		return plain(e.Seq, func(ctx context.Context) error {
			err := r.worker.lookForBlockers(ctx)
			if errors.As(err, new(mover.ErrSchemaChanged)) { // the rows that have streamed so far are of no use
				r.send(ctx, rebalance.StreamLost{Guard: m.Guard(0), Err: err.Error(), Final: true})
				return errors.New(err.Error())
			}
			return err
		}, rebalance.Source, rebalance.Target)
	case rebalance.WaitApplied:
		flow := r.flow
		return plain(e.Seq, func(ctx context.Context) error { return flow.catchUp(ctx, e.LSN) })
	case rebalance.TakeViews:
		return plain(e.Seq, r.worker.takeViews)
	case rebalance.Verify:
		return plain(e.Seq, func(ctx context.Context) error { return r.worker.verify(ctx, &m, e.Again) }, rebalance.Source, rebalance.Target)
	}
	return r.cutoverEffect(e)
}

// effectWithoutMovers replaces effect when err has prevented making the movers. If an aborted move was never in the map, it has left
// nothing to remove, and the effect succeeds.
func (r *runner) effectWithoutMovers(e rebalance.Effect, err error) (seq uint64, f func(ctx context.Context) (rebalance.Done, error)) {
	m := r.m
	switch e := e.(type) {
	case rebalance.DropSlots:
		seq = e.Seq
	case rebalance.DeleteRows:
		seq = e.Seq
	case rebalance.Forget:
		return e.Seq, func(ctx context.Context) (rebalance.Done, error) { return rebalance.Done{}, r.worker.forget(ctx, &m) }
	default:
		return m.Seq, func(context.Context) (rebalance.Done, error) { return rebalance.Done{}, err }
	}
	if m.State == rebalance.Aborting && r.worker.inMap() == nil {
		err = nil
	}
	return seq, func(context.Context) (rebalance.Done, error) { return rebalance.Done{}, err }
}

// preflight checks whether the move can work. It also installs the fences on both shards, because no row may move without them.
func (w *worker) preflight(ctx context.Context) error {
	if err := mayOwn(w.c.cfg.Keeper.Snapshot(), &w.of, rebalance.Target); err != nil {
		return err
	}
	states, err := w.mapped(ctx)
	if err != nil {
		return err
	}
	for at := range w.sides {
		if err := retryWhileBusy(ctx, func() error { return fence.Install(ctx, w.sides[at].query, states[at], w.tables()) }); err != nil {
			return w.ofFence(rebalance.Side(at), err)
		}
	}
	before, err := w.journalPositions(ctx)
	if err != nil {
		return err
	}
	report, err := w.there.Preflight(ctx, mover.PreflightOptions{})
	if err != nil {
		return err
	}
	for _, p := range report.Problems {
		if p.Warning {
			w.log.Warn("preflight", "warning", p.String())
		}
	}
	if report.Err() == nil {
		return nil
	}
	after, err := w.journalPositions(ctx)
	switch {
	case err != nil:
		return err
	case after != before || after[rebalance.Source] != after[rebalance.Target]:
		return fmt.Errorf("a schema change has not reached both shards yet (see shardctl schema changes): %w", report.Err())
	}
	return fmt.Errorf("%w: %w", report.Err(), errFinal)
}

// journalPositions returns each side's position in the journal of schema changes.
func (w *worker) journalPositions(ctx context.Context) (positions [2]int64, err error) {
	for at := 0; at < len(w.sides) && err == nil; at++ {
		positions[at], err = fence.ReadJournalPosition(ctx, w.sides[at].query)
	}
	return positions, err
}

// retryWhileBusy repeats f while it returns fence.ErrBusy, for about two seconds. Then it returns the error, so that the move can show what it waits for.
func retryWhileBusy(ctx context.Context, f func() error) error {
	for tries := 10; ; tries-- {
		err := f()
		if !errors.Is(err, fence.ErrBusy) || tries == 0 {
			return err
		}
		if sleep.For(ctx, rebalance.RetryPause) != nil {
			return err
		}
	}
}

// dropSlots drops the replication slots of the move on a side.
// If the move ends or begins anew, it also deletes the stored positions of the streams to that side.
func (w *worker) dropSlots(ctx context.Context, m *rebalance.Move, at rebalance.Side) error {
	w.closeCopy()
	if m.State != rebalance.Released {
		w.closeViews()
	}
	from, to := w.there, w.back // from has its slot on this side, to has its progress row there
	if at == rebalance.Target {
		from, to = w.back, w.there
	}
	if err := from.DropSide(ctx, mover.Source); err != nil {
		return err
	}
	probe, err := w.probe(at)
	if err == nil {
		err = probe.DropSide(ctx, mover.Source)
	}
	if err != nil || m.State != rebalance.Prepared && m.State != rebalance.Cleaning && m.State != rebalance.Aborting {
		return err
	}
	if probe, err = w.probe(at.Other()); err == nil { // a comparison that did not end may have left a progress row
		err = probe.DropSide(ctx, mover.Target)
	}
	if err != nil {
		return err
	}
	return to.DropSide(ctx, mover.Target)
}

// deleteRows deletes the rows of the move's ranges on a side that does not own them.
func (w *worker) deleteRows(ctx context.Context, m *rebalance.Move, at rebalance.Side) error {
	if m.State == rebalance.Aborting && w.inMap() == nil { // no row was ever copied
		return nil
	}
	if err := w.keptOut(at.Other()); err != nil {
		return err
	}
	if m.State == rebalance.Cleaning { // the other side must have the rows that are deleted here
		states, err := w.mapped(ctx)
		if err == nil {
			err = w.checkNotRestored(ctx, at.Other(), states[at.Other()])
		}
		if err != nil {
			return err
		}
	}
	left, err := w.moverOfExistingTables(ctx, at)
	if err != nil || left == nil {
		return err
	}
	wait := func(ctx context.Context) error { return w.c.quiet(ctx, w.of.ID) } // see awaitCopyAllowed
	return left.Cleanup(ctx, mover.Side(at), mover.CleanupOptions{Wait: wait, Vacuum: true})
}

// moverOfExistingTables returns a mover for those tables of the move that still exist on a side, with their present shard keys. It returns nil if none is left.
func (w *worker) moverOfExistingTables(ctx context.Context, at rebalance.Side) (*mover.Mover, error) {
	rows, err := w.on(at).query(ctx,
		"SELECT n.nspname, c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p')")
	if err != nil {
		return nil, err
	}
	there := make(map[topology.TableName]bool, len(rows))
	for _, row := range rows {
		there[topology.TableName{Schema: row[0], Name: row[1]}] = true
	}
	moved := make(map[topology.TableName]bool)
	for _, t := range w.there.Spec().Tables {
		moved[t.TableName] = true
	}
	spec := w.there.Spec()
	spec.Tables = slices.DeleteFunc(w.tablesNow(), func(t mover.Table) bool { return !there[t.TableName] || !moved[t.TableName] })
	if len(spec.Tables) == 0 {
		return nil, nil
	}
	return mover.New(spec)
}

// announce adds the move to the map. It raises the fence of the target, so that the target refuses writes that were planned with an older map.
func (w *worker) announce(ctx context.Context, m *rebalance.Move) error {
	if err := w.c.quiet(ctx, w.of.ID); err != nil {
		return err
	}
	if w.inMap() == nil {
		if err := w.applyWithRetry(ctx, m, topology.SetMoving{Moving: w.moving(0)}); err != nil {
			return err
		}
	}
	w.awaitMapConfirmed(ctx, 2*time.Second)
	_ = sleep.For(ctx, 250*time.Millisecond) // time for statements that were planned with the map before: proxies only wait for these during a hold
	states, err := w.mapped(ctx)
	for at := range rebalance.Side(2) {
		if err == nil {
			err = w.checkNotRestored(ctx, at, states[at])
		}
	}
	if err != nil {
		return err
	}
	return w.raise(ctx, rebalance.Target, states[rebalance.Target])
}

// raise sets the fence of a side to st, unless the fence has a higher epoch already.
func (w *worker) raise(ctx context.Context, at rebalance.Side, st fence.State) error {
	err := retryWhileBusy(ctx, func() error { return fence.Set(ctx, w.on(at).query, st, w.tables()) })
	if errors.As(err, new(*fence.EpochError)) {
		return nil
	}
	return w.ofFence(at, err)
}

func (w *worker) forget(ctx context.Context, m *rebalance.Move) error {
	if err := w.c.quiet(ctx, w.of.ID); err != nil || w.inMap() == nil {
		return err
	}
	return w.applyWithRetry(ctx, m, topology.EndMoving{ID: int64(w.of.ID)})
}

func (w *worker) prepare(ctx context.Context) error {
	w.closeCopy()
	return w.withSlotBlockers(ctx, rebalance.Source, func() (err error) {
		w.copying, err = w.there.Prepare(ctx)
		return err
	})
}

// withSlotBlockers calls slot, which creates a replication slot on a side. PostgreSQL first waits for the end of all transactions
// that have written. Meanwhile worker.waits lists these transactions.
func (w *worker) withSlotBlockers(ctx context.Context, at rebalance.Side, slot func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	var looking sync.WaitGroup
	defer w.waits.Store(nil)
	defer looking.Wait()
	defer cancel()
	there := w.there
	looking.Go(func() {
		for sleep.For(ctx, watchEvery) == nil {
			found, err := there.Blockers(ctx, mover.Side(at), watchEvery)
			if err != nil {
				w.log.Debug("what a replication slot waits for cannot be seen", "side", at, "error", err)
			}
			names := make([]string, len(found))
			for i, b := range found {
				names[i] = "shard " + w.of.Shard(at) + ": " + b.String()
			}
			w.waits.Store(&names)
		}
	})
	return slot()
}

func (w *worker) closeCopy() {
	if w.copying != nil {
		w.copying.Close()
		w.copying = nil
	}
}

// reassert sets the fences of the sides that have a new primary to the state that the map says.
func (w *worker) reassert(ctx context.Context, m *rebalance.Move) error {
	states, err := w.mapped(ctx)
	for at := range rebalance.Side(2) {
		if err != nil || !m.Refence[at] {
			continue
		}
		if err = w.checkPrimary(ctx, m, at); err == nil {
			err = w.refence(ctx, at, states[at])
		}
		if err == nil {
			err = w.raise(ctx, at, states[at])
		}
	}
	return err
}
