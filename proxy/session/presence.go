package session

import (
	"context"
	"errors"
	"os"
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

// Presence is how other goroutines see what a session does, wake it, and end it.
type Presence struct {
	*Conversation

	// Mu guards changes of Conversation.Lanes, and the field wake: Cancel reads both in another goroutine.
	Mu   sync.Mutex
	Wake chan struct{} // closed by Cancel; nil while the session waits for nothing that it should wake

	phase   atomic.Uint64  // what the session does: see become
	Keeps   atomic.Uint32  // for which state (kept) the session keeps backends, since the end of its last transaction
	Victim  atomic.Uint64  // 1 + the round that was cancelled to end a deadlock, 0 for none
	Overdue atomic.Uint64  // the same for a statement that has reached its time limit
	ending  *wire.Error    // why rouse has ended the session; guarded by mu
	Cut     atomic.Bool    // interrupt has been called; changed under mu
	Seen    Sight          // what SteadyFor saw last; guarded by the mu of cluster.sessions
	Waiter  backend.Waiter // the session's place in the line for a backend
}

// ErrRest says that the session has been roused only to give up its memory while its client is silent.
var ErrRest = errors.New("the session rests")

// Rouse ends the session with the error why, or with ErrRest for nil, if it still waits for its client in the phase from. Any goroutine may call it.
func (s *Presence) Rouse(from uint64, why *wire.Error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if s.phase.CompareAndSwap(from, from|Roused) {
		s.ending = why
		_ = s.Client.Conn().SetReadDeadline(time.Unix(1, 0))
	}
}

// IsEnding reports whether the session's wait for its client was ended by rouse or interrupt.
func (s *Presence) IsEnding() bool { return s.phase.Load()&Roused != 0 || s.Cut.Load() }

// lastLook is how long a roused session still reads from its client, for a message that was sent before the client
// could know of the end.
const lastLook = time.Millisecond

// WakeReason is called with the error that ended the wait for the client. If rouse did that, it gives the reason, or
// else the message that has arrived at the last moment.
func (s *Presence) WakeReason(err error) (typ byte, body int, _ error) {
	if s.phase.Load()&Roused == 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, 0, err
	}
	s.Mu.Lock()
	why := s.ending
	s.Mu.Unlock()
	if why == nil {
		return 0, 0, ErrRest
	}
	_ = s.Client.Conn().SetReadDeadline(time.Now().Add(lastLook))
	if typ, body, err = s.Client.Head(); errors.Is(err, os.ErrDeadlineExceeded) {
		err = why
	}
	return typ, body, err
}

// Sight is the phase and round in which a session was seen, and since when.
type Sight struct {
	Phase, Round uint64
	Since        time.Time
}

// State returns what the session did when it was seen.
func (s *Sight) State() State { return State(s.Phase & stateBits) }

// SteadyFor gives for how long the session has been in the same phase and round, as far as earlier calls can tell.
// The caller holds sessions.mu.
func (s *Presence) SteadyFor(now time.Time) time.Duration {
	phase, round := s.phase.Load(), s.Round.Load()
	if phase|Roused != s.Seen.Phase|Roused || round != s.Seen.Round || s.Seen.Since.IsZero() {
		s.Seen.Since = now
	}
	s.Seen.Phase, s.Seen.Round = phase, round
	return now.Sub(s.Seen.Since)
}

// BeginWait gives a channel that Cancel closes. It is valid until EndWait.
func (s *Presence) BeginWait() <-chan struct{} {
	s.Waiter.Task.StepAside()
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Wake = make(chan struct{})
	return s.Wake
}

// EndWait ends what BeginWait has begun.
func (s *Presence) EndWait() {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Wake = nil
}

// cancelWait closes the channel of BeginWait, if the session waits. The caller holds mu.
func (s *Presence) cancelWait() {
	if s.Wake != nil {
		close(s.Wake)
		s.Wake = nil
	}
}

// UntilCanceled gives a context that Cancel ends, with backend.ErrCanceled as the cause. The caller must call end.
func (s *Presence) UntilCanceled(ctx context.Context) (canceled context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	wake := s.BeginWait()
	go func() {
		select {
		case <-wake:
			cancel(backend.ErrCanceled)
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		s.EndWait()
	}
}

// HungUp reports whether the client has closed its connection. Any goroutine may call it.
func (s *Presence) HungUp() bool { return wire.HungUp(s.Client.Conn()) }

// CanceledFor reports whether the session was cancelled for the reason of mark, which is victim or overdue. A late
// cancel may have hit the next round instead, which counts too.
func (s *Presence) CanceledFor(mark *atomic.Uint64) bool {
	v := mark.Load()
	return v != 0 && s.Round.Load()+1-v <= 1
}

// rewordCancel changes an error whose real reason only the proxy knows, such as a cancel that ended a deadlock. It is
// false for all other errors.
func (s *Presence) rewordCancel(e *wire.Error) bool {
	switch {
	case e.Code == wire.CodeQueryCanceled && s.CanceledFor(&s.Victim):
		s.becomeDeadlock(e)
	case e.Code == wire.CodeQueryCanceled && s.CanceledFor(&s.Overdue):
		e.Message = "canceling statement due to query timeout"
		e.Hint = "Make it faster, or raise limits.query_timeout or that of the user."
	case e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && s.IgnoresHold:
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
func (s *Presence) becomeDeadlock(e *wire.Error) {
	e.Code, e.Message = wire.CodeDeadlock, "deadlock detected"
	e.Detail = "The transaction works with " + strconv.Itoa(len(s.Lanes)) + " shards, and waits for others that wait for it."
	e.Hint = "Run the transaction again."
}

// State is what a session does at the moment.
type State uint64

func (s State) String() string {
	return [...]string{"idle", "active", "idle in transaction", "sending"}[s]
}

const (
	Idle State = iota
	Active
	InTransaction // waits for the client within a transaction
	Sending       // waits for the client to take what it was sent
)

// A phase has a State in its lowest bits, then the bit roused, then a count of changes. So two equal phases mean that nothing has happened in between.
const (
	stateBits = 1<<2 - 1
	Roused    = 1 << 2 // another goroutine has ended the session's wait for its client
)

// State is what the session does. Any goroutine may call it.
func (s *Presence) State() State { return State(s.phase.Load() & stateBits) }

// Become notes what the session does from now on. If rouse was called, but a message of the client came first, rouse
// has no effect.
func (s *Presence) Become(next State) {
	for {
		old := s.phase.Load()
		following := (old | stateBits | Roused) + 1 | uint64(next)
		switch {
		case old&Roused != 0:
			s.Mu.Lock()
			defer s.Mu.Unlock()
			if !s.Cut.Load() {
				_ = s.Client.Conn().SetReadDeadline(time.Time{})
			}
			s.phase.Store(following)
			return
		case State(old&stateBits) == next, s.phase.CompareAndSwap(old, following):
			return
		}
	}
}

// awaitEvery is how often await looks at the time: it may give up so much too late.
const awaitEvery = 100 * time.Millisecond

// await waits until come is closed, for at most the time in most. The time of a pause or a failover does not count,
// because the session that has the turn may be waiting for its end.
func (s *Presence) await(ctx context.Context, come <-chan struct{}, most time.Duration) error {
	canceled := s.BeginWait()
	defer s.EndWait()
	begun := time.Now()
	end := begun.Add(most)
	look := time.NewTicker(max(min(most, awaitEvery), time.Millisecond))
	defer look.Stop()
	for {
		select {
		case <-come:
			return nil
		case now := <-look.C:
			if pools := s.Cluster.Pools; pools.AnyPaused() || pools.AnyAway() && now.Sub(begun) < s.Cluster.Live().Pools.Failover {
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

// Killing is the end of a session by an operator.
type Killing struct {
	Gone chan struct{} // closed when the session is registered no longer
}

// Over reports whether the session has ended.
func (k *Killing) Over() bool {
	select {
	case <-k.Gone:
		return true
	default:
		return false
	}
}

// FarewellTime is for clients to be told that they are cut off.
const FarewellTime = time.Second
