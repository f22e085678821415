package backend

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/wire"
)

// seeking starts to acquire a connection of p, and returns the channel that gets the error.
func seeking(p *Pool, w *Waiter) <-chan error {
	return started(func() error {
		c, err := p.Acquire(context.Background(), w)
		if err == nil {
			p.Release(c)
		}
		return err
	})
}

func TestAwayHoldsBackUntilBack(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5, Wait: time.Second, Failover: time.Minute, Awaiting: 6}, func(t *testing.T, pools *Pools, _ *fakes) {
		primary, replica := pools.Get(Key{Address: "p"}, "s1"), pools.Get(Key{Address: "r"}, "s1")
		if !pools.Away("s1", "p", nil) || pools.Away("s1", "p", nil) {
			t.Error("first Away = false or second Away = true, want true, false")
		}
		first, second := seeking(primary, &Waiter{}), seeking(primary, &Waiter{Inside: true})
		replica.Release(acquire(t, replica)) // the replica is not held back
		if !pools.HeldBack("s1") || pools.HeldBack("s2") || pools.Paused("s1") {
			t.Errorf("HeldBack(s1) = %v, HeldBack(s2) = %v, Paused(s1) = %v; want true, false, false",
				pools.HeldBack("s1"), pools.HeldBack("s2"), pools.Paused("s1"))
		}
		time.Sleep(30 * time.Second) // longer than Limits.Wait
		if !pending(first) || !pending(second) {
			t.Fatal("a session that needs the missing primary did not wait for it")
		}
		pools.back("s1", "p", time.Now())
		for _, done := range []<-chan error{first, second} {
			if err := <-done; !errors.Is(err, ErrBack) {
				t.Errorf("Acquire after the primary came back = %v, want ErrBack", err)
			}
		}
		primary.Release(acquire(t, primary))
	})
}

func TestAwayEnds(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5, Wait: time.Second, Failover: time.Minute, Awaiting: 6}, func(t *testing.T, pools *Pools, _ *fakes) {
		p := pools.Get(Key{Address: "p"}, "s1")
		pools.Away("s1", "p", nil)
		var gone atomic.Bool
		w := &Waiter{HungUp: gone.Load}
		late, left := seeking(p, &Waiter{}), seeking(p, w)
		canceled := &Waiter{}
		stopped := seeking(p, canceled)
		if err := <-seeking(p, &Waiter{}); err != nil && !errors.Is(err, ErrAwaited) { // half of the places are for one shard
			t.Errorf("Acquire with Limits.Awaiting reached = %v, want ErrAwaited", err)
		}
		gone.Store(true)
		if err := <-left; !errors.Is(err, ErrHungUp) {
			t.Errorf("Acquire after the client has gone = %v, want ErrHungUp", err)
		}
		pools.CancelWait(canceled)
		if err := <-stopped; !errors.Is(err, ErrCanceled) {
			t.Errorf("Acquire after CancelWait = %v, want ErrCanceled", err)
		}
		begun := time.Now()
		if err := <-seeking(p, &Waiter{Brief: true}); !errors.Is(err, ErrAway) || time.Since(begun) > briefly+time.Second {
			t.Errorf("Acquire with Waiter.Brief = %v after %v, want ErrAway after %v", err, time.Since(begun), briefly)
		}
		if err := <-late; !errors.Is(err, ErrAway) || time.Since(begun) < 57*time.Second || time.Since(begun) > 61*time.Second {
			t.Errorf("Acquire = %v after %v, want ErrAway after a minute", err, time.Since(begun))
		}
		limits := *pools.limits.Load()
		limits.Failover = 0
		pools.SetLimits(limits)
		if err := <-seeking(p, &Waiter{}); !errors.Is(err, ErrAway) {
			t.Errorf("Acquire with Limits.Failover 0 = %v, want ErrAway", err)
		}
	})
}

// TestPauseOfAServerThatRestarts: while an operator has paused the shard, the limits of a wait for its primary do not
// apply. All sessions go on when the shard is resumed.
func TestPauseOfAServerThatRestarts(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5, Wait: time.Second, Awaiting: 1}, func(t *testing.T, pools *Pools, _ *fakes) {
		p := pools.Get(Key{Address: "p"}, "s1")
		if err := pools.Pause(t.Context(), "s1"); err != nil {
			t.Fatal(err)
		}
		list := []<-chan error{seeking(p, &Waiter{})}
		pools.Away("s1", "p", nil)
		for range 3 {
			list = append(list, seeking(p, &Waiter{}))
		}
		time.Sleep(5 * time.Minute)
		if err := pools.Resume("s1"); err != nil {
			t.Fatal(err)
		}
		for _, done := range list {
			if err := <-done; err != nil {
				t.Errorf("Acquire after Resume = %v, want a connection", err)
			}
		}
		if pools.AnyAway() {
			t.Error("AnyAway() = true after Resume, want false")
		}
	})
}

// slow is a dialer whose dials wait until open is closed.
type slow struct {
	fakes
	now, max atomic.Int32
	open     chan struct{}
}

func (d *slow) Dial(ctx context.Context, key Key) (*wire.ServerConn, error) {
	if n := d.now.Add(1); n > d.max.Load() {
		d.max.Store(n)
	}
	defer d.now.Add(-1)
	select {
	case <-d.open:
		return d.fakes.Dial(ctx, key)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// TestDialsTakeTurns: at most dialsAtOnce sessions dial a node at the same time, over all its pools. No dial goes on
// when the node is found to be away.
func TestDialsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer := &slow{open: make(chan struct{})}
		pools := NewPools(dialer, Limits{Max: 30, Total: 100, Wait: time.Minute, Failover: time.Minute, Awaiting: 200})
		ctx, cancel := context.WithCancel(t.Context())
		ended := started(func() error { return pools.Run(ctx) })
		a, b := pools.Get(Key{Address: "p", User: "a"}, "s1"), pools.Get(Key{Address: "p", User: "b"}, "s1")
		var all []<-chan error
		for range 20 {
			all = append(all, seeking(a, &Waiter{}), seeking(b, &Waiter{}))
		}
		if n := dialer.max.Load(); n != dialsAtOnce {
			t.Errorf("%d sessions dial the node at the same time, want %d", n, dialsAtOnce)
		}
		w := &Waiter{}
		stopped := seeking(a, w)
		pools.CancelWait(w)
		if err := <-stopped; !errors.Is(err, ErrCanceled) {
			t.Errorf("Acquire after CancelWait = %v, want ErrCanceled", err)
		}
		pools.Away("s1", "p", nil)
		synctest.Wait()
		if n := dialer.now.Load(); n != 0 {
			t.Errorf("%d sessions go on dialling a node that is away, want 0", n)
		}
		pools.back("s1", "p", time.Now())
		for _, done := range all {
			if err := <-done; !errors.Is(err, ErrBack) {
				t.Errorf("Acquire after the primary came back = %v, want ErrBack", err)
			}
		}
		close(dialer.open)
		c := acquire(t, a)
		if n := pools.CutOff("p"); n != 1 || c.Stream.Conn().(*counted).open.Load() != 0 {
			t.Errorf("CutOff = %d, want 1, and that connection closed", n)
		}
		a.Release(c)
		cancel()
		<-ended
	})
}
