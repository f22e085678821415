package pgoutput

import (
	"encoding/binary"
	"errors"
	"fmt"

	"shardproxy/wire/wal"
)

// The messages of protocol version 1. Byte slices point into the message.
type (
	// Begin begins a transaction.
	Begin struct {
		CommitLSN wal.LSN // position at which the commit record begins
		XID       uint32
	}
	// Commit ends a transaction.
	Commit struct{ EndLSN wal.LSN } // position at which the commit record ends
	// Message comes from pg_logical_emit_message.
	Message struct{ Prefix, Content []byte }
	// Truncate empties tables.
	Truncate struct{ Relations []uint32 }
	// Relation describes a table, before the first change of it and after each change of its definition.
	Relation struct {
		Relation     uint32
		Schema, Name string
		Identity     byte // pg_class.relreplident
		Columns      []Column
	}
	// Column is a column of a Relation.
	Column struct {
		Name     string
		TypeOID  uint32
		Modifier uint32
		Identity bool // part of the replica identity
	}
	// Row is an insert (I), update (U) or delete (D). OldKind says what Old has: K: only the replica identity, other
	// columns are NULL; O: the whole row; 0: there is no old row.
	Row struct {
		Kind     byte
		Relation uint32
		OldKind  byte
		Old, New []Datum
	}
)

// Datum is one column of a tuple.
type Datum struct {
	Value     []byte // in text, or binary if the stream was started so; nil for NULL
	Unchanged bool   // a TOAST value that the update has not changed, and that was not sent
}

var errShort = errors.New("pgoutput: the message is cut off")

// Decode reads one message. It returns nil for the messages Type and Origin.
func Decode(data []byte) (any, error) {
	if len(data) == 0 {
		return nil, errShort
	}
	r := reader{data: data[1:]}
	var m any
	switch data[0] {
	case 'B':
		b := Begin{CommitLSN: wal.LSN(r.uint64())}
		r.skip(8)
		b.XID = r.uint32()
		m = b
	case 'C':
		r.skip(1 + 8)
		m = Commit{wal.LSN(r.uint64())}
	case 'R':
		m = r.relation()
	case 'I', 'U', 'D':
		m = r.row(data[0])
	case 'T':
		m = r.truncate()
	case 'M':
		r.skip(1 + 8)
		m = Message{r.text(), r.bytes(int(r.uint32()))}
	case 'Y', 'O':
		return nil, nil
	default:
		return nil, fmt.Errorf("pgoutput: unknown message %q", data[0])
	}
	return m, r.err
}

// reader reads a message field by field. After the first failure, all further fields are zero.
type reader struct {
	data []byte
	err  error
}

func (r *reader) bytes(n int) []byte {
	if n < 0 || n > len(r.data) {
		r.data, r.err = nil, errShort
		return nil
	}
	b := r.data[:n:n]
	r.data = r.data[n:]
	return b
}

func (r *reader) skip(n int) { r.bytes(n) }

func (r *reader) byte() byte {
	if b := r.bytes(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) uint16() uint16 {
	if b := r.bytes(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *reader) uint32() uint32 {
	if b := r.bytes(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (r *reader) uint64() uint64 {
	if b := r.bytes(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// text reads a text that ends with a zero byte.
func (r *reader) text() []byte {
	for i, c := range r.data {
		if c == 0 {
			return r.bytes(i + 1)[:i]
		}
	}
	r.data, r.err = nil, errShort
	return nil
}

func (r *reader) relation() Relation {
	m := Relation{Relation: r.uint32(), Schema: string(r.text()), Name: string(r.text())}
	if m.Schema == "" {
		m.Schema = "pg_catalog" // pgoutput sends an empty name for pg_catalog
	}
	m.Identity = r.byte()
	n := int(r.uint16())
	for range n {
		c := Column{Identity: r.byte()&1 != 0, Name: string(r.text()), TypeOID: r.uint32()}
		c.Modifier = r.uint32()
		m.Columns = append(m.Columns, c)
	}
	return m
}

func (r *reader) row(kind byte) Row {
	m := Row{Kind: kind, Relation: r.uint32()}
	part := r.byte()
	if part == 'K' || part == 'O' {
		m.OldKind, m.Old = part, r.tuple()
		if kind == 'D' {
			return m
		}
		part = r.byte()
	}
	if part != 'N' {
		r.err = fmt.Errorf("pgoutput: unexpected part %q of a row", part)
		return m
	}
	m.New = r.tuple()
	return m
}

func (r *reader) tuple() []Datum {
	tuple := make([]Datum, r.uint16())
	for i := range tuple {
		switch kind := r.byte(); kind {
		case 'n':
		case 'u':
			tuple[i].Unchanged = true
		case 't', 'b':
			tuple[i].Value = r.bytes(int(r.uint32()))
		default:
			if r.err == nil {
				r.err = fmt.Errorf("pgoutput: unexpected kind %q of a column", kind)
			}
			return nil
		}
	}
	return tuple
}

func (r *reader) truncate() Truncate {
	n := int(r.uint32())
	r.skip(1)
	var m Truncate
	for range n {
		if r.err != nil {
			break
		}
		m.Relations = append(m.Relations, r.uint32())
	}
	return m
}

// Append writes the message that Decode has read.
func (m *Relation) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint32(append(dst, 'R'), m.Relation)
	dst = append(append(append(append(dst, m.Schema...), 0), m.Name...), 0, m.Identity)
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(m.Columns)))
	for _, c := range m.Columns {
		flags := byte(0)
		if c.Identity {
			flags = 1
		}
		dst = append(append(append(dst, flags), c.Name...), 0)
		dst = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(dst, c.TypeOID), c.Modifier)
	}
	return dst
}
