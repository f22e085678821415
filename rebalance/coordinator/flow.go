package coordinator

import (
	"context"
	"errors"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/wire/wal"
)

// flow is a stream that runs beside the tasks of a move, from one stage to the next.
type flow struct {
	stream *mover.Stream
	mover  *mover.Mover // source to target, or back
	cancel context.CancelFunc
	over   chan struct{} // closed when the stream has ended, before the move gets StreamLost: if the move then asks for a stream, a new one begins
	done   chan struct{}
}

func (f *flow) ended() bool {
	select {
	case <-f.over:
		return true
	default:
		return false
	}
}

func (f *flow) catchUp(ctx context.Context, lsn wal.LSN) error {
	if f == nil {
		return errors.New("there is no stream")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-f.over: // CatchUp would wait forever for a stream that has ended before it ran
			cancel(errors.New("the stream has ended"))
		case <-ctx.Done():
		}
	}()
	return f.stream.CatchUp(ctx, lsn)
}

// recovers waits until the stream has applied what its source has written so far. It returns false if the stream ends first.
func (f *flow) recovers(ctx context.Context) bool {
	lsn, err := f.mover.SourceLSN(ctx)
	for {
		select {
		case <-f.over:
			return false
		case <-time.After(rebalance.RetryPause):
		}
		if err != nil {
			lsn, err = f.mover.SourceLSN(ctx)
		} else if f.stream.Applied() >= lsn {
			return !f.ended()
		}
	}
}

// stream starts a stream, unless it runs already. If the effect has a Seq, it also answers when the stream has nearly caught up.
func (r *runner) stream(ctx context.Context, e rebalance.Stream) {
	m := r.worker.direction(&r.m, e.Back)
	if r.flow == nil || r.flow.mover != m || r.flow.ended() {
		r.stopFlow()
		r.startFlow(ctx, e, m)
	}
	if e.Seq == 0 {
		if f, guard := r.flow, r.m.Guard(0); r.m.Error != "" {
			go func() {
				if f.recovers(ctx) {
					r.send(ctx, rebalance.StreamRuns{Guard: guard})
				}
			}()
		}
		return
	}
	f, move := r.flow, r.m
	r.do(ctx, e.Seq, func(ctx context.Context) (rebalance.Done, error) {
		for at := range rebalance.Side(2) {
			if err := r.worker.checkPrimary(ctx, &move, at); err != nil {
				return rebalance.Done{}, err
			}
		}
		lsn, err := m.SourceLSN(ctx)
		if err == nil {
			err = f.catchUp(ctx, lsn)
		}
		return rebalance.Done{}, err
	})
}

// noStream answers the effect if there are no movers, because of err.
func (r *runner) noStream(ctx context.Context, e rebalance.Stream, err error) {
	r.stopFlow()
	if e.Seq != 0 {
		r.do(ctx, e.Seq, func(context.Context) (rebalance.Done, error) { return rebalance.Done{}, err })
		return
	}
	r.after(ctx, rebalance.RetryPauseMax, rebalance.StreamLost{Guard: r.m.Guard(0), Err: err.Error()})
}

func (r *runner) startFlow(ctx context.Context, e rebalance.Stream, m *mover.Mover) {
	flowing, cancel := context.WithCancel(ctx)
	f := &flow{stream: m.NewStream(mover.StreamOptions{}), mover: m, cancel: cancel, over: make(chan struct{}), done: make(chan struct{})}
	r.flow = f
	r.streaming.Store(f.stream)
	guard, opened, first, began := r.m.Guard(0), r.m.OpenedAt, e.Back && !r.m.Reverse, time.Now()
	go func() {
		defer close(f.done)
		defer cancel()
		var err error
		if first { // before the target was opened, only the mover wrote there
			err = m.StartAt(flowing, opened)
		}
		if err == nil {
			err = f.stream.Run(flowing)
		}
		close(f.over)
		if flowing.Err() != nil {
			return
		}
		if e.Back && !mover.Permanent(err) { // the move restarts a lost reverse stream at once, so pause here
			if sleep.For(flowing, streamPause-time.Since(began)) != nil {
				return
			}
		}
		text := "it has ended"
		if err != nil {
			text = err.Error()
		}
		r.send(ctx, rebalance.StreamLost{Guard: guard, Err: text, Final: mover.Permanent(err)})
	}()
}

// streamPause is the least time from the beginning of a stream back to its StreamLost, so that a stream that fails at once is not repeated without a pause.
const streamPause = time.Second

func (r *runner) stopFlow() {
	if r.flow == nil {
		return
	}
	r.flow.cancel()
	<-r.flow.done
	r.flow = nil
	r.streaming.Store(nil)
}
