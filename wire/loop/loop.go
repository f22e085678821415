package loop

import (
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Loop waits for sockets and runs the tasks that wait for them. The zero value is ready. It has a goroutine only while it has a Conn.
type Loop struct {
	gathers atomic.Pointer[Task] // current, if the runner can make writes together
	crowded atomic.Bool          // other tasks are ready beside current, or have writes

	mu     sync.Mutex // guards the fields below
	poller *poller    // nil while there is no Conn
	conns  []*Conn    // by descriptor
	open   int        // how many these are

	runner  uint64  // number of the goroutine that polls and runs tasks; those of earlier numbers end
	taking  bool    // the runner is not waiting for sockets, so it will see what is added to queue
	queue   []*Task // from head on: the tasks to be resumed, oldest first
	head    int
	current *Task   // the task that the runner is in, or nil
	writers []*Task // are in SendTogether

	watch watch
}

// add has the loop wait for c.
func (l *Loop) add(c *Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.poller == nil {
		p, err := newPoller()
		if err != nil {
			return err
		}
		l.poller = p
		l.replaceRunner()
	}
	if err := l.poller.control(unix.EPOLL_CTL_ADD, c.fd, readEvents); err != nil {
		l.poller.interrupt() // it may have nothing to wait for
		return err
	}
	if short := int(c.fd) + 1 - len(l.conns); short > 0 {
		l.conns = append(l.conns, make([]*Conn, short)...)
	}
	l.conns[c.fd] = c
	l.open++
	return nil
}

// remove undoes add, before the descriptor is closed.
func (l *Loop) remove(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.poller.control(unix.EPOLL_CTL_DEL, c.fd, 0) // a process that is being forked may keep the socket open for a moment
	l.conns[c.fd] = nil
	if l.open--; l.open == 0 {
		l.poller.interrupt()
	}
}

// modify sets the events that the loop waits for on c.
func (l *Loop) modify(c *Conn, events uint32) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.poller.control(unix.EPOLL_CTL_MOD, c.fd, events)
}

// schedule has t resumed.
func (l *Loop) schedule(t *Task) {
	l.mu.Lock()
	taken := l.taking
	if taken {
		l.queue = append(l.queue, t)
	}
	l.mu.Unlock()
	if !taken {
		go t.resume()
	}
}

// Relieve is StepAside for code that does not know its task, or whether it runs in one. l may be nil.
func (l *Loop) Relieve() {
	if l != nil {
		l.relieve(nil)
	}
}

// relieve starts another runner if the present one is in t. For nil it does so if the runner is in any task.
func (l *Loop) relieve(t *Task) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != nil && (t == nil || l.current == t) {
		l.replaceRunner()
	}
}

// replaceRunner starts a runner. The caller holds mu, and no runner is waiting for sockets.
func (l *Loop) replaceRunner() {
	l.runner++
	l.current = nil
	l.gathers.Store(nil)
	go l.run(l.runner)
}

// run is the runner of this number. It ends when it has been replaced, or the last Conn is closed.
func (l *Loop) run(number uint64) {
	l.mu.Lock()
	p := l.poller
	for {
		turns := l.watch.turns
		if !l.runQueue(number) || l.sendWrites() && !l.runQueue(number) {
			l.mu.Unlock()
			return
		}
		how := waitInGo
		switch {
		case len(l.writers) > 0: // they write again, but other sockets must have their turn
			how = waitNot
		case l.open == 0:
			l.poller, l.conns, l.taking = nil, nil, false
			l.mu.Unlock()
			p.close()
			return
		case l.watch.turns != turns && !l.watch.spread && !l.watch.alone:
			how = waitInKernel
		}
		l.taking = how == waitNot
		l.mu.Unlock()
		events := p.wait(how)
		l.mu.Lock()
		l.taking = true
		l.dispatch(events)
	}
}

// runQueue resumes tasks until the queue is empty. It is false if the runner has been replaced meanwhile. The caller holds mu.
func (l *Loop) runQueue(number uint64) bool {
	for l.head < len(l.queue) {
		t := l.queue[l.head]
		l.queue[l.head] = nil
		l.head++
		if l.noteTurn(); l.watch.spread {
			go t.resume()
			continue
		}
		if l.current = t; !l.poller.batch.refused {
			l.gathers.Store(t)
			l.crowded.Store(l.head < len(l.queue) || len(l.writers) > 0)
		}
		l.mu.Unlock()
		t.resume()
		l.mu.Lock()
		if l.runner != number {
			return false
		}
		l.current = nil
	}
	l.queue, l.head = l.queue[:0], 0
	l.gathers.Store(nil)
	return true
}

// sendWrites makes the writes that were gathered, and queues their tasks. It is false if there are none. The caller holds mu.
func (l *Loop) sendWrites() bool {
	writers, batch := l.writers, &l.poller.batch
	if len(writers) == 0 {
		return false
	}
	l.mu.Unlock() // no task is current, so writers stays as it is
	batch.send(writers)
	l.mu.Lock()
	l.queue, l.writers = append(l.queue, writers...), writers[:0]
	clear(writers)
	return true
}

// dispatch marks sockets as ready, and queues the tasks that wait for them. The caller holds mu. An event may be for an earlier socket with the same
// descriptor: that costs a read which finds nothing.
func (l *Loop) dispatch(events []unix.EpollEvent) {
	for _, e := range events {
		c := l.conns[e.Fd]
		if c == nil {
			continue
		}
		if e.Events&endEvents != 0 {
			c.ending.Store(true)
		}
		if e.Events&(unix.EPOLLIN|endEvents) != 0 {
			l.ready(&c.in)
		}
		if e.Events&(unix.EPOLLOUT|endEvents) != 0 {
			l.ready(&c.out)
		}
	}
}

func (l *Loop) ready(d *direction) {
	d.ready.Store(true)
	if t := d.waiter.Load(); t.rouse() {
		l.queue = append(l.queue, t)
	}
}
