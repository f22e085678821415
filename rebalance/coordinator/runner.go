package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// runner carries out one move. It passes each event to rebalance.Step, and begins the effects that Step returns.
type runner struct {
	assignment
	worker worker
	handed int64 // number of the last order that the coordinator has passed on; only the coordinator uses it

	// The fields below belong to the goroutine of run.
	m       rebalance.Move
	task    *work // the effect for whose answer the move waits
	flow    *flow
	answers []answer // answers to orders that are not in the catalog yet
	clock   stopwatch
	restart string // why the copy last began anew

	streaming atomic.Pointer[mover.Stream]
	obstacles [2]atomic.Pointer[string] // for each side, the connection error or lock wait that watch last found
}

// assignment is the state that the runner, its tasks and its streams share. Its fields are set once.
type assignment struct {
	c      *Coordinator
	lease  catalog.Lease
	log    *slog.Logger
	events chan taken
	done   chan struct{}  // closed when run has ended
	of     rebalance.Move // the move when the runner began. Any goroutine may read its constant fields, such as the ranges
	status atomic.Pointer[Status]
}

// worker has the methods that carry out effects: they copy rows, set fences, hold keys and change the map.
// Only the running task may use its fields, unless they are atomic. There is one task at a time.
type worker struct {
	*assignment

	there *mover.Mover // source to target
	back  *mover.Mover

	sides   [2]*side
	nodes   [2]topology.Node   // the primaries that sides connect to
	base    *topology.Snapshot // the map with the hold, which the flip changes
	heldAt  time.Time
	copying *mover.Snapshot
	views   [2]*mover.Frozen
	fences  [2]*prepared

	suspended           atomic.Bool
	chunks, chunksTotal atomic.Int64 // of the copy
	copyBegan           atomic.Int64 // in nanoseconds since 1970; 0: no copy runs
	lagging             atomic.Pointer[string]
	waits               atomic.Pointer[[]string] // transactions that a new slot waits for; nil: no slot is being made
}

// taken is an event. If the event is an order, taken also has the number of the order in the catalog.
type taken struct {
	event rebalance.Event
	order int64
}

// answer to an order.
type answer struct {
	order   int64
	refusal string
}

// Status of a move under way.
type Status struct {
	Move    rebalance.Move
	Remote  bool          // another proxy coordinates the move. Then Move only has ID, Rev, Task, Error, Blockers, Alarmed, Rows and Bytes
	Lag     int64         // bytes of WAL that the stream is behind; -1: it does not run
	Copied  int64         // chunks
	Chunks  int64         // number of all chunks
	Copying time.Duration // since the copy began; 0: none runs
	// Throttle says what slows the copy down or keeps it waiting, "" if nothing does.
	Throttle string
	// Stalled says why the move makes no progress, "" if no reason is known. A pause that an operator has ordered is no stall.
	Stalled string
}

// work is one effect that is being carried out.
type work struct {
	cancel context.CancelFunc
	done   chan struct{}
}

const eventsMax = 256 // a move has few events at a time: answers, timers, progress

func newRunner(c *Coordinator, lease catalog.Lease, m rebalance.Move) *runner {
	r := &runner{m: m}
	r.c, r.lease, r.of, r.events, r.done = c, lease, m, make(chan taken, eventsMax), make(chan struct{})
	r.log = c.cfg.Log.With("move", int64(m.ID), "source", m.Source, "target", m.Target)
	r.worker.assignment = &r.assignment
	r.status.Store(&Status{Move: m})
	return r
}

func (r *runner) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// order passes an operator's order to the move. A second call for the same order has no effect.
func (r *runner) order(ctx context.Context, o rebalance.Order, id int64) {
	if id <= r.handed { // the move has this order already, and its answer will come
		return
	}
	r.handed = id
	select {
	case r.events <- taken{o, id}:
	case <-r.done:
	case <-ctx.Done():
	}
}

// send gives an event to the move. It is called by tasks, streams and timers.
func (a *assignment) send(ctx context.Context, e rebalance.Event) {
	select {
	case a.events <- taken{event: e}:
	case <-ctx.Done():
	}
}

// run carries the move out until the move has ended. An error means that the lease is lost, and the coordinator must stop. run also returns, without an error,
// if the journal has a newer state than this runner, for example after a flip whose answer was lost. Then the coordinator makes a new runner.
func (r *runner) run(ctx context.Context) error {
	defer close(r.done)
	err := r.carryOut(ctx)
	if errors.Is(err, catalog.ErrMoveConflict) {
		r.log.Warn("the move is taken up again from the journal", "reason", err)
		return nil
	}
	return err
}

func (r *runner) carryOut(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer r.cleanUp()
	var watching sync.WaitGroup
	watching.Go(func() { r.watch(ctx) })
	defer watching.Wait()
	defer cancel()
	m, effects := rebalance.Resume(r.m, r.lease.Token)
	if err := r.become(ctx, m, effects, 0); err != nil {
		return err
	}
	for !r.m.State.Terminal() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case t := <-r.events:
			before := r.m.State
			m, effects := rebalance.Step(r.m, t.event)
			if err := r.become(ctx, m, effects, t.order); err != nil {
				return err
			}
			if m.State != before {
				r.log.Info("move", "state", m.State, "task", m.Task, "reason", m.Error)
			}
		}
	}
	return nil
}

// become sets the next value of the move, and begins the effects in their order.
func (r *runner) become(ctx context.Context, m rebalance.Move, effects []rebalance.Effect, order int64) error {
	stage := r.m.Stage
	if r.clock.step(&r.m, &m, time.Now()) {
		r.log.Info("cutover", append([]any{"flips", m.Flips, "reason", m.Error, "pause", m.Pause.Round(10 * time.Microsecond)}, r.clock.parts...)...)
		r.c.cfg.Catalog.Cool()
	}
	if m.Attempt > r.m.Attempt {
		r.restart = m.Error
	}
	r.m = m
	if m.Stage != stage {
		r.stopFlow()
		if m.State == rebalance.Prepared { // the copy begins anew, perhaps with other tables
			r.endTask()
			r.worker.there, r.worker.back = nil, nil
		}
	}
	refusal := ""
	for _, e := range effects {
		switch e := e.(type) {
		case rebalance.Journal:
			if err := r.journal(ctx); err != nil {
				return err
			}
		case rebalance.Refuse:
			refusal = e.Why
		default:
			r.begin(ctx, e)
		}
	}
	if order != 0 {
		r.answers = append(r.answers, answer{order, refusal})
	}
	if err := r.answer(ctx); err != nil {
		return err
	}
	r.c.releaseCutover(&r.m)
	r.publish()
	return nil
}

// answer stores the answers to orders in the catalog. After an error it tries again with the next event.
func (r *runner) answer(ctx context.Context) error {
	for len(r.answers) > 0 {
		err := r.c.cfg.Catalog.AnswerMoveOrder(ctx, r.lease, r.answers[0].order, r.answers[0].refusal)
		if errors.Is(err, catalog.ErrLeaseLost) {
			return err
		}
		if err != nil {
			r.log.Warn("an order for a move was followed, but not answered", "error", err)
			return nil
		}
		r.answers = r.answers[1:]
	}
	return nil
}

// journal stores the move in the journal. The move does not go on before that, so journal repeats it while the catalog cannot be reached.
func (r *runner) journal(ctx context.Context) error {
	record, err := r.m.Record()
	if err != nil {
		return err
	}
	for {
		err := r.c.cfg.Catalog.SaveMove(ctx, r.lease, record)
		if err == nil || errors.Is(err, catalog.ErrLeaseLost) || errors.Is(err, catalog.ErrMoveConflict) {
			return err
		}
		r.log.Warn("the journal of moves cannot be written", "error", err)
		r.status.Store(&Status{Move: r.status.Load().Move, Stalled: "the journal cannot be written: " + err.Error()})
		if err := sleep.For(ctx, rebalance.RetryPause); err != nil {
			return err
		}
	}
}

func (r *runner) publish() {
	r.status.Store(&Status{Move: r.m, Stalled: r.retrying()})
}

// now returns the present status of the move.
func (r *runner) now() Status {
	st := *r.status.Load()
	st.Lag, st.Copied, st.Chunks = -1, r.worker.chunks.Load(), r.worker.chunksTotal.Load()
	if began := r.worker.copyBegan.Load(); began != 0 {
		st.Copying = time.Since(time.Unix(0, began))
		if limit := r.c.cfg.Limits().BytesPerSecond; limit > 0 {
			st.Throttle = fmt.Sprintf("at most %.1f MB/s", float64(limit)/1e6)
		}
		if lagging := r.worker.lagging.Load(); lagging != nil {
			st.Throttle = *lagging
		}
	}
	if waits := r.worker.waits.Load(); waits != nil {
		st.Move.Blockers = *waits
	}
	if stream := r.streaming.Load(); stream != nil {
		st.Lag = stream.Status().Lag
	}
	st.Stalled = r.stall(&st)
	return st
}

// begin begins one effect.
func (r *runner) begin(ctx context.Context, e rebalance.Effect) {
	switch e := e.(type) {
	case rebalance.Timer:
		r.after(ctx, e.After, rebalance.TimedOut{Seq: e.Seq})
	case rebalance.BudgetTimer:
		r.after(ctx, e.After, rebalance.BudgetOver{Epoch: e.Epoch})
	case rebalance.Alarm:
		r.log.Error("a move needs somebody to look at it", "reason", e.Text)
	case rebalance.Suspend:
		r.worker.suspended.Store(e.On)
	case rebalance.Stream:
		if err := r.ensureMovers(); err != nil {
			r.noStream(ctx, e, err)
			return
		}
		r.stream(ctx, e)
	case rebalance.Preflight, rebalance.Prepare: // these effects need new movers, with the tables of the current schema
		r.endTask()
		r.worker.there, r.worker.back = nil, nil
		seq, f := r.effect(e)
		r.do(ctx, seq, f)
	case rebalance.Copy:
		r.worker.suspended.Store(r.m.Paused) // a copy before this one may have been suspended
		seq, f := r.effect(e)
		r.do(ctx, seq, f)
	default:
		seq, f := r.effect(e)
		r.do(ctx, seq, f)
	}
}

func (r *runner) after(ctx context.Context, d time.Duration, e rebalance.Event) {
	time.AfterFunc(d, func() { r.send(ctx, e) }) // Step ignores a timer whose task is over
}

// do carries out an effect in the background, and sends Done or Failed as the answer. It first ends the effect that runs.
func (r *runner) do(ctx context.Context, seq uint64, f func(ctx context.Context) (rebalance.Done, error)) {
	before := r.task
	if before != nil {
		before.cancel()
	}
	working, cancel := context.WithCancel(ctx)
	w := &work{cancel: cancel, done: make(chan struct{})}
	r.task = w
	go func() {
		defer close(w.done)
		defer cancel()
		if before != nil {
			<-before.done
		}
		done, err := f(working)
		if working.Err() != nil {
			return // the move does not wait for this answer any more
		}
		done.Seq = seq
		if err == nil {
			r.send(ctx, done)
			return
		}
		r.log.Debug("an effect of a move has failed", "seq", seq, "error", err)
		r.send(ctx, failure(seq, err))
	}()
}

// failure returns the event that answers an effect with an error.
func failure(seq uint64, err error) rebalance.Event {
	var blocked blockedError
	var differs differsError
	var late *fence.EpochError
	switch {
	case errors.As(err, &blocked):
		return rebalance.Blocked{Seq: seq, Names: blocked}
	case errors.As(err, &differs):
		return rebalance.Differs{Seq: seq, What: string(differs)}
	}
	f := rebalance.Failed{Seq: seq, Err: err.Error(), Final: mover.Permanent(err) || errors.Is(err, errFinal)}
	if errors.As(err, &late) {
		f.Fence = late.Fence
	}
	return f
}

// errFinal is wrapped by errors that another attempt would meet again.
var errFinal = errors.New("this will not change by itself")

// blockedError has the transactions that would keep a fence waiting.
type blockedError []string

func (e blockedError) Error() string { return fmt.Sprintf("blocked by %v", []string(e)) }

// differsError says where the rows of the two shards differ.
type differsError string

func (e differsError) Error() string { return string(e) }

// endTask cancels the task and waits for its end.
func (r *runner) endTask() {
	if r.task != nil {
		r.task.cancel()
		<-r.task.done
		r.task = nil
	}
}

// cleanUp ends everything that the runner has begun.
func (r *runner) cleanUp() {
	r.endTask()
	r.stopFlow()
	r.worker.coolDown()
	r.worker.closeCopy()
	if r.m.State.InCutover() {
		r.c.cfg.Catalog.Cool()
	}
	for _, s := range r.worker.sides {
		if s != nil {
			s.close()
		}
	}
}
