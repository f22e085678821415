package session

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/wire"
)

// presence is how other goroutines see what a session does, wake it, and end it.
type presence struct {
	*conversation

	// mu guards changes of conversation.lanes, and the field wake: Cancel reads both in another goroutine.
	mu   sync.Mutex
	wake chan struct{} // closed by Cancel; nil while the session waits for nothing that it should wake

	phase   atomic.Uint64  // what the session does: see become
	keeps   atomic.Uint32  // for which state (keptState) the session keeps backends, since the end of its last transaction
	victim  atomic.Uint64  // 1 + the round that was cancelled to end a deadlock, 0 for none
	defines atomic.Bool    // it runs DDL, so another session gives way in a deadlock
	overdue atomic.Uint64  // like victim, for a statement that has reached its time limit
	cancels atomic.Uint32  // counts the cancels. A backend ignores one that arrives between two steps of a statement
	ending  *wire.Error    // why rouse has ended the session; guarded by mu
	cut     atomic.Bool    // interrupt has been called; changed under mu
	seen    sight          // what steadyFor saw last; guarded by Registry.mu
	waiter  backend.Waiter // the session's place in the line for a backend
}

// errRest says that the session has been roused only to give up its memory while its client is silent.
var errRest = errors.New("the session rests")

// rouse ends the session with the error why, or with errRest for nil, if it still waits for its client in the phase from. Any goroutine may call it.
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
	if why == nil {
		return 0, 0, errRest
	}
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

// state returns what the session did when it was seen.
func (s *sight) state() activity { return activity(s.phase & stateBits) }

// steadyFor gives for how long the session has been in the same phase and round, as far as earlier calls can tell.
// The caller holds Registry.mu.
func (s *presence) steadyFor(now time.Time) time.Duration {
	phase, round := s.phase.Load(), s.round.Load()
	if phase|roused != s.seen.phase|roused || round != s.seen.round || s.seen.since.IsZero() {
		s.seen.since = now
	}
	s.seen.phase, s.seen.round = phase, round
	return now.Sub(s.seen.since)
}

// beginWait gives a channel that Cancel closes. It is valid until endWait.
func (s *presence) beginWait() <-chan struct{} {
	defer s.waiter.Task.AnnounceBlocking() // AnnounceBlocking may yield the processor, and a cancel meanwhile must find the channel
	return s.beginParking()
}

// beginParking is beginWait for a session that parks its task, so that the loop needs no other runner.
func (s *presence) beginParking() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake = make(chan struct{})
	return s.wake
}

// endWait ends what beginWait has begun.
func (s *presence) endWait() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake = nil
}

// cancelWait closes the channel of beginWait, if the session waits. The caller holds mu.
func (s *presence) cancelWait() {
	if s.wake != nil {
		close(s.wake)
		s.waiter.Task.Wake()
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

// canceledFor reports whether the session was cancelled for reason, which is victim or overdue.
// A late cancel may have hit the next round instead, which counts too.
func (s *presence) canceledFor(reason *atomic.Uint64) bool {
	v := reason.Load()
	return v != 0 && s.round.Load()+1-v <= 1
}

// rewordCancel changes an error whose real reason only the proxy knows, such as a cancel that ended a deadlock. It is
// false for all other errors.
func (s *presence) rewordCancel(e *wire.Error) bool {
	switch {
	case e.Code == wire.CodeQueryCanceled && s.canceledFor(&s.victim):
		s.becomeDeadlock(e)
		// A read locks its tables on all shards at once, and so may cross a schema change. On one server it would only have waited.
		if !s.rerun.open && !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.wrote }) {
			s.wantRerun(e.Code)
		}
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

// activity is what a session does at the moment.
type activity uint64

func (s activity) String() string {
	return [...]string{"idle", "active", "idle in transaction", "sending"}[s]
}

const (
	idle activity = iota
	active
	inTransaction // waits for the client within a transaction
	sending       // waits for the client to take what it was sent
)

// A phase has an activity in its lowest bits, then the bit roused, then a count of changes. So two equal phases mean that nothing has happened in between.
const (
	stateBits = 1<<2 - 1
	roused    = 1 << 2 // another goroutine has ended the session's wait for its client
)

// state is what the session does. Any goroutine may call it.
func (s *presence) state() activity { return activity(s.phase.Load() & stateBits) }

// become notes what the session does from now on. If rouse was called, but a message of the client came first, rouse
// has no effect.
func (s *presence) become(next activity) {
	for {
		old := s.phase.Load()
		following := (old | stateBits | roused) + 1 | uint64(next)
		switch {
		case old&roused != 0:
			s.mu.Lock()
			defer s.mu.Unlock()
			if !s.cut.Load() {
				_ = s.client.Conn().SetReadDeadline(time.Time{})
			}
			s.phase.Store(following)
			return
		case activity(old&stateBits) == next, s.phase.CompareAndSwap(old, following):
			return
		}
	}
}

// awaitEvery is how often await checks its time limit, and so by how much it may exceed that limit.
const awaitEvery = 100 * time.Millisecond

// await waits until come is closed, for at most the time in most. The time of a pause or a failover does not count,
// because the session that has the turn may be waiting for its end.
func (s *presence) await(ctx context.Context, come <-chan struct{}, most time.Duration) error {
	canceled := s.beginWait()
	defer s.endWait()
	begun := time.Now()
	end := begun.Add(most)
	look := time.NewTicker(max(min(most, awaitEvery), time.Millisecond))
	defer look.Stop()
	for {
		select {
		case <-come:
			return nil
		case now := <-look.C:
			if pools := s.cluster.Pools; pools.AnyPaused() || pools.AnyAway() && now.Sub(begun) < s.cluster.Live().Pools.Failover {
				end = now.Add(most)
			} else if !now.Before(end) {
				return cluster.ErrNoTurn
			}
		case <-canceled:
			return backend.ErrCanceled
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// killing is the end of a session by an operator.
type killing struct {
	gone chan struct{} // closed when the session is registered no longer
}

// over reports whether the session has ended.
func (k *killing) over() bool {
	select {
	case <-k.gone:
		return true
	default:
		return false
	}
}

// farewellTime is how long a client has to take the error that ends its session.
const farewellTime = time.Second
