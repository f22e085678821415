package loop

import (
	"cmp"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Conn is a socket that a Loop waits for, in place of Go's poller. It is a net.Conn, but only one goroutine at a time may read, and one may write.
type Conn struct {
	// Owner is the task that reads; nil: an ordinary goroutine reads. Only the reader may change it.
	Owner *Task

	loop    *Loop
	fd      int32
	users   atomic.Int32 // number of calls that use fd, plus the bit closed. After Close, the last call closes fd
	in, out direction
	ending  atomic.Bool // the peer has closed the connection, or it is broken: no further event will come
	remote  net.Addr
}

const closed = 1 << 30

// direction is the reading or the writing half of a Conn.
type direction struct {
	ready    atomic.Bool          // the next read or write might succeed without waiting
	deadline atomic.Int64         // since start; 0: none
	waiter   atomic.Pointer[Task] // is woken when ready or deadline changes
}

// start gives deadlines a monotonic clock.
var start = time.Now()

// Socket is a connection with a descriptor.
type Socket interface {
	net.Conn
	syscall.Conn
}

// Adopt takes over the socket of conn, and closes conn. Nothing else may use conn meanwhile. After an error conn is as before.
func (l *Loop) Adopt(conn Socket) (*Conn, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var failed error
	err = raw.Control(func(old uintptr) { fd, failed = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 0) })
	if err = cmp.Or(err, os.NewSyscallError("dup", failed)); err != nil {
		return nil, err
	}
	c := &Conn{loop: l, fd: int32(fd), remote: conn.RemoteAddr()}
	if err := l.add(c); err != nil { // if data is there already, an event follows
		_ = unix.Close(fd)
		return nil, err
	}
	_ = conn.Close() // the socket stays open
	return c, nil
}

// use keeps the descriptor open until done is called. It returns an error if the connection is closed, or the deadline of d has passed.
func (c *Conn) use(d *direction) error {
	if d != nil && d.overdue() {
		return os.ErrDeadlineExceeded
	}
	for {
		users := c.users.Load()
		if users&closed != 0 {
			return net.ErrClosed
		}
		if c.users.CompareAndSwap(users, users+1) {
			return nil
		}
	}
}

func (c *Conn) done() {
	if c.users.Add(-1) == closed {
		c.loop.remove(c)
		_ = unix.Close(int(c.fd))
	}
}

func (d *direction) overdue() bool {
	deadline := d.deadline.Load()
	return deadline != 0 && time.Since(start) >= time.Duration(deadline)
}

// await waits once: until d may be ready, its deadline has passed, or c is closed. t is the caller, nil for an ordinary goroutine.
func (c *Conn) await(d *direction, t *Task) {
	if t == nil {
		t = &Task{signal: make(chan struct{}, 1)}
	}
	d.waiter.Store(t)
	if !d.ready.Load() && c.users.Load()&closed == 0 {
		if deadline := d.deadline.Load(); deadline != 0 {
			timer := time.AfterFunc(time.Duration(deadline)-time.Since(start), t.Wake)
			defer timer.Stop()
		}
		t.Park()
	}
	d.waiter.Store(nil)
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	for len(p) > 0 {
		if err := c.AwaitData(); err != nil {
			return 0, err
		}
		if n, err := c.ReadSome(p); n > 0 || err != nil {
			return n, err
		}
	}
	return 0, nil
}

// WakeOnData clears the read deadline, and wakes the Owner as soon as data may be there. An owner calls it before its body returns.
func (c *Conn) WakeOnData() {
	c.in.deadline.Store(0)
	c.in.waiter.Store(c.Owner)
	if c.in.ready.Load() {
		c.Owner.Wake()
	}
}

// MayHaveData reports whether AwaitData would return at once.
func (c *Conn) MayHaveData() bool { return c.in.ready.Load() }

// AwaitData waits until ReadSome may find data, or the end of the connection. It makes no system call.
func (c *Conn) AwaitData() error {
	if c.in.overdue() {
		return os.ErrDeadlineExceeded
	}
	if !c.in.ready.Load() {
		c.await(&c.in, c.Owner)
	}
	return nil
}

// ReadSome reads without waiting. If there is no data, it returns 0 and no error. It ignores the deadline:
// data that has come in time counts, even if its event is late.
func (c *Conn) ReadSome(p []byte) (int, error) {
	if err := c.use(nil); err != nil {
		return 0, err
	}
	c.in.ready.Store(false)
	n, err := readNow(c.fd, p)
	c.done()
	if err == syscall.EAGAIN {
		return 0, nil
	}
	if n == len(p) || n <= 0 || c.ending.Load() { // otherwise the short read has emptied the socket, which saves a read that gets EAGAIN
		c.in.ready.Store(true)
	}
	switch {
	case err == syscall.EINTR:
		return 0, nil
	case err != nil:
		return 0, os.NewSyscallError("read", err)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	written, err := c.WriteSome(p)
	if err != nil || written == len(p) {
		return written, err
	}
	defer c.watchFor(readEvents)
	c.loop.Relieve()
	for err == nil && written < len(p) {
		c.out.ready.Store(false)
		c.watchFor(readEvents | outEvent)
		c.await(&c.out, nil)
		var n int
		n, err = c.WriteSome(p[written:])
		written += n
	}
	return written, err
}

// watchFor sets the events that the loop waits for on c. An event whose condition is already true is reported at once.
func (c *Conn) watchFor(events uint32) {
	if c.use(nil) == nil {
		_ = c.loop.modify(c, events) // cannot fail: c is in the epoll set, and a modification allocates nothing
		c.done()
	}
}

// Send is WriteSome, but the write may share a system call with the writes of other tasks. If c has an Owner, only the Owner may call Send.
func (c *Conn) Send(p []byte) (int, error) {
	sent := 0
	if t := c.Owner; t != nil && len(p) <= batchedTo {
		t.one[0] = Write{Conn: c, Data: p}
		t.SendTogether(t.one[:])
		sent, t.one[0].Data = t.one[0].Sent, nil
	}
	if sent == len(p) {
		return sent, nil
	}
	n, err := c.WriteSome(p[sent:])
	return sent + n, err
}

// WriteSome writes as much as the socket accepts without waiting.
func (c *Conn) WriteSome(p []byte) (written int, _ error) {
	if err := c.use(&c.out); err != nil {
		return 0, err
	}
	defer c.done()
	for written < len(p) {
		switch n, err := writeNow(c.fd, p[written:]); err {
		case nil:
			written += n
		case syscall.EINTR:
		case syscall.EAGAIN:
			return written, nil
		default:
			return written, os.NewSyscallError("write", err)
		}
	}
	return written, nil
}

// Control calls f with the descriptor, unless the connection is closed. Any goroutine may call it.
func (c *Conn) Control(f func(fd uintptr)) error {
	if err := c.use(nil); err != nil {
		return err
	}
	defer c.done()
	f(uintptr(c.fd))
	return nil
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	if err := c.use(nil); err != nil {
		return err
	}
	c.users.Or(closed)
	c.done()
	c.in.waiter.Load().Wake()
	c.out.waiter.Load().Wake()
	return nil
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(t)
	return nil
}

func (d *direction) setDeadline(t time.Time) {
	var deadline time.Duration
	if !t.IsZero() {
		deadline = max(t.Sub(start), 1)
	}
	d.deadline.Store(int64(deadline))
	d.waiter.Load().Wake()
}

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// LocalAddr implements net.Conn. A Conn does not keep the address: the result is an empty one.
func (c *Conn) LocalAddr() net.Addr { return &net.TCPAddr{} }
