package backend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// started runs f in a goroutine, and returns a channel that gets its result.
func started[T any](f func() T) <-chan T {
	done := make(chan T, 1)
	go func() { done <- f() }()
	synctest.Wait()
	return done
}

// pending reports whether f, whose channel started has returned, still runs.
func pending[T any](done <-chan T) bool {
	synctest.Wait()
	select {
	case <-done:
		return false
	default:
		return true
	}
}

func pausing(pools *Pools, shard string) <-chan error {
	return started(func() error { return pools.Pause(context.Background(), shard) })
}

// want starts to acquire a connection of p, and returns the channel that gets it.
func want(p *Pool, inside bool) <-chan *Conn {
	return started(func() *Conn {
		c, err := p.Acquire(context.Background(), &Waiter{Inside: inside})
		if err != nil {
			panic(err)
		}
		return c
	})
}

func TestPause(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5, Wait: time.Second}, func(t *testing.T, pools *Pools, dialer *fakes) {
		a, b := pools.Get(Key{Address: "a"}, "s1"), pools.Get(Key{Address: "b"}, "s2")
		used, idle := acquire(t, a), acquire(t, b)
		b.Release(idle)
		paused := pausing(pools, "")
		if dialer.open.Load() != 1 {
			t.Errorf("a pause that waits leaves %d connections open beside the one in use, want 0", dialer.open.Load()-1)
		}
		waiting := want(b, false)
		time.Sleep(time.Hour) // Limits.Wait does not apply during a pause
		if !pending(paused) || !pending(waiting) {
			t.Fatal("the pause did not wait for the connection in use, or it did not hold new work back")
		}
		if s := b.Stats(); s.Waiting != 1 || s.LongestWait != time.Hour {
			t.Errorf("Stats during a pause: Waiting = %d, LongestWait = %v, want 1, 1h", s.Waiting, s.LongestWait)
		}
		if err := pools.Pause(t.Context(), ""); !errors.Is(err, ErrPaused) {
			t.Errorf("Pause of all shards during one = %v, want ErrPaused", err)
		}
		a.Release(used)
		if err := <-paused; err != nil {
			t.Error(err)
		}
		if n := dialer.open.Load(); n != 0 {
			t.Errorf("%d connections are open after Pause, want 0", n)
		}
		if !pending(waiting) || !pools.Paused("") || !pools.Paused("s1") {
			t.Error("after Pause of all shards, new work passed or Paused returned false")
		}
		if err := pools.Resume(""); err != nil {
			t.Error(err)
		}
		b.Release(<-waiting)
		if err := pools.Resume(""); !errors.Is(err, ErrNotPaused) || pools.Paused("") {
			t.Errorf("second Resume = %v, want ErrNotPaused, and Paused() = false", err)
		}
	})
}

// TestPauseLetsTransactionsEnd: a transaction that has begun gets the backends that it needs to end, also of a shard
// that it has not used before.
func TestPauseLetsTransactionsEnd(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5}, func(t *testing.T, pools *Pools, _ *fakes) {
		a := pools.Get(Key{Address: "a"}, "s1")
		first := acquire(t, a)
		paused := pausing(pools, "")
		b := pools.Get(Key{Address: "b"}, "s2")
		second := want(b, true)
		a.Release(first)
		if !pending(paused) {
			t.Fatal("the pause did not wait for the second shard")
		}
		b.Release(<-second)
		if err := <-paused; err != nil {
			t.Error(err)
		}
		if err := pools.Resume(""); err != nil {
			t.Error(err)
		}
	})
}

func TestPauseShard(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5}, func(t *testing.T, pools *Pools, _ *fakes) {
		a, b := pools.Get(Key{Address: "a"}, "s1"), pools.Get(Key{Address: "b"}, "s2")
		used := acquire(t, a)
		paused := pausing(pools, "s1")
		other := acquire(t, b) // a connection to another shard is not held back

		begun := time.Now()
		inside, outside := want(a, true), want(a, false)
		if !pending(inside) || !pending(outside) {
			t.Fatal("a shard that is being paused gave a connection at once")
		}
		blocked := <-inside // the gate lets it in after gatePatience, as a transaction of s1 may wait for a lock of its session
		if waited := time.Since(begun); waited < gatePatience || waited > gatePatience+2*expelEvery {
			t.Errorf("a session that holds another backend waited for %v at the gate, want %v", waited, gatePatience)
		}
		a.Release(used)
		if !pending(paused) {
			t.Error("the pause did not wait for the session that the gate had let in")
		}
		a.Release(blocked)
		if err := <-paused; err != nil {
			t.Error(err)
		}
		late := want(a, true)
		time.Sleep(time.Hour)
		if !pending(late) || !pending(outside) {
			t.Error("a shard gave a connection after Pause had returned")
		}
		// The pause of a shard also holds for a node that replaces the shard's primary meanwhile.
		promoted := want(pools.Get(Key{Address: "a2"}, "s1"), false)
		if !pending(promoted) || pools.Paused("s2") {
			t.Errorf("the new node of s1 gave a connection, or Paused(s2) = %v, want false", pools.Paused("s2"))
		}
		b.Release(other)
		if err := pools.Resume("s1"); err != nil {
			t.Error(err)
		}
		a.Release(<-late)
		a.Release(<-outside)
		pools.Get(Key{Address: "a2"}, "s1").Release(<-promoted)
	})
}

// TestPausesAddUp: a shard gives connections only when neither the shard nor the whole proxy is paused.
func TestPausesAddUp(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5}, func(t *testing.T, pools *Pools, _ *fakes) {
		p := pools.Get(Key{Address: "a"}, "s1")
		for _, shard := range []string{"s1", ""} {
			if err := pools.Pause(t.Context(), shard); err != nil {
				t.Fatal(err)
			}
		}
		waiting := want(p, false)
		if err := pools.Resume(""); err != nil {
			t.Error(err)
		}
		if !pending(waiting) {
			t.Error("the shard gave a connection after the pause of all had ended, although its own pause goes on")
		}
		if err := pools.Resume("s1"); err != nil {
			t.Error(err)
		}
		p.Release(<-waiting)
	})
}

func TestPauseIsTakenBack(t *testing.T) {
	for _, shard := range []string{"", "s1"} {
		run(t, Limits{Max: 5, Total: 5}, func(t *testing.T, pools *Pools, _ *fakes) {
			p := pools.Get(Key{Address: "a"}, "s1")
			used := acquire(t, p)
			ctx, cancel := context.WithCancel(context.Background())
			paused := started(func() error { return pools.Pause(ctx, shard) })
			waiting := want(p, false)
			cancel()
			if err := <-paused; !errors.Is(err, context.Canceled) || pools.Paused("s1") {
				t.Errorf("Pause with a cancelled ctx = %v, Paused(s1) = %v, want context.Canceled, false", err, pools.Paused("s1"))
			}
			p.Release(<-waiting)

			paused = pausing(pools, shard)
			if err := pools.Resume(shard); err != nil {
				t.Error(err)
			}
			if err := <-paused; !errors.Is(err, ErrResumed) {
				t.Errorf("Pause after Resume = %v, want ErrResumed", err)
			}
			p.Release(used)
		})
	}
}

// TestPauseSendsBack: sessions that wait for a connection when a pause begins do not get one before the pause ends.
func TestPauseSendsBack(t *testing.T) {
	run(t, Limits{Max: 1, Total: 1, Wait: 10 * time.Second}, func(t *testing.T, pools *Pools, dialer *fakes) {
		a, b := pools.Get(Key{Address: "a"}, "s1"), pools.Get(Key{Address: "b"}, "s2")
		used := acquire(t, a)
		queued, starving := want(a, false), want(b, false)
		paused := pausing(pools, "")
		time.Sleep(time.Hour)
		a.Release(used)
		if err := <-paused; err != nil {
			t.Error(err)
		}
		if !pending(queued) || !pending(starving) || dialer.most.Load() != 1 {
			t.Errorf("a session got a connection during the pause, or %d connections were open at the same time, want 1", dialer.most.Load())
		}
		if err := pools.Resume(""); err != nil {
			t.Error(err)
		}
		for range 2 {
			select {
			case c := <-queued:
				a.Release(c)
			case c := <-starving:
				b.Release(c)
			}
		}
	})
}

func TestPauseEndsWithThePools(t *testing.T) {
	run(t, Limits{Max: 1, Total: 1}, func(t *testing.T, pools *Pools, _ *fakes) {
		p := pools.Get(Key{Address: "a"}, "s1")
		if err := pools.Pause(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		w := &Waiter{}
		canceled := started(func() error { _, err := p.Acquire(context.Background(), w); return err })
		pools.CancelWait(w)
		if err := <-canceled; !errors.Is(err, ErrCanceled) {
			t.Errorf("Acquire after CancelWait = %v, want ErrCanceled", err)
		}
		go func() { // ends when run closes the pools
			if _, err := p.Acquire(context.Background(), &Waiter{}); !errors.Is(err, errClosed) {
				t.Errorf("Acquire when the pools are closed = %v, want errClosed", err)
			}
		}()
		synctest.Wait()
	})
}

// TestPauseUnderLoad: a pause under load comes to its end, and no session has a connection while all shards are
// paused.
func TestPauseUnderLoad(t *testing.T) {
	run(t, Limits{Max: 3, Total: 5, Wait: time.Hour}, func(t *testing.T, pools *Pools, dialer *fakes) {
		const shards = 4
		get := func(i int) *Pool { return pools.Get(Key{Address: fmt.Sprint(i % shards)}, fmt.Sprint("s", i%shards)) }
		var stopped atomic.Bool
		var done atomic.Int64
		var wg sync.WaitGroup
		for i := range 30 {
			wg.Go(func() {
				first, second := &Waiter{}, &Waiter{Inside: true}
				for j := 0; !stopped.Load(); j++ {
					p := get(i)
					c, err := p.Acquire(context.Background(), first)
					if err != nil {
						t.Error(err)
						return
					}
					time.Sleep(time.Duration(i%3) * time.Millisecond)
					if i == 0 && j%5 == 0 { // only one session uses two shards: several could wait for each other's connections, as both limits are reached
						q := get(i + 1 + j)
						if d, err := q.Acquire(context.Background(), second); err == nil && q != p {
							time.Sleep(time.Millisecond)
							q.Release(d)
						} else if err == nil {
							q.Release(d)
						}
					}
					c.Broken = (i+j)%31 == 0
					p.Release(c)
					done.Add(1)
					time.Sleep(time.Millisecond)
				}
			})
		}
		for range 50 {
			if err := pools.Pause(t.Context(), ""); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			before := done.Load()
			time.Sleep(5 * time.Millisecond)
			if n := dialer.open.Load(); n != 0 || done.Load() != before {
				t.Errorf("during the pause %d connections are open and %d were used, want 0, 0", n, done.Load()-before)
			}
			if err := pools.Resume(""); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Millisecond)
			if err := pools.Pause(t.Context(), "s1"); err != nil {
				t.Fatal(err)
			}
			if err := pools.Resume("s1"); err != nil {
				t.Fatal(err)
			}
		}
		stopped.Store(true)
		wg.Wait()
	})
}

func TestReconnect(t *testing.T) {
	run(t, Limits{Max: 5, Total: 5}, func(t *testing.T, pools *Pools, dialer *fakes) {
		a, b := pools.Get(Key{Address: "a"}, "s1"), pools.Get(Key{Address: "b"}, "s2")
		used, idle, other := acquire(t, a), acquire(t, a), acquire(t, b)
		a.Release(idle)
		b.Release(other)
		pools.Reconnect(func(p *Pool) bool { return p.Shard() == "s1" })
		if n := dialer.open.Load(); n != 2 {
			t.Errorf("%d connections are open after Reconnect, want 2: the used one, and that of the other shard", n)
		}
		if conns := a.Conns(); len(conns) != 1 || !conns[0].Outdated {
			t.Errorf("Conns() = %+v, want one connection that is Outdated", conns)
		}
		a.Release(used)
		fresh := acquire(t, a)
		if fresh == used || dialer.open.Load() != 2 {
			t.Errorf("an outdated connection was used again, or %d connections are open, want 2", dialer.open.Load())
		}
		a.Release(fresh)
		if c := acquire(t, a); c != fresh {
			t.Error("a connection that was made after Reconnect was not used again")
		} else {
			a.Release(c)
		}
	})
}

func TestSetLimits(t *testing.T) {
	run(t, Limits{Max: 1, Total: 2, Wait: time.Second}, func(t *testing.T, pools *Pools, dialer *fakes) {
		a, b, c := pools.Get(Key{Address: "a"}, "s1"), pools.Get(Key{Address: "b"}, "s2"), pools.Get(Key{Address: "c"}, "s3")
		one, two := acquire(t, a), acquire(t, b)
		queued, starving := want(a, false), want(c, false)
		pools.SetLimits(Limits{Max: 2, Total: 4, Wait: time.Hour})
		time.Sleep(time.Minute)
		three, four := <-queued, <-starving
		if n := dialer.open.Load(); n != 4 {
			t.Errorf("%d connections are open after the limits were raised, want 4", n)
		}
		pools.SetLimits(Limits{Max: 1, Total: 1, Wait: time.Hour})
		a.Release(one)
		b.Release(two)
		c.Release(four)
		if n := dialer.open.Load(); n != 1 {
			t.Errorf("%d connections are open after the limits were lowered to 1, want the one in use", n)
		}
		a.Release(three)
		if s := a.Stats(); s.Idle != 1 {
			t.Errorf("%d connections are idle, want 1", s.Idle)
		}
	})
}
