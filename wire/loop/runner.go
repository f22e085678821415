package loop

import (
	"runtime"
	"sync"
	"sync/atomic"
)

const kernelMillis = 10 // how long the runner waits without giving its processor back to Go

// runner polls the sockets of a Loop, and resumes their tasks on one thread. All runners poll the same epoll set, because
// a backend serves sessions of any runner.
type runner struct {
	loop   *Loop
	poller *poller
	first  bool

	gathers atomic.Pointer[Task] // equals current if the runner can batch writes, else nil
	crowded atomic.Bool          // other tasks than current are ready or have pending writes, so a batch pays

	events [128]event
	batch  batch

	mu          sync.Mutex // guards the fields below
	number      uint64     // generation of the runner's goroutine; goroutines of earlier generations end
	taking      bool       // the runner is not waiting for sockets, so it will see tasks that are added to queue
	queue       []*Task    // from head on: the tasks to be resumed, oldest first
	head        int
	current     *Task   // the running task, or nil
	writers     []*Task // the tasks that wait in SendTogether
	turns, seen uint64  // number of tasks resumed: until now, and at the watchdog's last check
}

// take queues t, unless the runner waits for sockets or has ended.
func (r *runner) take(t *Task) (taken bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.taking {
		r.queue = append(r.queue, t)
	}
	return r.taking
}

// relieve gives the runner a new goroutine if the present one is running t. A nil t stands for any task.
func (r *runner) relieve(t *Task) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != nil && (t == nil || r.current == t) {
		r.replace()
	}
}

// replace leaves the present goroutine to its task, and starts another one. The caller holds mu.
func (r *runner) replace() {
	r.number++
	r.current = nil
	r.gathers.Store(nil)
	go r.run(r.number)
}

// run is the runner's goroutine of one generation. It ends when it has been replaced, or when the loop no longer needs the runner.
func (r *runner) run(number uint64) {
	l := r.loop
	r.mu.Lock()
	for {
		turns := r.turns
		if !r.runQueue(number) || r.sendWrites() && !r.runQueue(number) {
			r.mu.Unlock()
			return
		}
		writes, worked := len(r.writers) > 0, r.turns != turns
		r.taking = writes // tasks have new writes, but the other sockets are polled first, without waiting
		r.mu.Unlock()
		if !writes && l.canSpare(r) && l.dismiss(r) {
			r.batch.close()
			return
		}
		events := r.poll(!writes, worked)
		r.mu.Lock()
		r.taking = true
		r.dispatch(events)
	}
}

// poll returns the next events, which may be none.
func (r *runner) poll(wait, worked bool) []event {
	w, runners := &r.loop.watch, len(r.loop.running())
	spare := runners < int(w.processors.Load())
	inGo := wait && runners == 1 && (!worked || !spare || w.spread.Load())
	if r.first {
		r.poller.enableGoPoller(inGo)
	}
	switch {
	case inGo:
		return r.poller.waitInGo(r.events[:])
	case !wait:
		return r.poller.poll(r.events[:], 0)
	case spare:
		return r.poller.poll(r.events[:], kernelMillis)
	}
	runtime.Gosched() // the runners occupy all processors, so let other goroutines and timers run
	return r.poller.waitInSyscall(r.events[:])
}

// runQueue resumes tasks until the queue is empty. It is false if the goroutine has been replaced meanwhile. The caller holds mu.
func (r *runner) runQueue(number uint64) bool {
	for r.head < len(r.queue) {
		t := r.queue[r.head]
		r.queue[r.head] = nil
		r.head++
		r.turns++
		if r.loop.armWatch(); r.loop.watch.spread.Load() {
			go t.resume()
			continue
		}
		if t.runner.Load() != r {
			t.runner.Store(r)
		}
		if r.current = t; !r.batch.refused {
			r.gathers.Store(t)
			r.crowded.Store(r.head < len(r.queue) || len(r.writers) > 0)
		}
		r.mu.Unlock()
		t.resume()
		r.mu.Lock()
		if r.number != number {
			return false
		}
		r.current = nil
	}
	r.queue, r.head = r.queue[:0], 0
	r.gathers.Store(nil)
	return true
}

// sendWrites makes the writes that were gathered, and queues their tasks. It is false if there are none. The caller holds mu.
func (r *runner) sendWrites() bool {
	writers := r.writers
	if len(writers) == 0 {
		return false
	}
	r.mu.Unlock() // no task is current, so writers stays as it is
	r.batch.send(writers)
	r.mu.Lock()
	r.queue, r.writers = append(r.queue, writers...), writers[:0]
	clear(writers)
	return true
}

// dispatch records that sockets are ready, and queues the tasks that wait for them. The caller holds mu.
// An event may be for an earlier socket with the same descriptor: that costs a read which finds nothing.
func (r *runner) dispatch(events []event) {
	r.loop.mu.RLock()
	defer r.loop.mu.RUnlock()
	for _, e := range events {
		c := r.loop.conns[e.Fd]
		if c == nil {
			continue
		}
		if e.Events&endEvents != 0 {
			c.ending.Store(true)
		}
		if e.Events&(inEvent|endEvents) != 0 {
			r.ready(&c.in)
		}
		if e.Events&(outEvent|endEvents) != 0 {
			r.ready(&c.out)
		}
	}
}

func (r *runner) ready(d *direction) {
	d.ready.Store(true)
	if t := d.waiter.Load(); t.rouse() {
		r.queue = append(r.queue, t)
	}
}
