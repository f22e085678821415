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
	stallsMax  = 3                      // stalls in one window at which each task gets a goroutine of its own
	busyMax    = 85                     // load per runner, in percent of a window, at which the loop adds a runner
	keepTime   = 500 * time.Millisecond // how long extra goroutines and runners stay after the need for them has ended
)

// watch is the state of the watchdog of a Loop. Its timer runs only while tasks are resumed, or there are several runners.
type watch struct {
	armed      atomic.Bool
	spread     atomic.Bool  // each task is resumed by a goroutine of its own
	helpers    atomic.Int32 // number of runners wanted in addition to the first
	processors atomic.Int32 // GOMAXPROCS

	mu     sync.Mutex    // guards the fields below; is taken before any other lock
	began  time.Time     // start of the current window
	cpu    time.Duration // CPU time of the process at the start of the window
	stalls int           // blocked runners found in this window
	inTask int           // how often a check has found a runner inside a task in this window

	spreadUntil, helpUntil time.Time
}

// armWatch schedules the watchdog's next check, unless one is scheduled.
func (l *Loop) armWatch() {
	if w := &l.watch; !w.armed.Load() && w.armed.CompareAndSwap(false, true) {
		time.AfterFunc(watchEvery, l.look)
	}
}

// look is one check of the watchdog. It replaces the goroutine of each runner that is stuck in one task, and adds runners if the load needs them.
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

// judge decides how many runners the loop has, and whether each task gets a goroutine of its own.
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
