package proxy

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/backend"
	"shardproxy/fence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// presence is how other goroutines see what a session does, wake it, and end it.
type presence struct {
	*conversation

	// mu guards changes of conversation.lanes, and the field wake: Cancel reads both in another goroutine.
	mu   sync.Mutex
	wake chan struct{} // closed by Cancel; nil while the session waits for nothing that it should wake

	phase   atomic.Uint64  // what the session does: see become
	keeps   atomic.Uint32  // for which state (kept) the session keeps backends, since the end of its last transaction
	victim  atomic.Uint64  // 1 + the round that was cancelled to end a deadlock, 0 for none
	overdue atomic.Uint64  // the same for a statement that has reached its time limit
	ending  *wire.Error    // why rouse has ended the session; guarded by mu
	cut     atomic.Bool    // interrupt has been called; changed under mu
	seen    sight          // what steadyFor saw last; guarded by the mu of cluster.sessions
	waiter  backend.Waiter // the session's place in the line for a backend
}

// rouse ends the session with the error why, if it still waits for its client in the phase from. Any goroutine may call
// it.
func (s *presence) rouse(from uint64, why *wire.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase.CompareAndSwap(from, from|roused) {
		s.ending = why
		_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0))
	}
}

// isEnding reports whether the session's wait for its client was ended by rouse or interrupt.
func (s *presence) isEnding() bool { return s.phase.Load()&roused != 0 || s.cut.Load() }

// lastLook is how long a roused session still reads from its client, for a message that was sent before the client
// could know of the end.
const lastLook = time.Millisecond

// wakeReason is called with the error that ended the wait for the client. If rouse did that, it gives the reason, or
// else the message that has arrived at the last moment.
func (s *presence) wakeReason(err error) (typ byte, body int, _ error) {
	if s.phase.Load()&roused == 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, 0, err
	}
	s.mu.Lock()
	why := s.ending
	s.mu.Unlock()
	_ = s.client.Conn().SetReadDeadline(time.Now().Add(lastLook))
	if typ, body, err = s.client.Head(); errors.Is(err, os.ErrDeadlineExceeded) {
		err = why
	}
	return typ, body, err
}

// sight is the phase and round in which a session was seen, and since when.
type sight struct {
	phase, round uint64
	since        time.Time
}

func (s *sight) state() sessionState { return sessionState(s.phase & stateBits) }

// steadyFor gives for how long the session has been in the same phase and round, as far as earlier calls can tell.
// The caller holds sessions.mu.
func (s *presence) steadyFor(now time.Time) time.Duration {
	if phase, round := s.phase.Load(), s.round.Load(); phase != s.seen.phase || round != s.seen.round || s.seen.since.IsZero() {
		s.seen = sight{phase, round, now}
	}
	return now.Sub(s.seen.since)
}

// beginWait gives a channel that Cancel closes. It is valid until endWait.
func (s *presence) beginWait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake = make(chan struct{})
	return s.wake
}

func (s *presence) endWait() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake = nil
}

// cancelWait closes the channel of beginWait, if the session waits. The caller holds mu.
func (s *presence) cancelWait() {
	if s.wake != nil {
		close(s.wake)
		s.wake = nil
	}
}

// untilCanceled gives a context that Cancel ends, with backend.ErrCanceled as the cause. The caller must call end.
func (s *presence) untilCanceled(ctx context.Context) (canceled context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	wake := s.beginWait()
	go func() {
		select {
		case <-wake:
			cancel(backend.ErrCanceled)
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		s.endWait()
	}
}

// hungUp reports whether the client has closed its connection. Any goroutine may call it.
func (s *presence) hungUp() bool { return wire.HungUp(s.client.Conn()) }

// canceledFor reports whether the session was cancelled for the reason of mark, which is victim or overdue. A late
// cancel may have hit the next round instead, which counts too.
func (s *presence) canceledFor(mark *atomic.Uint64) bool {
	v := mark.Load()
	return v != 0 && s.round.Load()+1-v <= 1
}

// rewordCancel changes an error whose real reason only the proxy knows, such as a cancel that ended a deadlock. It is
// false for all other errors.
func (s *presence) rewordCancel(e *wire.Error) bool {
	switch {
	case e.Code == wire.CodeQueryCanceled && s.canceledFor(&s.victim):
		s.becomeDeadlock(e)
	case e.Code == wire.CodeQueryCanceled && s.canceledFor(&s.overdue):
		e.Message = "canceling statement due to query timeout"
		e.Hint = "Make it faster, or raise limits.query_timeout or that of the user."
	case e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && s.ignoresHold:
		// The statement ran after a hold had lasted too long. A cutover that is taken back can take longer than a hold:
		// until its end the fence of the old owner refuses the keys.
		e.Code, e.Message = wire.CodeSerializationFailure, router.Held.Message
		e.Hint = router.Held.Hint
	default:
		return false
	}
	return true
}

// becomeDeadlock changes the error of a cancelled statement to PostgreSQL's error for a deadlock.
func (s *presence) becomeDeadlock(e *wire.Error) {
	e.Code, e.Message = wire.CodeDeadlock, "deadlock detected"
	e.Detail = "The transaction works with " + strconv.Itoa(len(s.lanes)) + " shards, and waits for others that wait for it."
	e.Hint = "Run the transaction again."
}

// Cancel cancels what the session's backends run, and what the session waits for. It is called from other goroutines.
func (s *inUse) Cancel(ctx context.Context) {
	s.presence.mu.Lock()
	var busy []*backend.Conn
	for _, l := range s.lanes {
		busy = append(busy, l.be)
	}
	s.presence.cancelWait()
	s.presence.mu.Unlock()
	s.cluster.pools.CancelWait(&s.presence.waiter)
	var wg sync.WaitGroup
	for _, be := range busy {
		wg.Go(func() {
			be.LockCancel() // not under presence.mu, because it may have to wait for another cancel of this backend
			defer be.UnlockCancel()
			if !s.has(be) {
				return
			}
			if err := be.Cancel(ctx); err != nil {
				s.logger().Warn("cancel failed", "error", err)
			}
		})
	}
	wg.Wait()
}

// has reports whether the session still uses a backend. It is called from other goroutines.
func (s *inUse) has(be *backend.Conn) bool {
	s.presence.mu.Lock()
	defer s.presence.mu.Unlock()
	return slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.be == be })
}

// interrupt ends a session wherever it waits, and closes its connections to backends. It gives those that may still run
// something for the session, so that the caller can cancel that.
func (s *inUse) interrupt() (busy []*backend.Conn) {
	s.presence.mu.Lock()
	s.presence.cut.Store(true)
	_ = s.client.Conn().SetReadDeadline(time.Unix(1, 0))
	_ = s.client.Conn().SetWriteDeadline(time.Now().Add(farewellTime))
	for _, l := range s.lanes {
		_ = l.be.Stream.Conn().Close()
		if s.presence.state() == active {
			busy = append(busy, l.be)
		}
	}
	s.presence.cancelWait()
	s.presence.mu.Unlock()
	s.cluster.pools.CancelWait(&s.presence.waiter)
	return busy
}

// tie gives the server processes that the session uses, by which proxies find deadlocks between them. It is called from
// other goroutines.
func (s *inUse) tie() gossip.Tie {
	t := gossip.Tie{Session: s.key.PID}
	s.presence.mu.Lock()
	defer s.presence.mu.Unlock()
	for _, l := range s.lanes {
		t.Processes = append(t.Processes, gossip.Process{Address: l.be.Pool().Key().Address, PID: l.be.Key.PID})
	}
	return t
}

// worksOn reports whether the session is running something on a shard that is in a cutover, or on any shard if anyOne
// is set. It is called from other goroutines.
func (s *Session) worksOn(snap *topology.Snapshot, anyOne bool) bool {
	if s.presence.state() != active {
		return false
	}
	s.presence.mu.Lock()
	defer s.presence.mu.Unlock()
	return slices.ContainsFunc(s.lanes, func(l *lane) bool { return anyOne || snap.InCutover(l.be.Pool().Shard()) })
}
