package wire

import (
	"errors"
	"net"
	"os"
	"time"
)

// ClientConn is the connection to a client, whose writes do not block because the client is slow. What the client
// does not read at once is kept in memory, within Backlogs, and sent in the background. For a client that keeps up, a
// write costs no more than on a plain connection.
type ClientConn struct {
	socket
	bounds *Backlogs
	slow   *backlog // nil while the client keeps up
}

// NewClientConn returns a ClientConn for a connection that has just been accepted.
func NewClientConn(conn net.Conn, bounds *Backlogs) *ClientConn {
	return &ClientConn{socket: socket{Conn: conn}, bounds: bounds}
}

// Write implements net.Conn. It may return the error of an earlier write.
func (c *ClientConn) Write(p []byte) (int, error) {
	if c.collect(p) {
		return len(p), nil
	}
	return c.write(p, c.plain)
}

func (c *ClientConn) write(p []byte, byOwner bool) (int, error) {
	if c.slow == nil {
		left, err := c.send(p, byOwner)
		if err != nil || len(left) == 0 {
			return len(p) - len(left), err
		}
		c.slow = &backlog{moved: make(chan struct{}, 1), ended: make(chan struct{})}
		c.slow.keep(left, c.bounds)
		go c.slow.deliver(c.Conn, c.bounds)
		return len(p), nil
	}
	for !c.slow.fits(c.bounds) {
		if err := c.slow.wait(c.bounds); err != nil {
			return 0, err
		}
	}
	if c.slow.keep(p, c.bounds) {
		return len(p), nil
	}
	if err := c.slow.err; err != nil { // the sending goroutine has ended, so err does not change any more
		return 0, err
	}
	c.slow = nil
	return c.write(p, byOwner)
}

// slowAfter is how long a client may take to accept one write before it counts as slow. A client that reads its
// connection accepts it sooner.
const slowAfter = 100 * time.Millisecond

// send writes p for as long as the client does not count as slow, and returns the rest of p.
func (c *ClientConn) send(p []byte, byOwner bool) (left []byte, err error) {
	sent, err := c.writeSome(p, byOwner)
	if p = p[sent:]; err != nil || len(p) == 0 {
		return p, err
	}
	_ = c.SetWriteDeadline(time.Now().Add(slowAfter))
	n, err := c.Conn.Write(p)
	_ = c.SetWriteDeadline(time.Time{})
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = nil
	}
	return p[n:], err
}

// Slow reports whether earlier writes may still wait for the client.
func (c *ClientConn) Slow() bool { return c.slow != nil }

// AwaitTaken waits until all that was written has been sent. It returns ErrNotTaken if the client reads nothing for too
// long. patient says that the client holds up no other session: then there is no time limit while there is room for
// other clients.
func (c *ClientConn) AwaitTaken(patient bool) error {
	if c.slow == nil {
		return nil
	}
	for !c.slow.isOver() {
		if err := c.slow.wait(c.bounds); err != nil && !(patient && c.bounds.held.Load() < c.bounds.All.Load()) {
			return err
		}
	}
	<-c.slow.ended
	err := c.slow.err
	if err == nil {
		c.slow = nil
	}
	return err
}

// Finish closes the connection when all data is sent, or when the timeout most has passed.
func (c *ClientConn) Finish(most time.Duration) {
	if c.slow != nil {
		select {
		case <-c.slow.ended:
		case <-time.After(most):
		}
	}
	_ = c.Close()
}
