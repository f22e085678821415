package loop

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Loop waits for sockets and runs the tasks that wait for them. The zero value is ready. It has a goroutine only while it has a Conn.
type Loop struct {
	watch watch

	mu      sync.RWMutex              // guards the fields below; the mu of a runner is taken before it
	poller  *poller                   // nil while there is no runner
	conns   []*Conn                   // by descriptor
	open    atomic.Int32              // number of connections in conns; may be read without mu
	runners atomic.Pointer[[]*runner] // the first one ends last; may be read without mu
}

// add registers c with the poller. It starts the first runner if there is none.
func (l *Loop) add(c *Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.poller == nil {
		p, err := newPoller()
		if err != nil {
			return err
		}
		l.poller = p
		l.addRunner()
	}
	if err := l.poller.control(opAdd, c.fd, readEvents); err != nil {
		l.poller.interrupt() // lets the runner end if the loop has no other connection
		return err
	}
	if short := int(c.fd) + 1 - len(l.conns); short > 0 {
		l.conns = append(l.conns, make([]*Conn, short)...)
	}
	l.conns[c.fd] = c
	l.open.Add(1)
	return nil
}

// remove undoes add, before the descriptor is closed.
func (l *Loop) remove(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.poller.control(opRemove, c.fd, 0) // a process that is being forked may keep the socket open for a moment
	l.conns[c.fd] = nil
	if l.open.Add(-1) == 0 {
		l.poller.interrupt()
	}
}

// modify sets the events that the loop waits for on c.
func (l *Loop) modify(c *Conn, events uint32) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.poller.control(opModify, c.fd, events)
}

// schedule queues t on a runner. It prefers the runner that ran t last, whose CPU cache has the data of t.
func (l *Loop) schedule(t *Task) {
	if r := t.runner.Load(); r != nil && r.take(t) {
		return
	}
	for _, r := range l.running() {
		if r.take(t) {
			return
		}
	}
	go t.resume()
}

// Relieve is AnnounceBlocking for code that does not know its task, or whether it runs in one. l may be nil.
func (l *Loop) Relieve() {
	if l != nil {
		for _, r := range l.running() {
			r.relieve(nil)
		}
	}
}

func (l *Loop) running() []*runner {
	if list := l.runners.Load(); list != nil {
		return *list
	}
	return nil
}

// addRunner starts one more runner. The caller holds mu.
func (l *Loop) addRunner() {
	r := &runner{loop: l, poller: l.poller, first: len(l.running()) == 0}
	list := append(slices.Clip(l.running()), r)
	l.runners.Store(&list)
	go r.run(0)
}

// grow starts the runners that the watchdog wants.
func (l *Loop) grow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.open.Load() > 0 && len(l.running()) <= int(l.watch.helpers.Load()) {
		l.addRunner()
	}
}

// canSpare reports whether the loop has no work for a runner.
func (l *Loop) canSpare(r *runner) bool {
	if r.first {
		return l.open.Load() == 0 && len(l.running()) == 1
	}
	return l.open.Load() == 0 || len(l.running()) > 1+int(l.watch.helpers.Load())
}

// dismiss removes a runner and returns true, if the loop can spare it.
func (l *Loop) dismiss(r *runner) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.canSpare(r) {
		return false
	}
	list := slices.DeleteFunc(slices.Clone(l.running()), func(other *runner) bool { return other == r })
	if l.runners.Store(&list); r.first {
		l.poller.close()
		l.poller, l.conns = nil, nil
	} else {
		l.poller.interrupt() // the first runner must check whether it can end, too
	}
	return true
}
