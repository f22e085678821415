package changes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// A shard that shuts down asks for a report again and again, until all is confirmed. At other times it asks twice a minute at most.
const hurriedAsks = 10

// source is the stream of one shard. One goroutine reads it, another one reports positions, and the run takes its transactions.
type source struct {
	*link
	client *replication.Client
	start  slots.Start // only in a stream over all shards
	budget int64       // reading pauses while queued transactions take this many bytes

	held      atomic.Int64
	demand    atomic.Bool   // read on beyond the budget, to disk: the run needs something that lies ahead
	confirmed atomic.Uint64 // what is reported to the shard
	room      chan struct{} // has an element after held or demand has changed
	ending    chan struct{} // closed when the stream is to end

	mu    sync.Mutex // guards the three fields below
	inbox []*transaction
	read  wal.LSN
	err   error

	// The rest belongs to the run.
	queue   []*transaction
	reached wal.LSN // all transactions up to here were in queue
	gone    bool    // the shard has left the map
	planning
}

// receive reads the stream until its end, and signals wake when the inbox has changed.
func (s *source) receive(ctx context.Context, d *decoder, wake chan struct{}) {
	err := safely(d.tables.cluster, func() error { return s.receiveAll(ctx, d, wake) })
	d.close()
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
	sleep.Wake(wake)
}

func (s *source) receiveAll(ctx context.Context, d *decoder, wake chan struct{}) error {
	var asks int
	var asked time.Time
	for {
		if !s.stream.Whole() || s.held.Load() > s.budget {
			s.deliver(d, wake)
		}
		m, err := s.client.Receive()
		if refusal, ok := err.(*wire.Error); ok {
			refusal.Message = "shard " + s.shard.Name + ": " + refusal.Message
		}
		switch ends := s.ends(); {
		case ends && err == replication.ErrReady:
			return nil
		case ends && (err == nil || err == replication.ErrCopyDone):
		case err == replication.ErrCopyDone:
			return s.shutsDown()
		case err != nil:
			return s.lost(err)
		case m.Data != nil:
			if err := d.take(ctx, m.Start, m.Data); err != nil {
				return s.lost(err)
			}
		default:
			if d.idle(m.End); !m.ReplyRequested {
				break
			}
			if asks++; time.Since(asked) > time.Second {
				asks, asked = 0, time.Now()
			} else if asks == hurriedAsks {
				return s.shutsDown()
			}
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
		sleep.Wake(wake)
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
		sleep.Wake(s.room)
	}
}

func (s *source) setDemand(on bool) {
	if s.demand.Swap(on) != on {
		sleep.Wake(s.room)
	}
}

// confirm lets the shard delete its WAL up to a position.
func (s *source) confirm(at wal.LSN) {
	if uint64(at) > s.confirmed.Load() {
		s.confirmed.Store(uint64(at))
		s.client.ReportSoon()
	}
}

// report tells the shard the confirmed position until the stream is to end, and then ends it. It closes the link when another node is the primary.
func (s *source) report(c *cluster.Cluster) {
	_ = s.client.Report(s.ending, func(periodic bool) replication.Status { // the reader notices a lost connection
		if periodic {
			snap := c.Snapshot()
			if id, ok := snap.ShardByName(s.shard.Name); ok && c.Watch.Primary(&snap.Shards[id]).Address() != s.node.Address {
				_ = s.Conn.Close()
			}
		}
		at := wal.LSN(s.confirmed.Load())
		return replication.Status{Written: at, Flushed: at, Applied: at}
	})
}
