package loop

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	watchEvery = 5 * time.Millisecond   // a task that blocks keeps others waiting for at most twice as long; each look wakes a thread
	window     = 100 * time.Millisecond // over which stalls and CPU time are counted
	stallsMax  = 3                      // in a window; then the loop spreads
	busyMax    = 85                     // percent of a window that the process may compute, or the runner be in tasks; then the loop spreads
	spreadTime = 500 * time.Millisecond
)

// watch is the state of the watchdog of a Loop. Its timer runs only while tasks are resumed.
type watch struct {
	timer       *time.Timer
	armed       bool
	turns, seen uint64 // how many tasks the runner has taken; how many at the last look

	began  time.Time     // the window
	cpu    time.Duration // of the process at that time
	stalls int           // since then
	inTask int           // looks since then that have found the runner in a task

	spread bool      // each task is resumed by a goroutine of its own
	until  time.Time // and until when
	alone  bool      // Go has one processor only, which the runner must not keep while it waits
}

// noteTurn counts a task that the runner takes. The caller holds mu.
func (l *Loop) noteTurn() {
	w := &l.watch
	if w.turns++; w.armed {
		return
	}
	w.armed = true
	w.judge(time.Now())
	if w.timer == nil {
		w.timer = time.AfterFunc(watchEvery, l.look)
	} else {
		w.timer.Reset(watchEvery)
	}
}

// look replaces a runner that has been in one task since the last look.
func (l *Loop) look() {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.watch
	if l.current != nil {
		w.inTask++
	}
	if w.turns == w.seen {
		if l.current == nil {
			w.armed = false
			return
		}
		w.stalls++
		l.replaceRunner()
	}
	w.seen = w.turns
	now := time.Now()
	if w.judge(now); w.spread && l.current == nil { // no task can hold up the runner
		w.timer.Reset(window)
	} else {
		w.timer.Reset(watchEvery)
	}
}

// judge decides whether the loop spreads.
func (w *watch) judge(now time.Time) {
	if w.stalls >= stallsMax {
		w.until = now.Add(spreadTime)
	}
	if passed := now.Sub(w.began); passed >= window {
		cpu := processTime()
		if max(cpu-w.cpu, time.Duration(w.inTask)*watchEvery) > passed/100*busyMax {
			w.until = now.Add(spreadTime)
		}
		w.began, w.cpu, w.stalls, w.inTask, w.alone = now, cpu, 0, 0, runtime.GOMAXPROCS(0) == 1
	}
	w.spread = now.Before(w.until)
}

// processTime is the CPU time of all threads.
func processTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // Linux has this clock
	return time.Duration(t.Nano())
}
