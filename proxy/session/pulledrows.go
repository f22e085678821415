package session

import (
	"encoding/binary"
	"strings"

	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// PulledRows holds the rows that shards have given for one input, column by column. A column is stored as the elements
// of an array in binary format: 4 bytes of length (-1 for NULL), then the value. That is its text, or for a bytea its
// bytes (see asBytes).
type PulledRows struct {
	Shards  []topology.ShardID // the shards that give rows
	Columns [][]byte
	Rows    int
	Gives   string // what the rows are, for error messages: router.Input.Gives
	Bounds  *PullBounds

	// Spill, if set, takes the rows that have come so far before the next one would exceed Bounds. Then they are dropped, and Bounds counts from zero.
	Spill func() error
}

// PullBounds limits the rows and bytes that a statement collects, over all its inputs.
type PullBounds struct {
	rows, RowsMax   int
	Bytes, BytesMax int
	Full            bool // a limit was exceeded: further rows are dropped
}

// Exceeded gives the error for the limit that was exceeded, with advice to need less. gives says what the rows are.
func (b *PullBounds) Exceeded(gives string) error {
	e := wire.Errorf(wire.CodeOutOfMemory, "this statement needs more than %d rows of the shards at one place", b.RowsMax).
		WithHint("Add a condition on the rows, or raise limits.finish_rows.")
	if b.Bytes > b.BytesMax {
		e = wire.Errorf(wire.CodeOutOfMemory, "this statement needs more than %d bytes of the shards at one place", b.BytesMax).
			WithHint("Add a condition on the rows, or raise limits.finish_bytes.")
	}
	e.Detail = "These are " + gives + "."
	switch gives {
	case router.GivesRows:
		e.Hint += ` Rows that are ordered by numbers, times or texts with COLLATE "C" are not collected.`
	case router.GivesGroups:
		e.Hint += " Groups are not collected where the shard key is in GROUP BY."
	}
	return e
}

// Literals gives each column as an SQL literal of a text array, and removes the column from p to save memory. columns
// says how many there are: without any row p does not know.
func (p *PulledRows) Literals(columns int) []string {
	list := make([]string, columns)
	for i := range list {
		var text strings.Builder
		text.WriteString("'{")
		if i < len(p.Columns) {
			for n, left := 0, p.Columns[i]; len(left) > 0; n++ {
				comma(&text, n)
				writeElement(&text, Element(&left))
			}
			p.Columns[i] = nil
		}
		text.WriteString("}'")
		list[i] = text.String()
	}
	return list
}

// AppendText adds a row with one column.
func (p *PulledRows) AppendText(text []byte) {
	if p.Columns == nil {
		p.Columns = make([][]byte, 1)
	}
	p.Columns[0] = append(binary.BigEndian.AppendUint32(p.Columns[0], uint32(len(text))), text...)
	p.Rows++
}

// ByShard counts the rows by shard. The last column of each row holds the number of the shard that gave it.
func (p *PulledRows) ByShard() map[topology.ShardID]int {
	count := map[topology.ShardID]int{}
	if p.Rows > 0 {
		column := p.Columns[len(p.Columns)-1]
		for range p.Rows {
			count[ShardOf(Element(&column))]++
		}
	}
	return count
}

// Add adds the row of a DataRow message without its head. The first row above a limit gives an error, further rows are
// dropped.
func (p *PulledRows) Add(body []byte) error {
	b := p.Bounds
	if b.Full {
		return nil
	}
	if p.Spill != nil && p.Rows > 0 && (b.Bytes+len(body) > b.BytesMax || b.rows >= b.RowsMax) {
		if err := p.Spill(); err != nil {
			b.Full = true
			return err
		}
		p.Columns, p.Rows, b.Bytes, b.rows = nil, 0, 0, 0
	}
	p.Rows++
	b.rows++
	if b.Bytes += len(body); b.Bytes > b.BytesMax || b.rows > b.RowsMax {
		b.Full = true
		p.Columns = nil
		return b.Exceeded(p.Gives)
	}
	if len(body) < 2 {
		return wire.ErrMalformed
	}
	n := int(binary.BigEndian.Uint16(body))
	body = body[2:]
	if p.Columns == nil {
		p.Columns = make([][]byte, n)
	}
	if n != len(p.Columns) {
		return wire.Errorf(wire.CodeInternalError, "shards give rows of %d and of %d columns", n, len(p.Columns)).
			WithHint("Compare the tables of the shards.")
	}
	for i := range n {
		if len(body) < 4 {
			return wire.ErrMalformed
		}
		size := int(int32(binary.BigEndian.Uint32(body)))
		size = 4 + max(size, 0)
		if size > len(body) {
			return wire.ErrMalformed
		}
		p.Columns[i] = append(p.Columns[i], body[:size]...)
		body = body[size:]
	}
	return nil
}

// Arrays gives each column as a text[] in binary format, and removes the column from p to save memory. overRows changes
// the type for columns of bytea. columns says how many there are: without any row p does not know.
func (p *PulledRows) Arrays(columns int) [][]byte {
	list := make([][]byte, columns)
	for i := range list {
		var elements []byte
		dimensions, nulls := uint32(1), uint32(1) // nulls: the array may contain NULL
		if i < len(p.Columns) {
			elements = p.Columns[i]
		}
		if p.Rows == 0 {
			dimensions = 0
		}
		a := make([]byte, 0, 20+len(elements))
		a = binary.BigEndian.AppendUint32(a, dimensions)
		a = binary.BigEndian.AppendUint32(a, nulls)
		a = binary.BigEndian.AppendUint32(a, wire.OIDText)
		if p.Rows > 0 {
			a = binary.BigEndian.AppendUint32(a, uint32(p.Rows))
			a = binary.BigEndian.AppendUint32(a, 1)
			if i < len(p.Columns) {
				p.Columns[i] = nil
			}
		}
		list[i] = append(a, elements...)
	}
	return list
}

// Append adds a row. Each element has its length in front, as element returns it.
func (p *PulledRows) Append(elements ...[]byte) {
	if p.Columns == nil {
		p.Columns = make([][]byte, len(elements))
	}
	for i, e := range elements {
		p.Columns[i] = append(p.Columns[i], e...)
	}
	p.Rows++
}

func comma(text *strings.Builder, n int) {
	if n > 0 {
		text.WriteByte(',')
	}
}

// writeElement writes an element of an array into an SQL literal. v has 4 bytes of length in front.
func writeElement(text *strings.Builder, v []byte) {
	if int32(binary.BigEndian.Uint32(v)) < 0 {
		text.WriteString("NULL")
		return
	}
	text.WriteByte('"')
	for _, b := range v[4:] {
		switch b {
		case '"', '\\':
			text.WriteByte('\\')
		case '\'':
			text.WriteByte('\'')
		}
		text.WriteByte(b)
	}
	text.WriteByte('"')
}

// Element removes the first element from a column of pulled rows, and returns it: 4 bytes of length (-1 for NULL), then
// the value.
func Element(column *[]byte) []byte {
	size := 4 + max(int(int32(binary.BigEndian.Uint32(*column))), 0)
	e := (*column)[:size]
	*column = (*column)[size:]
	return e
}

// ShardOf reads the shard's number from an array element.
func ShardOf(e []byte) topology.ShardID { return topology.ShardID(ParseUint(string(e[4:]))) }

// PlainResult is the list of result formats in a Bind message that asks for text.
var PlainResult = []byte{0, 0}

// KeyColumns gives the columns in a detail of PostgreSQL such as "Key (a, b)=(1, 2) already exists."
func KeyColumns(detail string) []string {
	_, list, _ := strings.Cut(detail, "(")
	list, _, _ = strings.Cut(list, ")=(")
	columns := strings.Split(list, ", ")
	for i, c := range columns {
		columns[i] = strings.ReplaceAll(strings.Trim(c, `"`), `""`, `"`)
	}
	return columns
}

// RowKey gives the hash of the shard key that an entry has of its row. null says that the row has none.
func RowKey(entries *topology.Table, key string, null bool) (topology.KeyHash, error) {
	if null {
		return topology.NullKey, nil
	}
	column := entries.Columns[1]
	hash, state := shardkey.HashParam(topology.KeyTypeOf(column.Type), []byte(key), false, 0, shardkey.Into(&column))
	if state != shardkey.OK {
		return 0, shardkey.ValueError(state)
	}
	return hash, nil
}
