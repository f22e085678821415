package changes

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync/atomic"

	"shardproxy/shard/marker"
	"shardproxy/wire/wal"
)

const (
	chunkBytes = 256 << 10 // a transaction writes its records to disk in chunks of this size
	fileBytes  = 64 << 20  // then a source begins another file, so that the old one can go
	recordHead = 1 + 8 + 4 + 4
	txBytes    = 256 // bytes that a transaction counts in addition to its records
)

// transaction is what a consumer may get of one transaction of a shard. A source fills it, and then hands it to its run.
type transaction struct {
	begin, last wal.LSN // of its first and last record, hidden ones included
	commit, end wal.LSN // where its commit record begins and ends
	time        uint64
	xid         uint32
	bare        bool // this is no transaction, but one logical message outside of all

	tick  bool          // the transaction is sent even without changes
	after marker.Marker // of kind After, or zero
	part  marker.Marker // of kind Decides or Part, or zero

	relations        []*relation // records refer to them by index
	records, changes int         // an origin is a record, but no change
	inserts, deletes int
	truncates        []truncation

	size   int
	chunks []chunk // the older records
	buffer []byte  // the latest ones

	source *source
	joint  *joint // nil if no other shard has a part
	sent   bool   // it was sent together with the deciding part
}

// truncation is the number of a record that truncates, with its tables.
type truncation struct {
	record    int
	relations []*relation
}

// record is one message of pgoutput.
type record struct {
	kind  byte
	lsn   wal.LSN
	index uint32 // of a row: its table in transaction.relations. Of a truncation: its place in transaction.truncates
	body  []byte // what follows the kind, and the tables
}

type chunk struct {
	file   *spillFile
	offset int64
	size   int
}

// spillFile is a temporary file without a name. The last user closes it.
type spillFile struct {
	*os.File
	size  int64
	users atomic.Int32
}

func (f *spillFile) release() {
	if f != nil && f.users.Add(-1) == 0 {
		_ = f.Close()
	}
}

// spiller has the file to which the transactions of a source write.
type spiller struct{ file *spillFile }

func (s *spiller) write(data []byte) (chunk, error) {
	if s.file == nil || s.file.size > fileBytes {
		file, err := os.CreateTemp("", "shardproxy-changes-")
		if err != nil {
			return chunk{}, err
		}
		os.Remove(file.Name())
		s.file.release()
		s.file = &spillFile{File: file}
		s.file.users.Add(1)
	}
	c := chunk{s.file, s.file.size, len(data)}
	if _, err := s.file.Write(data); err != nil {
		return chunk{}, err
	}
	s.file.size += int64(len(data))
	s.file.users.Add(1)
	return c, nil
}

func (t *transaction) add(r record, to *spiller) error {
	b := binary.BigEndian.AppendUint64(append(t.buffer, r.kind), uint64(r.lsn))
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, r.index), uint32(len(r.body)))
	t.buffer = append(b, r.body...)
	t.size += recordHead + len(r.body)
	t.records++
	if r.kind != 'O' {
		t.changes++
	}
	if len(t.buffer) < chunkBytes {
		return nil
	}
	return t.spill(to)
}

// spill moves the records in memory to disk.
func (t *transaction) spill(to *spiller) error {
	if len(t.buffer) == 0 {
		return nil
	}
	c, err := to.write(t.buffer)
	if err != nil {
		return fmt.Errorf("writing a large transaction to the proxy's temporary folder: %w", err)
	}
	t.chunks, t.buffer = append(t.chunks, c), t.buffer[:0]
	return nil
}

// scan calls f with the records whose numbers are from up to, but not including, to. A record is valid during the call.
func (t *transaction) scan(from, to int, f func(n int, r record) error) error {
	var read []byte
	for i, n := 0, 0; i <= len(t.chunks) && n < to; i++ {
		data := t.buffer
		if i < len(t.chunks) {
			c := t.chunks[i]
			if cap(read) < c.size {
				read = make([]byte, c.size, c.size+c.size/8)
			}
			data = read[:c.size]
			if _, err := c.file.ReadAt(data, c.offset); err != nil {
				return fmt.Errorf("reading a large transaction from the proxy's temporary folder: %w", err)
			}
		}
		for ; len(data) > 0 && n < to; n++ {
			end := recordHead + int(binary.BigEndian.Uint32(data[13:]))
			if n >= from {
				if err := f(n, record{
					data[0], wal.LSN(binary.BigEndian.Uint64(data[1:])), binary.BigEndian.Uint32(data[9:]), data[recordHead:end],
				}); err != nil {
					return err
				}
			}
			data = data[end:]
		}
	}
	return nil
}

func (t *transaction) release() {
	for _, c := range t.chunks {
		c.file.release()
	}
	t.chunks, t.buffer = nil, nil
}
