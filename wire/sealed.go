package wire

import (
	"crypto/tls"
	"net"
	"sync"
)

// sealedMax is the longest TLS write whose output send copies into a buffer: one TLS record.
const sealedMax = 16 << 10

var recordBuffers = sync.Pool{New: func() any { return new([]byte) }}

// send writes p to a connection that the caller owns. It buffers the TLS records and sends them after tls.Conn.Write has returned, so
// that they can share a system call with the writes of other sessions. A concurrent Close sends no TLS alert, as during any write.
func send(conn net.Conn, p []byte) (int, error) {
	above, encrypted := conn.(*tls.Conn)
	if !encrypted || len(p) > sealedMax {
		return conn.Write(p)
	}
	s := socketOf(conn)
	if s == nil || s.polled == nil || s.polled.Owner == nil {
		return conn.Write(p)
	}
	buffer := recordBuffers.Get().(*[]byte)
	defer recordBuffers.Put(buffer)
	*buffer = (*buffer)[:0]
	s.collectIn(buffer)
	defer s.collectIn(nil)
	if _, err := conn.Write(p); err != nil {
		return 0, err
	}
	write := s.write
	if client, ok := above.NetConn().(*ClientConn); ok {
		write = client.write
	}
	if _, err := write(s.collected(), true); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (s *socket) collectIn(records *[]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records = records
}

func (s *socket) collected() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return *s.records
}

// collect appends p to the buffered TLS records. It returns false if no call of send is buffering them.
func (s *socket) collect(p []byte) bool {
	if s.plain {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records != nil {
		*s.records = append(*s.records, p...)
	}
	return s.records != nil
}
