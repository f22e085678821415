package loop

// A write wakes its reader. If that process runs on the same machine, the kernel mostly gives it our processor as soon as the system call returns, and our
// caches are cold afterwards. So the runner collects the writes of all tasks that are ready, and makes them in one call of io_submit(2). For a
// non-blocking socket that call does what write(2) does, and has its result at once.

const (
	batchMax  = 128      // writes in one system call
	batchedTo = 16 << 10 // bytes; a longer write has a system call of its own
)

// Write is data for a socket.
type Write struct {
	Conn *Conn
	Data []byte
	Sent int // how many bytes of Data the socket has taken
}

// SendTogether tries to make some writes in one system call, with those of other tasks. It may leave any of them undone, in whole or in part, and reports no
// error: the caller writes what is left, as usual. Only the task's own code may call it. t may be nil.
func (t *Task) SendTogether(writes []Write) {
	if t == nil {
		return
	}
	if r := t.runner.Load(); r == nil || r.gathers.Load() != t || len(writes) == 1 && !r.crowded.Load() {
		return
	}
	noteWrite()
	t.writes = writes
	t.yield(struct{}{})
	t.writes = nil
}

// gather keeps t parked until the runner has made its writes. It returns false if t does not run on the runner any more.
func (r *runner) gather(t *Task) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == t {
		r.writers = append(r.writers, t)
	}
	return r.current == t
}
