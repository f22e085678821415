package loop

import (
	"bytes"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// TestMain waits for the last runner, which may take a while to free what it has of the kernel.
func TestMain(m *testing.M) {
	code, leak := m.Run(), goleak.Find()
	for end := time.Now().Add(time.Minute); leak != nil && time.Now().Before(end); {
		leak = goleak.Find()
	}
	if leak != nil {
		log.Fatal(leak)
	}
	os.Exit(code)
}

// pair returns the two ends of a TCP connection with small buffers; l has the first one.
func pair(t *testing.T, l *Loop) (*Conn, *net.TCPConn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	peer, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_ = accepted.(*net.TCPConn).SetWriteBuffer(32 << 10)
	c, err := l.Adopt(accepted.(Socket))
	if err != nil {
		t.Fatal(err)
	}
	_ = peer.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { _, _ = c.Close(), peer.Close() })
	return c, peer.(*net.TCPConn)
}

// own runs body as the task that owns c, and gives its result.
func own(c *Conn, body func() error) <-chan error {
	result := make(chan error, 1)
	c.Owner = c.loop.NewTask(func() bool {
		result <- body()
		return false
	})
	c.Owner.Wake()
	return result
}

// echo sends back what c reads, and calls between before each write.
func echo(c *Conn, between func()) error {
	defer c.Close()
	for buf := make([]byte, 20<<10); ; {
		n, err := c.Read(buf)
		if err != nil {
			return err
		}
		between()
		sent, err := c.Send(buf[:n])
		if err == nil {
			_, err = c.Write(buf[sent:n])
		}
		if err != nil {
			return err
		}
	}
}

func roundTrip(t *testing.T, peer net.Conn) {
	t.Helper()
	if _, err := peer.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	if _, err := peer.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
}

// await waits until a condition holds.
func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if holds() {
			return
		}
	}
	t.Fatalf("in vain: %s", what)
}

// TestEcho: all bytes come back in order, and then the end, whatever the tasks do between their reads and writes.
func TestEcho(t *testing.T) {
	t.Run("with stalls", func(t *testing.T) { echoAll(t, new(Loop), 3*watchEvery) })
	t.Run("while runners come and go", func(t *testing.T) {
		l := new(Loop)
		l.watch.armed.Store(true) // the test takes the place of the watchdog
		var changes sync.WaitGroup
		var ended atomic.Bool
		changes.Go(func() {
			for i := int32(3); !ended.Load(); i++ {
				l.watch.helpers.Store(i % 4)
				l.grow()
				time.Sleep(watchEvery)
			}
		})
		echoAll(t, l, 0)
		ended.Store(true)
		changes.Wait()
		await(t, "all runners have ended", func() bool { return len(l.running()) == 0 })
	})
}

func echoAll(t *testing.T, l *Loop, stall time.Duration) {
	var all sync.WaitGroup
	for i := range uint64(2*batchMax + 10) {
		c, peer := pair(t, l)
		random, habits := rand.New(rand.NewPCG(1, i)), rand.New(rand.NewPCG(2, i))
		want := make([]byte, 1+random.IntN(200<<10))
		for j := range want {
			want[j] = byte(random.Uint32())
		}
		result := own(c, func() error {
			return echo(c, func() {
				switch habits.IntN(200) {
				case 0:
					c.Owner.AnnounceBlocking()
				case 1:
					time.Sleep(stall)
				}
			})
		})
		all.Go(func() {
			for rest := want; len(rest) > 0; {
				n, err := peer.Write(rest[:min(1+random.IntN(1<<random.IntN(16)), len(rest))])
				if rest = rest[n:]; err != nil {
					t.Error(err)
					return
				}
			}
			_ = peer.CloseWrite()
		})
		all.Go(func() {
			if got, err := io.ReadAll(peer); err != nil || !bytes.Equal(got, want) {
				t.Errorf("connection %d: %d bytes and %v, want the %d bytes that were sent", i, len(got), err, len(want))
			}
			if err := <-result; err != io.EOF {
				t.Errorf("connection %d ends with %v, want EOF", i, err)
			}
		})
	}
	all.Wait()
}

// TestEndBehindData: the end of a connection is found if it has come in the same event as the last data.
func TestEndBehindData(t *testing.T) {
	l := new(Loop)
	c, peer := pair(t, l)
	_, _ = peer.Write([]byte("last"))
	_ = peer.Close()
	await(t, "the end has come", c.ending.Load)
	if got, err := io.ReadAll(c); string(got) != "last" || err != nil {
		t.Errorf("ReadAll = %q, %v, want \"last\", nil", got, err)
	}
}

// TestInterrupt ends the waits of tasks and of goroutines from outside.
func TestInterrupt(t *testing.T) {
	read := func(c *Conn) error { _, err := c.Read(make([]byte, 1)); return err }
	write := func(c *Conn) error { _, err := c.Write(make([]byte, 64<<20)); return err }
	for name, test := range map[string]struct {
		end  func(*Conn) error
		want error
	}{
		"close":            {(*Conn).Close, net.ErrClosed},
		"deadline passed":  {func(c *Conn) error { return c.SetDeadline(time.Unix(1, 0)) }, os.ErrDeadlineExceeded},
		"deadline to come": {func(c *Conn) error { return c.SetDeadline(time.Now().Add(10 * time.Millisecond)) }, os.ErrDeadlineExceeded},
	} {
		for i, wait := range []func(*Conn) error{read, write, read, write} {
			l := new(Loop)
			c, _ := pair(t, l)
			result := make(chan error, 1)
			if i < 2 {
				own(c, func() error { result <- wait(c); return nil })
			} else {
				go func() { result <- wait(c) }()
			}
			await(t, "the call waits", func() bool { return c.in.waiter.Load() != nil || c.out.waiter.Load() != nil })
			if err := test.end(c); err != nil {
				t.Fatal(err)
			}
			if err := <-result; !errors.Is(err, test.want) {
				t.Errorf("%s, case %d: %v, want %v", name, i, err, test.want)
			}
		}
	}
}

// TestBlockedTasks: tasks that block without saying so keep no other from running.
func TestBlockedTasks(t *testing.T) {
	l := new(Loop)
	release := make(chan struct{})
	defer close(release)
	c, peer := pair(t, l)
	own(c, func() error { return echo(c, func() {}) })
	for range 4 * stallsMax {
		blocks, other := pair(t, l)
		blocked := make(chan struct{})
		own(blocks, func() error { return echo(blocks, func() { close(blocked); <-release }) })
		await(t, "the task reads", func() bool { return blocks.in.waiter.Load() != nil })
		_, _ = other.Write([]byte{1})
		<-blocked
		roundTrip(t, peer)
	}
}

// TestJudge: the loop spreads for a while after stalls, and gets another runner after a window in which those that it has were hardly free.
func TestJudge(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	const long = 1000 * time.Hour // a window in which the CPU time of this test counts for nothing
	const full = int(long / watchEvery)
	for name, test := range map[string]struct {
		stalls, inTask int
		spread         bool
		helpers        int32
	}{
		"calm":     {stallsMax - 1, full / 2, false, 0},
		"stalls":   {stallsMax, full, true, 0},
		"one busy": {0, full, false, 1},
		"two busy": {0, 2 * full, false, 2},
		"all busy": {0, 4 * full, false, 3},
	} {
		now := time.Now()
		w := watch{began: now.Add(-long), stalls: test.stalls, inTask: test.inTask}
		if w.judge(now); w.spread.Load() != test.spread || w.helpers.Load() != test.helpers {
			t.Errorf("%s: spread = %v, helpers = %d, want %v, %d", name, w.spread.Load(), w.helpers.Load(), test.spread, test.helpers)
		}
		if w.judge(now.Add(long)); w.spread.Load() || w.helpers.Load() != 0 {
			t.Errorf("%s: one runner does not do all the work after a calm window", name)
		}
	}
}

// TestSendTogether makes the writes of one task in one call. A socket that is full or closed takes nothing, and does not disturb the others.
func TestSendTogether(t *testing.T) {
	l := new(Loop)
	c, peer := pair(t, l)
	full, _ := pair(t, l)
	gone, _ := pair(t, l)
	_ = gone.Close()
	var result atomic.Pointer[[]Write]
	own(c, func() error {
		return echo(c, func() {
			for n := 1; n > 0; {
				n, _ = full.WriteSome(make([]byte, 1<<20))
			}
			writes := []Write{{Conn: gone, Data: []byte("a")}, {Conn: full, Data: make([]byte, batchedTo)}, {Conn: c, Data: []byte("b")}}
			if c.Owner.SendTogether(writes); writes[2].Sent > 0 && writes[1].Sent < batchedTo { // else the task was not on the runner, or there is room again
				result.Store(&writes)
			}
		})
	})
	refused := false
	await(t, "writes are made together", func() bool {
		_, _ = peer.Write([]byte{1})
		r := l.running()[0]
		r.mu.Lock()
		defer r.mu.Unlock()
		refused = !r.taking && r.batch.refused
		return result.Load() != nil || refused
	})
	if refused {
		t.Skip("the kernel has no io_submit")
	}
	if writes := *result.Load(); writes[0].Sent != 0 || writes[2].Sent != 1 {
		t.Errorf("sent %d and %d bytes, want 0 and 1", writes[0].Sent, writes[2].Sent)
	}
	for got := []byte{0}; got[0] != 'b'; {
		if _, err := peer.Read(got); err != nil {
			t.Fatal(err)
		}
	}
}

// isParkedWithoutCoroutine takes the task as a runner does, so that no runner resumes it during the look.
func isParkedWithoutCoroutine(task *Task) bool {
	if !task.state.CompareAndSwap(parked, running) {
		return false
	}
	none := task.coroutine == nil
	if task.state.Swap(parked) == woken {
		task.Wake()
	}
	return none
}

// TestBodyRunsAgain: a task whose body has returned has no coroutine, and runs again for the next data.
func TestBodyRunsAgain(t *testing.T) {
	l := new(Loop)
	c, peer := pair(t, l)
	c.Owner = l.NewTask(func() bool {
		buf := make([]byte, 8)
		n, err := c.ReadSome(buf)
		_, _ = c.Write(buf[:n])
		c.WakeOnData()
		return err == nil
	})
	c.Owner.Wake()
	for range 1000 {
		roundTrip(t, peer)
	}
	await(t, "the task has no coroutine", func() bool { return isParkedWithoutCoroutine(c.Owner) })
	_ = peer.Close()
	await(t, "the task has ended", func() bool { return c.Owner.state.Load() == ended })
}
