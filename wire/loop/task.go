package loop

import (
	"iter"
	"sync/atomic"
)

// Task is code that a Loop runs. Only that code may call Park and AnnounceBlocking; any goroutine may call Wake.
type Task struct {
	loop  *Loop
	body  func() (again bool)
	state atomic.Uint32

	runner atomic.Pointer[runner] // the runner that last resumed the task; may be nil

	*coroutine // nil while the body does not run: the task has no stack then

	signal chan struct{} // not nil: the Task only stands for an ordinary goroutine that waits for a Conn
}

// coroutine is one run of the body of a Task.
type coroutine struct {
	next  func() (struct{}, bool)
	yield func(struct{}) bool

	writes []Write  // not nil: the task is in SendTogether
	one    [1]Write // for Conn.Send, so that it does not allocate
}

// The states of a Task:
//
//	        Wake               Wake
//	parked ──────► running ──────────► woken
//	   ▲    Park    │  │ ▲     Park      │
//	   └────────────┘  │ └───────────────┘
//	                   └──► ended
const (
	parked = iota
	running
	woken
	ended
)

// NewTask returns a task that has not begun: call Wake. If body returns true, the next Wake calls it again; else the task has ended.
func (l *Loop) NewTask(body func() (again bool)) *Task { return &Task{loop: l, body: body} }

// Park waits for Wake, unless Wake was called since the last Park. It may also return without a reason, so the caller checks its condition again.
func (t *Task) Park() {
	if t.signal != nil {
		<-t.signal
	} else if !t.state.CompareAndSwap(woken, running) {
		t.yield(struct{}{})
	}
}

// Wake ends the current Park of the task, or else the next one. t may be nil.
func (t *Task) Wake() {
	if t.rouse() {
		t.loop.schedule(t)
	}
}

// AnnounceBlocking says that the task is about to block on something other than Park or a Conn. Other tasks then need not wait for the watchdog. t may be nil.
func (t *Task) AnnounceBlocking() {
	if t != nil && t.runner.Load() != nil {
		t.runner.Load().relieve(t)
	}
}

// rouse changes the state for Wake. If it returns true, the caller must have the task resumed.
func (t *Task) rouse() bool {
	if t == nil {
		return false
	}
	if t.signal != nil {
		select {
		case t.signal <- struct{}{}:
		default: // the last signal has not been taken yet
		}
		return false
	}
	for {
		switch state := t.state.Load(); {
		case state >= woken:
			return false
		case t.state.CompareAndSwap(state, state+1):
			return state == parked
		}
	}
}

// resume runs the task on the caller's thread until it parks or ends.
func (t *Task) resume() {
	for {
		if t.coroutine == nil {
			t.coroutine = new(coroutine)
			t.next, _ = iter.Pull(t.run) // the coroutine always runs to its end
		}
		if _, waits := t.next(); !waits {
			t.coroutine = nil
		} else if t.writes != nil {
			if t.runner.Load().gather(t) {
				return
			}
			continue
		}
		if t.state.CompareAndSwap(running, parked) || !t.state.CompareAndSwap(woken, running) {
			return
		}
	}
}

func (t *Task) run(yield func(struct{}) bool) {
	t.yield = yield
	if !t.body() {
		t.state.Store(ended)
	}
}
