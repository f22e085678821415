package wire

import (
	"crypto/tls"
	"net"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"shardproxy/wire/loop"
)

// socket is the lowest layer of a connection. A loop can take it over after the handshake, also below TLS.
type socket struct {
	net.Conn
	polled *loop.Conn // Conn, if a loop has taken it over
	plain  bool       // polled is set, and the connection has no TLS

	mu      sync.Mutex // guards records: TLS also writes in Close, which any goroutine may call
	records *[]byte    // if not nil, buffers the output of TLS: see send
}

func (s *socket) lowest() *socket { return s }

// Write implements net.Conn.
func (s *socket) Write(p []byte) (int, error) {
	if s.collect(p) {
		return len(p), nil
	}
	return s.write(p, s.plain)
}

// write sends all of p. byOwner says that the caller owns the connection, so the write may join a batch.
func (s *socket) write(p []byte, byOwner bool) (int, error) {
	if s.polled == nil {
		return s.Conn.Write(p)
	}
	sent, err := s.writeSome(p, byOwner)
	if err != nil || sent == len(p) {
		return sent, err
	}
	n, err := s.Conn.Write(p[sent:])
	return sent + n, err
}

// writeSome writes what the socket accepts without waiting.
func (s *socket) writeSome(p []byte, byOwner bool) (sent int, _ error) {
	switch {
	case byOwner:
		return s.polled.Send(p)
	case s.polled != nil:
		return s.polled.WriteSome(p)
	}
	_ = control(s.Conn, func(fd uintptr) { sent, _ = syscall.Write(int(fd), p) }) // the write of the rest finds the error
	return max(sent, 0), nil
}

// socketOf returns the lowest layer of a connection.
func socketOf(conn net.Conn) *socket {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	if s, ok := conn.(interface{ lowest() *socket }); ok {
		return s.lowest()
	}
	return nil
}

// JoinLoop hands a connection from Connect or NewClientConn to a loop, which then polls it. Nothing else may use conn
// meanwhile. A connection that is not a socket stays as it is.
func JoinLoop(conn net.Conn, l *loop.Loop) error {
	s := socketOf(conn)
	if s == nil {
		return nil
	}
	plain, ok := s.Conn.(loop.Socket)
	if !ok {
		return nil
	}
	polled, err := l.Adopt(plain)
	if err == nil {
		s.Conn, s.polled, s.plain = polled, polled, !IsTLS(conn)
	}
	return err
}

// IsTLS reports whether a connection is encrypted.
func IsTLS(conn net.Conn) bool {
	_, ok := conn.(*tls.Conn)
	return ok
}

// control calls f with the descriptor of a connection, if it is a socket. An error says that the connection is closed.
func control(conn net.Conn, f func(fd uintptr)) error {
	if s := socketOf(conn); s != nil {
		conn = s.Conn
	}
	switch c := conn.(type) {
	case *loop.Conn:
		return c.Control(f)
	case syscall.Conn:
		raw, err := c.SyscallConn()
		if err != nil {
			return err
		}
		return raw.Control(f)
	}
	return nil
}

// HungUp reports whether the peer has closed the connection, even if bytes that it sent before are still unread. It
// is safe to call from any goroutine.
func HungUp(conn net.Conn) bool { return polls(conn, loop.PeerClosed) }

// Spoke reports whether the peer has closed the connection, or has sent bytes that are still in the socket.
func Spoke(conn net.Conn) bool { return polls(conn, unix.POLLIN|loop.PeerClosed) }

// polls reports whether a connection has any of the poll(2) events, or is broken or closed.
func polls(conn net.Conn, events int16) (holds bool) {
	err := control(conn, func(fd uintptr) { holds = loop.Holds(fd, events) })
	return holds || err != nil
}
