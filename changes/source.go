package changes

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

const (
	senderTimeout = "60s"           // a shard ends a stream whose proxy says nothing for so long
	reportEvery   = 5 * time.Second // longest pause between two reports to a shard
	// A shard that shuts down asks for a report again and again, until all is confirmed. At other times it asks twice a minute at most.
	hurriedAsks = 10
)

// source is the stream of one shard. One goroutine reads it, another one reports positions, and the run takes its transactions.
type source struct {
	*link
	start  slots.Start // only in a stream over all shards
	budget int64       // reading pauses while transactions of so many bytes wait

	held      atomic.Int64
	demand    atomic.Bool   // read on beyond the budget, to disk: the run needs something that lies ahead
	confirmed atomic.Uint64 // what is reported to the shard
	room      chan struct{} // has an element after held or demand has changed
	changed   chan struct{} // has an element when a report is due
	ending    chan struct{} // closed when the stream is to end

	mu    sync.Mutex // guards the three fields below
	inbox []*transaction
	read  LSN
	err   error

	// The rest belongs to the run.
	queue   []*transaction
	reached LSN  // all transactions up to here were in queue
	gone    bool // the shard has left the map
	planning
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// receive reads the stream until its end, and signals wake when the inbox has changed.
func (s *source) receive(ctx context.Context, d *decoder, wake chan struct{}) {
	err := safely(d.tables.cluster, func() error { return s.receiveAll(ctx, d, wake) })
	d.close()
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
	signal(wake)
}

func (s *source) receiveAll(ctx context.Context, d *decoder, wake chan struct{}) error {
	var asks int
	var asked time.Time
	for {
		if !s.stream.Whole() || s.held.Load() > s.budget {
			s.deliver(d, wake)
		}
		m, err := s.stream.Next(messageMax)
		if err != nil {
			return s.lost(err)
		}
		switch body := m[5:]; {
		case m[0] == 'Z' && s.ends():
			return nil
		case m[0] == 'E':
			e, err := wire.DecodeError(body)
			if err != nil {
				return s.lost(err)
			}
			e.Message = "shard " + s.shard.Name + ": " + e.Message
			return s.lost(e)
		case s.ends():
		case m[0] == 'c', m[0] == 'C':
			return s.shutsDown()
		case m[0] != 'd':
		case len(body) > 25 && body[0] == 'w':
			if err := d.take(ctx, LSN(binary.BigEndian.Uint64(body[1:])), body[25:]); err != nil {
				return s.lost(err)
			}
		case len(body) == 18 && body[0] == 'k':
			if d.idle(LSN(binary.BigEndian.Uint64(body[1:]))); body[17] == 0 {
				break
			}
			if asks++; time.Since(asked) > time.Second {
				asks, asked = 0, time.Now()
			} else if asks == hurriedAsks {
				return s.shutsDown()
			}
			signal(s.changed)
		default:
			return s.lost(errors.New("it sends what is not part of the replication protocol"))
		}
	}
}

func (s *source) shutsDown() error {
	return s.lost(wire.Errorf(wire.CodeAdminShutdown, "shard %s shuts down", s.shard.Name))
}

// deliver hands over the whole transactions, and waits for room.
func (s *source) deliver(d *decoder, wake chan struct{}) {
	s.mu.Lock()
	news := len(d.done) > 0 || d.reached > s.read
	s.inbox, s.read = append(s.inbox, d.done...), d.reached
	s.mu.Unlock()
	clear(d.done)
	if d.done = d.done[:0]; news {
		signal(wake)
	}
	for s.held.Load() > s.budget && !s.demand.Load() && !s.ends() {
		select {
		case <-s.room:
		case <-s.ending:
		}
	}
}

func (s *source) ends() bool {
	select {
	case <-s.ending:
		return true
	default:
		return false
	}
}

// collect moves the inbox to the queue, and returns what was new there.
func (s *source) collect() ([]*transaction, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := len(s.queue)
	s.queue, s.reached = append(s.queue, s.inbox...), max(s.reached, s.read)
	clear(s.inbox)
	s.inbox = s.inbox[:0]
	return s.queue[old:], s.err
}

// pop removes and releases the first transaction of the queue.
func (s *source) pop() {
	t := s.queue[0]
	s.queue[0], s.queue = nil, s.queue[1:]
	t.release()
	if size := int64(t.size + txBytes); s.held.Add(-size)+size > s.budget {
		signal(s.room)
	}
}

func (s *source) setDemand(on bool) {
	if s.demand.Swap(on) != on {
		signal(s.room)
	}
}

// confirm lets the shard delete its log up to a position.
func (s *source) confirm(at LSN) {
	if uint64(at) > s.confirmed.Load() {
		s.confirmed.Store(uint64(at))
		signal(s.changed)
	}
}

// report tells the shard the confirmed position until the stream is to end, and then ends it. It closes the link when another node is the primary.
func (s *source) report(c *cluster.Cluster) {
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	for {
		select {
		case <-s.changed:
		case <-s.ending:
		case <-tick.C:
			snap := c.Snapshot()
			if id, ok := snap.ShardByName(s.shard.Name); ok && c.Watch.Primary(&snap.Shards[id]).Address() != s.node.Address {
				_ = s.Conn.Close()
			}
		}
		ends := s.ends()
		status := []byte{'r'}
		for range 3 { // written, flushed, applied
			status = binary.BigEndian.AppendUint64(status, s.confirmed.Load())
		}
		out := wire.AppendCopyData(nil, append(binary.BigEndian.AppendUint64(status, now()), 0))
		if ends {
			out = wire.AppendEmpty(out, 'c')
		}
		if _, err := s.Conn.Write(out); err != nil || ends { // the reader notices a lost connection
			return
		}
	}
}

// now returns the time as the protocol has it: microseconds since the year 2000.
func now() uint64 { return uint64(time.Now().UnixMicro() - 946_684_800_000_000) }
