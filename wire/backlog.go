package wire

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
)

// pieceMax is how many bytes are written to a slow client at a time. Each completed write shows that the client still reads.
const pieceMax = 64 << 10

// ErrNotTaken says that a client has not read anything for longer than Backlogs.Timeout.
var ErrNotTaken = errors.New("the client does not take what it is sent")

// Backlogs limits the memory for data that slow clients have not read yet. The limits may be changed at any time.
type Backlogs struct {
	Each, All atomic.Int64 // bytes for one client, and for all clients together; one more write may exceed them
	Timeout   atomic.Int64 // how long a client may read nothing while there is no room left, or while it holds up others, in nanoseconds; 0: no limit

	held atomic.Int64
}

// Held returns how many bytes wait for slow clients.
func (b *Backlogs) Held() int64 { return b.held.Load() }

// backlog has the data that a slow client has not read yet. A goroutine sends it, and ends when all is sent.
type backlog struct {
	moved chan struct{} // has an element when the client has read something
	ended chan struct{} // closed when all is sent, or err is set

	mu   sync.Mutex // guards the fields below
	kept [][]byte   // oldest first
	size int64
	over bool // all is sent, or err is set
	err  error
}

// isOver reports whether all is sent, or cannot be sent any more.
func (b *backlog) isOver() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.over
}

// wait waits until the client has read something. After Backlogs.Timeout it returns ErrNotTaken.
func (b *backlog) wait(bounds *Backlogs) error {
	var over <-chan time.Time
	if most := bounds.Timeout.Load(); most > 0 {
		timer := time.NewTimer(time.Duration(most))
		defer timer.Stop()
		over = timer.C
	}
	select {
	case <-b.moved:
	case <-b.ended:
	case <-over:
		return ErrNotTaken
	}
	return nil
}

// fits reports whether there is room for more data, or no data is waiting any more.
func (b *backlog) fits(bounds *Backlogs) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.over || b.size < bounds.Each.Load() && bounds.held.Load() < bounds.All.Load()
}

// keep appends a copy of p. It returns false if the sending goroutine has ended.
func (b *backlog) keep(p []byte, bounds *Backlogs) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.over {
		return false
	}
	b.kept = append(b.kept, append([]byte(nil), p...))
	b.size += int64(len(p))
	bounds.held.Add(int64(len(p)))
	return true
}

// deliver sends the kept data to the client until none is left or the connection breaks.
func (b *backlog) deliver(conn net.Conn, bounds *Backlogs) {
	defer close(b.ended)
	for {
		b.mu.Lock()
		if len(b.kept) == 0 {
			b.over = true
			b.mu.Unlock()
			return
		}
		p := b.kept[0]
		piece := p[:min(len(p), pieceMax)]
		b.mu.Unlock()
		_, err := conn.Write(piece)
		b.mu.Lock()
		taken := int64(len(piece))
		if b.kept[0] = p[len(piece):]; len(p) == len(piece) {
			b.kept[0] = nil
			b.kept = b.kept[1:]
		}
		if err != nil {
			taken, b.kept, b.over, b.err = b.size, nil, true, err
		}
		b.size -= taken
		bounds.held.Add(-taken)
		b.mu.Unlock()
		if err != nil {
			return
		}
		sleep.Wake(b.moved)
	}
}
