package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
)

// takeViews takes a snapshot of both sides, on the connections that grant has opened.
func (w *worker) takeViews(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, v := range w.views {
		if v == nil {
			return errors.New("the connections for the views have gone")
		}
		g.Go(func() error { return v.Freeze(ctx) })
	}
	return g.Wait()
}

func (w *worker) closeViews() {
	for i, v := range w.views {
		if v != nil {
			v.Close()
			w.views[i] = nil
		}
	}
}

// verify compares the rows that both shards had when the new owner took over: takeViews has taken snapshots of them. If these are lost, again is true. Then
// verify takes a new snapshot of the new owner, waits until the stream back has advanced the old owner to the same position, and compares these two states.
func (w *worker) verify(ctx context.Context, m *rebalance.Move, again bool) error {
	if again {
		return w.verifyAgain(ctx, m)
	}
	if w.views[0] == nil || w.views[1] == nil {
		return fmt.Errorf("the views of the cutover have gone: %w", errFinal)
	}
	defer w.closeViews()
	checks, err := w.compare(ctx, mover.VerifyOptions{Frozen: w.views, Max: namedMax})
	return w.judge(checks, err)
}

// namedMax is how many differing rows of a table the error names.
const namedMax = 10

func (w *worker) judge(checks []mover.TableCheck, err error) error {
	if err != nil {
		return err
	}
	var differences []string
	for _, c := range checks {
		for _, d := range c.Differences[:min(len(c.Differences), namedMax)] {
			differences = append(differences, c.Table.String()+": "+d.String())
		}
		if c.More || len(c.Differences) > namedMax {
			differences = append(differences, c.Table.String()+": and more")
		}
	}
	if len(differences) > 0 {
		return differsError(strings.Join(differences, "; "))
	}
	w.log.Info("both shards have the same rows")
	return nil
}

func (w *worker) compare(ctx context.Context, options mover.VerifyOptions) ([]mover.TableCheck, error) {
	left, err := w.moverOfExistingTables(ctx, rebalance.Source)
	if err != nil || left == nil {
		return nil, err
	}
	return left.Verify(ctx, options)
}

// probe returns a mover that is only there to make a replication slot on a side: with the slot comes a snapshot, and its position in the WAL.
func (w *worker) probe(at rebalance.Side) (*mover.Mover, error) {
	spec := w.there.Spec()
	spec.ID += mover.Apart * (1 + int64(at))
	if at == rebalance.Target {
		spec.Source, spec.Target = spec.Target, spec.Source
	}
	return mover.New(spec)
}

func (w *worker) verifyAgain(ctx context.Context, m *rebalance.Move) error {
	return w.judge(lasting(func() ([]mover.TableCheck, error) { return w.compareAgain(ctx, m) }))
}

const (
	// comparisons is how often a difference must be found to count.
	comparisons = 5
	// comparedMax is how many differences of a table a comparison lists.
	comparedMax = 1000
)

// lasting repeats compare, and returns the differences that each comparison has found. A single comparison can find differences that are no fault, because the
// old owner may be ahead of the snapshot of the new one: a proxy changes or removes copies there that are in the way of other rows
// (docs/reference/constraints.md). The next comparison sees that change on both sides. The same row may differ again then, but by other values. If it differs
// each time, a value may be wrong beside one that changes: that is an error, so that the comparison is repeated later.
func lasting(compare func() ([]mover.TableCheck, error)) (checks []mover.TableCheck, err error) {
	found := make(map[string]int) // number of comparisons that found a difference: by row, and by row with its hashes
	more := false
	for i := 1; i <= comparisons; i++ {
		if checks, err = compare(); err != nil {
			return nil, err
		}
		differ, unsure := false, false
		for n := range checks {
			c := &checks[n]
			c.Differences = slices.DeleteFunc(c.Differences, func(d mover.Difference) bool {
				row := fmt.Sprintf("%v %q %q", c.Table, d.Key, d.Identity)
				what := fmt.Sprint(row, d.Hashes)
				found[row]++
				found[what]++
				unsure = unsure || found[row] == i
				return found[what] < i
			})
			differ, more = differ || len(c.Differences) > 0, more || c.More
		}
		if !differ && more { // the list was cut off, so a lasting difference may be missing in it
			return nil, fmt.Errorf("more than %d rows of a table differ, maybe as they are just changing", comparedMax)
		}
		if !differ && !unsure {
			return nil, nil
		}
		if !differ && i == comparisons {
			return nil, errors.New("a row of a table differs each time, maybe as it is just changing")
		}
	}
	return checks, nil
}

// compareAgain compares the new owner at a position of its WAL with the old owner, once the stream back has advanced the old owner to the same position.
func (w *worker) compareAgain(ctx context.Context, m *rebalance.Move) ([]mover.TableCheck, error) {
	probe, err := w.probe(m.To())
	if err != nil {
		return nil, err
	}
	snapshot, err := probe.Prepare(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseMargin)
		defer cancel()
		_ = probe.Drop(ending) // if this fails, DropSlots removes the slot later
	}()
	defer snapshot.Close()
	back := w.direction(m, true)
	opened := m.OpenedAt
	if m.Reverse {
		opened = m.ReopenedAt
	}
	if err := back.StartAt(ctx, opened); err != nil {
		return nil, err
	}
	if err := back.NewStream(mover.StreamOptions{StopAt: snapshot.LSN}).Run(ctx); err != nil {
		return nil, err
	}
	var views [2]*mover.Frozen
	views[m.To()] = snapshot.Frozen()
	return w.compare(ctx, mover.VerifyOptions{Frozen: views, Max: comparedMax})
}
