package changes

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

const (
	flushBytes     = 64 << 10
	feedbackMax    = 1 << 10 // longest message of a consumer during a stream
	keepaliveEvery = 10 * time.Second
	// silenceMax is how long a consumer may neither report nor take changes, as PostgreSQL's wal_sender_timeout.
	// Then another one can have its replication slot.
	silenceMax = time.Minute
)

// consumer is the client's side of a stream. The run writes to it, and listen reads from it.
type consumer struct {
	out       *wire.Stream
	taken     func() error // see Login
	silence   *time.Timer  // closes the connection
	buffer    []byte
	relations map[uint32][]byte // the Relation messages that the consumer has, by OID
	clock     uint64            // the timestamp for the next messages

	position  wal.LSN   // the consumer has got everything before this position
	announced wal.LSN   // the position of the last commit or keepalive
	askedAt   time.Time // when a keepalive last asked whether the consumer is there
	prompt    bool      // the next keepalive asks for an answer

	confirmed atomic.Uint64
	asks      atomic.Bool // the consumer waits for a keepalive
}

// listen reads the consumer's messages, and calls heard after each. It returns nil when the consumer has ended the stream, and io.EOF when it has left.
func (c *consumer) listen(in *wire.Stream, heard func()) error {
	for {
		m, err := in.Next(feedbackMax)
		if err != nil {
			return err
		}
		status, replyRequested, isStatus := replication.ParseStatus(m[5:])
		switch body := m[5:]; {
		case m[0] == 'c':
			return nil
		case m[0] == 'X':
			return io.EOF
		case m[0] == 'd' && isStatus:
			c.confirmed.Store(max(c.confirmed.Load(), uint64(status.Flushed)))
			if replyRequested {
				c.asks.Store(true)
			}
			c.silence.Reset(silenceMax)
			heard()
		case m[0] == 'd' && len(body) > 0 && body[0] == 'h': // feedback of a physical standby
		default:
			return wire.Errorf(wire.CodeProtocolViolation, "unexpected message type \"%c\" during a stream", m[0])
		}
	}
}

// head begins a message of pgoutput that has size bytes.
func (c *consumer) head(at wal.LSN, size int) []byte {
	return replication.AppendDataHead(c.buffer, at, c.clock, size)
}

// stamp holds the positions of a transaction as the consumer sees them.
type stamp struct {
	commit, end wal.LSN
	merged      bool // its records are numbered up to commit. Debezium needs a position for each, to go on within a transaction
}

// send writes the parts of one transaction. The transaction gets the time and the ID of the first part.
func (c *consumer) send(parts []*transaction, at stamp) error {
	t := parts[0]
	tick := t.tick
	parts = slices.DeleteFunc(parts, func(p *transaction) bool { return p.changes == 0 })
	if c.position = at.end; len(parts) == 0 && !tick {
		return nil
	}
	c.clock, c.prompt = replication.Now(), c.prompt || tick
	if t.bare {
		return t.scan(0, 1, func(_ int, r record) error { return c.record(t, r, at.end) })
	}
	next := t.begin
	if at.merged {
		// Records take odd positions, as the ends of transactions are even. If a record had the position at which Debezium has stopped, at the end of an
		// earlier transaction, Debezium before 3.7 would skip the records before it.
		next = at.commit - 1
		for _, p := range parts {
			next -= wal.LSN(2 * p.records)
		}
	}
	b := binary.BigEndian.AppendUint64(append(c.head(next, 21), 'B'), uint64(at.commit))
	c.buffer = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, t.time), t.xid)
	err := interleave(parts, func(p *transaction, r record) error {
		if at.merged {
			r.lsn, next = next, next+2
		}
		return c.record(p, r, r.lsn)
	})
	if err != nil {
		return err
	}
	b = binary.BigEndian.AppendUint64(append(c.head(at.end, 26), 'C', 0), uint64(at.commit))
	c.buffer, c.announced = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(at.end)), t.time), at.end
	return nil
}

func (c *consumer) record(t *transaction, r record, at wal.LSN) error {
	switch r.kind {
	case 'T':
		relations := t.truncates[r.index].relations
		for _, relation := range relations {
			c.describe(relation)
		}
		c.buffer = append(binary.BigEndian.AppendUint32(append(c.head(at, 6+4*len(relations)), 'T'), uint32(len(relations))), r.body...)
		for _, relation := range relations {
			c.buffer = binary.BigEndian.AppendUint32(c.buffer, relation.oid)
		}
	case 'M': // flags, position, the rest
		c.buffer = append(binary.BigEndian.AppendUint64(append(c.head(at, 1+len(r.body)), 'M', r.body[0]), uint64(at)), r.body[9:]...)
	case 'O':
		c.buffer = append(append(c.head(at, 1+len(r.body)), 'O'), r.body...)
	default:
		relation := t.relations[r.index]
		c.describe(relation)
		c.buffer = append(binary.BigEndian.AppendUint32(append(c.head(at, 5+len(r.body)), r.kind), relation.oid), r.body...)
	}
	if len(c.buffer) < flushBytes {
		return nil
	}
	defer c.silence.Reset(silenceMax)
	return c.write()
}

// describe tells the consumer about a table, if its shard has described it anew, or if the consumer has another description from another shard.
func (c *consumer) describe(r *relation) {
	itself := r.messages[len(r.messages)-1]
	if r.described && bytes.Equal(c.relations[r.oid], itself) {
		return
	}
	for _, m := range r.messages {
		c.buffer = append(c.head(0, len(m)), m...)
	}
	r.described, c.relations[r.oid] = true, itself
}

// flush sends what was written, and a keepalive if one is due. No transaction may be half written.
func (c *consumer) flush() error {
	if idle := time.Since(c.askedAt) > keepaliveEvery; c.asks.Swap(false) || c.position > c.announced || c.prompt || idle {
		c.buffer = replication.AppendKeepalive(c.buffer, c.position, c.prompt || idle)
		if c.announced, c.prompt = c.position, false; idle {
			c.askedAt = time.Now()
		}
	}
	return c.write()
}

func (c *consumer) write() error {
	c.out.Write(c.buffer)
	if c.buffer = c.buffer[:0]; cap(c.buffer) > 4*flushBytes {
		c.buffer = nil
	}
	if err := c.out.Flush(); err != nil {
		return err
	}
	return c.taken()
}
