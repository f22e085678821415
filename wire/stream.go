package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"shardproxy/wire/loop"
)

// Sizes of buffers in bytes. A stream starts with a small buffer, and uses a large one after a read has filled the
// small one.
const (
	smallBuffer = 16 << 10 // twice the size of PostgreSQL's own send buffer
	largeBuffer = 128 << 10
	copyBelow   = 8 << 10 // a Write of at most this size is copied, to be sent together with others
	headSize    = 5       // type byte and length
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([smallBuffer]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBuffer]byte) }}
)

// ErrMalformed says that the peer sent bytes that are not a protocol message.
var ErrMalformed = errors.New("malformed message")

// ErrTooLong says that a message is longer than the limit that the caller set.
var ErrTooLong = errors.New("message too long")

// WriteError is an error of the stream that Forward writes to. It tells a failed write from a failed read.
type WriteError struct{ Err error }

func (e *WriteError) Error() string { return e.Err.Error() }
func (e *WriteError) Unwrap() error { return e.Err }

// Types is a set of message types.
type Types [256]bool

// TypesOf returns the set of the message types in s.
func TypesOf(s string) *Types {
	var t Types
	for _, c := range []byte(s) {
		t[c] = true
	}
	return &t
}

// Stream reads and writes the messages of one connection without decoding them.
//
// On a plain socket of a loop it holds no read buffer while no data is unread, not even while it waits, so that an idle
// connection needs little memory. Slices that it returns are valid until the next call that reads. One goroutine uses
// a Stream. After a failed write, all later writes fail: see Err.
type Stream struct {
	conn   net.Conn
	polled *loop.Conn // the socket, if a loop waits for it
	plain  bool       // polled is set, and the connection has no TLS

	buf   []byte // buf[r:w] is unread; nil while there is no data
	r, w  int
	rest  int  // bytes of the current message's body that have not been passed on or taken yet
	large bool // the next buffer must be a large one

	out  []byte
	werr error

	BytesRead, BytesWritten int64

	// Completed, if set, counts the statements that the peer, a server, has ended with or without an error. BEGIN, COMMIT and SET are left out.
	Completed *Tally
}

// Sink takes the messages that a Stream forwards. A Stream is a Sink.
type Sink interface {
	// Write takes bytes that may begin or end within a message. It must not keep the slice.
	Write(p []byte)
	// Pause is called before the source waits for input.
	Pause()
	// Err returns the first write error, or nil.
	Err() error
}

// NewStream returns a stream over conn. The caller still owns conn.
func NewStream(conn net.Conn) *Stream {
	s := &Stream{conn: conn}
	if lowest := socketOf(conn); lowest != nil {
		s.polled, s.plain = lowest.polled, lowest.plain
	}
	return s
}

// Lend sets the task that reads the stream from now on; nil: an ordinary goroutine reads it.
func (s *Stream) Lend(to *loop.Task) {
	if s.polled != nil {
		s.polled.Owner = to
	}
}

// Polled reports whether a loop waits for the stream.
func (s *Stream) Polled() bool { return s.polled != nil }

// WakeOnData clears the read deadline. The next data then wakes the task that Lend has set. The stream must be Polled.
func (s *Stream) WakeOnData() { s.polled.WakeOnData() }

// Conn returns the connection below the stream.
func (s *Stream) Conn() net.Conn { return s.conn }

// Partial reports whether only a part of the current message has been passed on or taken.
func (s *Stream) Partial() bool { return s.rest > 0 }

// Buffered returns how many bytes have been read from the connection and not been taken yet.
func (s *Stream) Buffered() int { return s.w - s.r }

// Err returns the first write error, or nil.
func (s *Stream) Err() error { return s.werr }

func (s *Stream) takeBuffer() {
	if s.large {
		s.buf = largeBuffers.Get().(*[largeBuffer]byte)[:]
		return
	}
	s.buf = smallBuffers.Get().(*[smallBuffer]byte)[:]
}

func (s *Stream) dropBuffer() {
	switch len(s.buf) {
	case smallBuffer:
		smallBuffers.Put((*[smallBuffer]byte)(s.buf))
	case largeBuffer:
		largeBuffers.Put((*[largeBuffer]byte)(s.buf))
	}
	s.buf, s.r, s.w = nil, 0, 0
}

// Rest releases the buffers that hold no unread or unsent data. Call it before a long idle time.
func (s *Stream) Rest() {
	if s.r == s.w && s.buf != nil {
		s.dropBuffer()
		s.large = false
	}
	if len(s.out) == 0 {
		s.releaseOut()
	}
}

// read appends at least one byte to the buffer, and returns how many.
func (s *Stream) read() (n int, err error) {
	for n == 0 && err == nil {
		if s.plain {
			if s.r == s.w && s.buf != nil && !s.polled.MayHaveData() {
				s.dropBuffer()
			}
			if err := s.polled.AwaitData(); err != nil {
				return 0, err
			}
		}
		if s.buf == nil {
			s.takeBuffer()
		}
		if s.plain {
			n, err = s.polled.ReadSome(s.buf[s.w:])
		} else {
			n, err = s.conn.Read(s.buf[s.w:])
		}
	}
	return n, err
}

// fill reads from the connection at least once. It enlarges a full buffer first.
func (s *Stream) fill() error {
	switch {
	case s.r == s.w:
		if s.buf != nil && (len(s.buf) > largeBuffer || (s.large && len(s.buf) < largeBuffer)) {
			s.dropBuffer()
		}
		s.r, s.w = 0, 0
	case s.w == len(s.buf):
		s.makeRoom(max(len(s.buf)/2, s.w-s.r+1))
	}
	n, err := s.read()
	if n == 0 {
		return err
	}
	s.w += n
	s.BytesRead += int64(n)
	if s.w == len(s.buf) {
		s.large = true
	}
	return nil
}

// More waits for more bytes, and appends them to the unread ones. A session that does not want the next message yet
// uses it to notice that the peer has gone.
func (s *Stream) More() error { return s.fill() }

// makeRoom enlarges or compacts the buffer so that it has space for n bytes from the first unread byte on.
func (s *Stream) makeRoom(n int) {
	if n <= len(s.buf)-s.r {
		return
	}
	if s.r > 0 && n <= len(s.buf) {
		copy(s.buf, s.buf[s.r:s.w])
		s.r, s.w = 0, s.w-s.r
		return
	}
	grown := make([]byte, max(n, 2*len(s.buf)))
	unread := copy(grown, s.buf[s.r:s.w])
	s.dropBuffer()
	s.buf, s.w = grown, unread
}

// need reads until at least n bytes are unread.
func (s *Stream) need(n int) error {
	for s.w-s.r < n {
		if s.buf != nil && s.r+n > len(s.buf) {
			s.makeRoom(n)
		}
		if err := s.fill(); err != nil {
			if err == io.EOF && s.w > s.r {
				return io.ErrUnexpectedEOF
			}
			return err
		}
	}
	return nil
}

// Head returns the type of the next message and the length of its body, without taking the message. io.EOF means that
// the peer closed the connection between two messages.
func (s *Stream) Head() (typ byte, body int, err error) {
	if err := s.need(headSize); err != nil {
		return 0, 0, err
	}
	n := int(int32(binary.BigEndian.Uint32(s.buf[s.r+1:])))
	if n < 4 {
		return 0, 0, fmt.Errorf("%w: type %q, length %d", ErrMalformed, s.buf[s.r], n)
	}
	return s.buf[s.r], n - 4, nil
}

// Next takes the next message as a whole, with its head. It returns ErrTooLong if the body has more than limit bytes.
func (s *Stream) Next(limit int) ([]byte, error) {
	_, body, err := s.Head()
	if err != nil {
		return nil, err
	}
	if body > limit {
		return nil, fmt.Errorf("%w: %d bytes, limit %d", ErrTooLong, body, limit)
	}
	if err := s.need(headSize + body); err != nil {
		return nil, err
	}
	m := s.buf[s.r : s.r+headSize+body]
	s.r += headSize + body
	s.count(m)
	return m, nil
}

// Whole reports whether the whole next message is in the buffer.
func (s *Stream) Whole() bool {
	return s.w-s.r >= headSize && s.w-s.r >= 1+int(binary.BigEndian.Uint32(s.buf[s.r+1:]))
}

// Peek returns the first n bytes of the next message, head included, without taking them. It returns fewer if the
// message is shorter.
func (s *Stream) Peek(n int) ([]byte, error) {
	_, body, err := s.Head()
	if err != nil {
		return nil, err
	}
	n = min(n, headSize+body)
	if err := s.need(n); err != nil {
		return nil, err
	}
	return s.buf[s.r : s.r+n], nil
}

// Skip takes n bytes that Peek has returned. Chunk, Forward or ForwardBody then read the rest of the message.
func (s *Stream) Skip(n int) {
	if s.rest == 0 {
		s.rest = 1 + int(binary.BigEndian.Uint32(s.buf[s.r+1:]))
	}
	s.r += n
	s.rest -= n
}

// Chunk takes more bytes of the message that Skip has begun. It returns nil at the end of the message.
func (s *Stream) Chunk() ([]byte, error) {
	if s.rest == 0 {
		return nil, nil
	}
	if s.r == s.w {
		if err := s.fill(); err != nil {
			return nil, unexpectedEOF(err)
		}
	}
	n := min(s.rest, s.w-s.r)
	p := s.buf[s.r : s.r+n]
	s.r += n
	s.rest -= n
	return p, nil
}

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// Forward passes messages on to dst, or drops them if dst is nil. It stops before a message whose type is in stop,
// and returns that type. It passes whole buffers, and pauses dst before it waits for input. A failed write gives a
// *WriteError; the message at which it failed may be half read.
func (s *Stream) Forward(dst Sink, stop *Types) (byte, error) {
	for {
		start := s.r
		for {
			if s.rest > 0 {
				n := min(s.rest, s.w-s.r)
				s.r += n
				s.rest -= n
				if s.rest > 0 {
					break
				}
			}
			if s.w-s.r < headSize {
				break
			}
			typ := s.buf[s.r]
			if stop[typ] {
				if dst != nil && s.r > start {
					dst.Write(s.buf[start:s.r])
				}
				return typ, nil
			}
			n := int(int32(binary.BigEndian.Uint32(s.buf[s.r+1:])))
			if n < 4 {
				return 0, fmt.Errorf("%w: type %q, length %d", ErrMalformed, typ, n)
			}
			if s.Completed != nil && endsStatement(typ) {
				head := min(n+1, tagBytes)
				if s.w-s.r < head {
					break
				}
				s.count(s.buf[s.r : s.r+head])
			}
			s.rest = n + 1
		}
		if dst != nil {
			if s.r > start {
				dst.Write(s.buf[start:s.r])
			}
			if dst.Pause(); dst.Err() != nil {
				return 0, &WriteError{dst.Err()}
			}
		}
		if err := s.fill(); err != nil {
			return 0, unexpectedEOF(err)
		}
	}
}

// ForwardBody passes the rest of the message that Skip has begun on to dst.
func (s *Stream) ForwardBody(dst Sink) error {
	for s.rest > 0 {
		p, err := s.Chunk()
		if err != nil {
			return err
		}
		dst.Write(p)
		if dst.Err() != nil {
			return &WriteError{dst.Err()}
		}
	}
	return nil
}

// Write appends p to the output. Small pieces are sent together at the next Flush.
func (s *Stream) Write(p []byte) {
	if len(s.out)+len(p) > copyBelow {
		if s.Flush() != nil {
			return
		}
		if len(p) > copyBelow {
			s.send(p)
			return
		}
	}
	s.out = append(s.takeOut(), p...)
}

// Pause implements Sink: the peer gets the output so far.
func (s *Stream) Pause() { _ = s.Flush() }

// Taken returns how many bytes of the connection's input have been taken so far.
func (s *Stream) Taken() int64 { return s.BytesRead - int64(s.Buffered()) }

// Holds reports whether PutBack can return to a position.
func (s *Stream) Holds(position int64) bool { return int(s.Taken()-position) <= s.r && s.rest == 0 }

// PutBack makes the stream read again from an earlier position, which Taken has returned. It returns false if that
// data is not in the buffer any more.
func (s *Stream) PutBack(position int64) bool {
	if !s.Holds(position) {
		return false
	}
	s.r -= int(s.Taken() - position)
	return true
}

// Unread returns the bytes that have been read from the connection and not been taken. They are valid until the next
// call that reads.
func (s *Stream) Unread() []byte { return s.buf[s.r:s.w] }

// Given returns how many bytes were written to the stream so far, sent or not.
func (s *Stream) Given() int64 { return s.BytesWritten + int64(len(s.out)) }

// TakeBack removes the output after an earlier position, which Given has returned. It returns false if a part of it
// has already been sent.
func (s *Stream) TakeBack(position int64) bool {
	if position < s.BytesWritten {
		return false
	}
	s.out = s.out[:position-s.BytesWritten]
	return true
}

// FlushTo sends the output up to a position that Given has returned. TakeBack can still remove the output after it.
func (s *Stream) FlushTo(position int64) {
	if n := position - s.BytesWritten; n > 0 && s.werr == nil {
		s.send(s.out[:n])
		s.out = append(s.out[:0], s.out[n:]...)
	}
}

// Append returns the unsent output. The caller appends to it and returns it with SetAppended.
func (s *Stream) Append() []byte { return s.takeOut() }

// SetAppended sets the output to the slice from Append, with what the caller has appended.
func (s *Stream) SetAppended(b []byte) { s.out = b }

// Unsent returns how many bytes wait for Flush.
func (s *Stream) Unsent() int { return len(s.out) }

func (s *Stream) takeOut() []byte {
	if s.out == nil {
		s.out = smallBuffers.Get().(*[smallBuffer]byte)[:0]
	}
	return s.out
}

func (s *Stream) releaseOut() {
	if cap(s.out) == smallBuffer {
		smallBuffers.Put((*[smallBuffer]byte)(s.out[:smallBuffer]))
	}
	s.out = nil
}

// Flush sends the output of Write and Append.
func (s *Stream) Flush() error {
	if len(s.out) == 0 {
		return s.werr
	}
	if s.werr == nil {
		s.send(s.out)
	}
	if cap(s.out) > smallBuffer {
		s.out = nil
	} else {
		s.out = s.out[:0]
	}
	return s.werr
}

func (s *Stream) send(p []byte) {
	n, err := send(s.conn, p)
	s.BytesWritten += int64(n)
	if err != nil && s.werr == nil {
		s.werr = err
	}
}
