package loop

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	watchEvery = 5 * time.Millisecond   // a task that blocks keeps others waiting for at most twice as long; each look wakes a thread
	window     = 100 * time.Millisecond // over which stalls and CPU time are counted
	stallsMax  = 3                      // in a window; then the loop spreads
	busyMax    = 85                     // percent of a window that the process may compute, or be in tasks, for each runner
	keepTime   = 500 * time.Millisecond // for which the loop still spreads, or keeps a runner, when the reason has gone
)

// watch is the state of the watchdog of a Loop. Its timer runs only while tasks are resumed, or there are several runners.
type watch struct {
	armed      atomic.Bool
	spread     atomic.Bool  // each task is resumed by a goroutine of its own
	helpers    atomic.Int32 // how many runners the first one needs beside it
	processors atomic.Int32 // of Go

	mu     sync.Mutex    // guards the fields below; is taken before any other lock
	began  time.Time     // the window
	cpu    time.Duration // of the process at that time
	stalls int           // since then
	inTask int           // how often a look has found a runner in a task since then

	spreadUntil, helpUntil time.Time
}

// armWatch has the watchdog look soon.
func (l *Loop) armWatch() {
	if w := &l.watch; !w.armed.Load() && w.armed.CompareAndSwap(false, true) {
		time.AfterFunc(watchEvery, l.look)
	}
}

// look relieves the runners that have been in one task since the last look, and adds those that are needed.
func (l *Loop) look() {
	w := &l.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	w.armed.Store(false) // before the runners are looked at, so that no later turn is missed
	again := len(l.running()) > 1
	for _, r := range l.running() {
		r.mu.Lock()
		again = again || r.current != nil
		if r.current != nil {
			if w.inTask++; r.turns == r.seen {
				w.stalls++
				r.replace()
			}
		}
		r.seen = r.turns
		r.mu.Unlock()
	}
	if w.judge(time.Now()); len(l.running()) <= int(w.helpers.Load()) {
		l.grow()
	}
	if again {
		l.armWatch()
	}
}

// judge decides how many runners the loop has, and whether it spreads.
func (w *watch) judge(now time.Time) {
	if w.stalls >= stallsMax {
		w.spreadUntil = now.Add(keepTime)
	}
	if passed := now.Sub(w.began); passed >= window {
		cpu, processors := processTime(), int32(runtime.GOMAXPROCS(0))
		busy := max(cpu-w.cpu, time.Duration(w.inTask)*watchEvery)
		if helpers := min(int32(busy/(passed/100*busyMax)), processors-1); helpers >= w.helpers.Load() || now.After(w.helpUntil) {
			w.helpers.Store(helpers)
			w.helpUntil = now.Add(keepTime)
		}
		w.processors.Store(processors)
		w.began, w.cpu, w.stalls, w.inTask = now, cpu, 0, 0
	}
	if w.spread.Store(now.Before(w.spreadUntil)); w.spread.Load() {
		w.helpers.Store(0)
	}
}

// processTime is the CPU time of all threads.
func processTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // Linux has this clock
	return time.Duration(t.Nano())
}
