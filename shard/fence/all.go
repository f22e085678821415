package fence

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shardproxy/internal/progress"
	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

const (
	parallel  = 8                // shards that are worked on at the same time
	shardTime = 30 * time.Second // for one shard
	busyTime  = 10 * time.Second // how long a busy shard is asked again
	busyFirst = 50 * time.Millisecond
	busyMost  = time.Second // the longest pause between two attempts
)

// OnShard runs f with a connection to the primary of a shard of the map that its caller also has. It returns the
// error of f, or why the shard cannot be reached.
type OnShard func(ctx context.Context, shard topology.ShardID, f func(query inspect.Query) error) error

// Result is the outcome for one shard.
type Result struct {
	Shard    string
	Epoch    topology.Epoch // of its fence; 0: it has none, or the epoch is not known
	Tables   int            // tables that the fence covers or should cover
	Changed  bool           // something was installed
	Problems []Problem      // what is wrong with the fence, or could not be mended
	Err      error          // why the shard could not be looked at or changed
}

// InstallAll calls [Install] on every shard of a map, with the tables that the shard has. When one shard fails, the
// others go on. A busy shard is asked again for ten seconds. The results have the order of the shards.
func InstallAll(ctx context.Context, snap *topology.Snapshot, onShard OnShard) []Result {
	return onAll(ctx, snap, onShard, func(ctx context.Context, query inspect.Query, st *State, r *Result) error {
		if err := st.check(); err != nil {
			return err
		}
		return change(ctx, query, func(tx *transaction) (err error) {
			// While the transaction holds changesLock, no fenced table can be created. So a trigger on a table that
			// is not in the list does not belong there.
			tables, err := tx.loadTables(ctx, snap.Rules, r)
			if err != nil {
				return err
			}
			r.Epoch, r.Changed, err = tx.install(ctx, st, tables, true)
			var behind *BehindError
			switch {
			case errors.As(err, &behind):
				r.Problems = append(r.Problems, behind.Problem())
				return nil
			case err == nil && r.Epoch > st.Epoch:
				r.Problems = append(r.Problems, laterProblem(r.Epoch, st.Epoch))
			}
			return err
		})
	})
}

// CheckAll calls [Check] on every shard of a map, with the tables that the shard has. The results have the order of
// the shards.
func CheckAll(ctx context.Context, snap *topology.Snapshot, onShard OnShard) []Result {
	return onAll(ctx, snap, onShard, func(ctx context.Context, query inspect.Query, st *State, r *Result) error {
		return inReadTransaction(ctx, query, func(tx *transaction) error {
			tables, err := tx.loadTables(ctx, snap.Rules, r)
			if err != nil {
				return err
			}
			h, err := read(ctx, tx)
			if err == nil {
				if !h.levels.Adopting {
					r.Epoch = h.epoch
				}
				r.Problems = append(h.problems(st, tables), r.Problems...)
			}
			return err
		})
	})
}

// loadTables returns the tables of the shard that need a fence. It notes in r how many there are, and which tables
// cannot have one.
func (tx *transaction) loadTables(ctx context.Context, rules topology.KeyRules, r *Result) ([]Table, error) {
	schema, err := inspect.LoadSchema(ctx, tx.query, rules)
	if err != nil {
		return nil, wrapBusy(ctx, err, false)
	}
	tables := Tables(schema)
	r.Tables, r.Problems = len(tables), unplaced(schema)
	return tables, nil
}

// onAll runs f on all shards, at most parallel of them at the same time.
func onAll(ctx context.Context, snap *topology.Snapshot, onShard OnShard, f func(context.Context, inspect.Query, *State, *Result) error) []Result {
	states := statesOf(snap)
	results := make([]Result, len(states))
	next, done := make(chan int), progress.Count(ctx, "fences of shards", len(states))
	var workers sync.WaitGroup
	for range min(parallel, len(states)) {
		workers.Go(func() {
			for i := range next {
				results[i] = onOne(ctx, onShard, topology.ShardID(i), &states[i], f)
				done()
			}
		})
	}
	for i := range states {
		next <- i // also after ctx has ended, so that each result has its error
	}
	close(next)
	workers.Wait()
	return results
}

// onOne runs f on one shard, and repeats it while the shard is busy, for busyTime at most.
func onOne(ctx context.Context, onShard OnShard, shard topology.ShardID, st *State, f func(context.Context, inspect.Query, *State, *Result) error) Result {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(shardTime))
	defer cancel()
	until := time.Now().Add(timelimit.Of(busyTime))
	for pause := busyFirst; ; pause = min(2*pause, busyMost) {
		r := Result{Shard: st.Shard}
		err := ctx.Err()
		if err == nil {
			err = onShard(ctx, shard, func(query inspect.Query) error { return f(ctx, query, st, &r) })
		}
		if !errors.Is(err, ErrBusy) || time.Now().Add(pause).After(until) {
			if err != nil {
				r = Result{Shard: st.Shard, Err: fmt.Errorf("shard %s: %w", st.Shard, err)}
			}
			return r
		}
		_ = sleep.For(ctx, pause)
	}
}
