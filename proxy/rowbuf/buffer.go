// Package rowbuf holds rows that travel from shards through the proxy to other shards, within limits.
//
//	DataRow ──Add──► Buffer, column by column ──Arrays──► one parameter of Bind for each column
//	                    │                 ▲
//	                    └──► Spool ──Pages┘  ──AppendCSV──► the data of COPY
package rowbuf

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router"
	"shardproxy/wire"
)

// Buffer holds rows column by column. A column is stored as the elements of an array in binary format: 4 bytes of length (-1 for NULL), then the value.
type Buffer struct {
	Columns [][]byte
	Rows    int
	Gives   string  // what the rows are, for error messages
	Bounds  *Bounds // only Add needs them
	Added   Count   // all that Add has taken, also before a Spill

	// Spill, if set, takes the rows that have come so far before the next one would exceed Bounds. Then they are dropped, and Bounds counts from zero.
	Spill func() error

	arms  []Arm  // see Union
	pages []page // the first rows, if Columns lacks them: see Bounds.Spool
	held  int    // bytes that Add has put into Columns
}

// Arm is a Buffer that takes some rows of a router.Union, with its number of columns.
type Arm struct {
	*Buffer
	Width int
}

// Union returns a Buffer for the rows of a router.Union. It keeps none: Add passes each to its arm.
func Union(arms []Arm) *Buffer {
	return &Buffer{Gives: arms[0].Gives, Bounds: arms[0].Bounds, arms: arms}
}

// Small returns a Buffer for the answer to a question of the proxy. Such rows do not count against the limits of a statement.
func Small() *Buffer {
	return &Buffer{Bounds: &Bounds{RowsMax: math.MaxInt, BytesMax: 64 << 20}, Gives: "answers to a question of the proxy"}
}

// Bounds limits the rows and bytes that a statement collects, over all its buffers.
type Bounds struct {
	rows, RowsMax   int
	Bytes, BytesMax int
	Full            bool // a limit was exceeded: further rows are dropped

	// Spool, if set, takes the rows that a Buffer should not keep in memory. Then these limits apply in place of the others.
	Spool                     *Spool
	RowsSpooled, BytesSpooled int
}

// FitMemory reports whether all rows may be in memory at the same time.
func (b *Bounds) FitMemory() bool { return b.rows <= b.RowsMax && b.Bytes <= b.BytesMax }

func (b *Bounds) limits() (rows, bytes int) {
	if b.Spool != nil {
		return b.RowsSpooled, b.BytesSpooled
	}
	return b.RowsMax, b.BytesMax
}

// Exceeded returns the error for the limit that was exceeded, with advice to need less. gives says what the rows are.
func (b *Bounds) Exceeded(gives string) *wire.Error {
	rows, bytes := b.limits()
	e := wire.Errorf(wire.CodeOutOfMemory, "this statement needs more than %d rows of the shards at one place", rows).
		WithHint("Add a condition on the rows, or raise limits.finish_rows.")
	if b.Bytes > bytes {
		e = wire.Errorf(wire.CodeOutOfMemory, "this statement needs more than %d bytes of the shards at one place", bytes).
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

// Add adds the row of a DataRow message without its head. The first row above a limit gives an error, further rows are dropped.
func (p *Buffer) Add(body []byte) error {
	switch {
	case len(body) < 2:
		return wire.ErrMalformed
	case p.arms != nil:
		return p.addToArm(body[2:])
	}
	return p.add(int(binary.BigEndian.Uint16(body)), body[2:])
}

// addToArm takes the elements of a row of a router.Union.
func (p *Buffer) addToArm(row []byte) error {
	const null = 4 // bytes of an element without a value
	if len(row) < null || int(binary.BigEndian.Uint32(row)) > len(row)-null {
		return wire.ErrMalformed
	}
	number, err := strconv.Atoi(string(Element(&row)[4:]))
	from, to := 0, len(row)
	for i, arm := range p.arms {
		if i < number {
			from += null * arm.Width
		} else if i > number {
			to -= null * arm.Width
		}
	}
	if err != nil || number < 0 || number >= len(p.arms) || from > to {
		return wire.ErrMalformed
	}
	return p.arms[number].add(p.arms[number].Width, row[from:to])
}

// add adds a row of n elements.
func (p *Buffer) add(n int, body []byte) error {
	b, size := p.Bounds, 2+len(body) // as in the message
	if b.Full {
		return nil
	}
	if p.Spill != nil && p.Rows > 0 && (b.Bytes+size > b.BytesMax || b.rows >= b.RowsMax) {
		if err := p.Spill(); err != nil {
			b.Full = true
			return err
		}
		p.Columns, p.Rows, b.Bytes, b.rows = nil, 0, 0, 0
	}
	p.Rows++
	b.rows++
	p.Added.Note(size)
	b.Bytes += size
	if rows, bytes := b.limits(); b.Bytes > bytes || b.rows > rows {
		b.Full = true
		p.Columns = nil
		return b.Exceeded(p.Gives)
	}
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
		size := 4 + max(int(int32(binary.BigEndian.Uint32(body))), 0)
		if size > len(body) {
			return wire.ErrMalformed
		}
		p.Columns[i] = append(p.Columns[i], body[:size]...)
		body = body[size:]
	}
	if p.held += size; b.Spool != nil && p.held > b.Spool.PageBytes {
		return p.writePage()
	}
	return nil
}

// Append adds a row of elements.
func (p *Buffer) Append(elements ...[]byte) {
	if p.Columns == nil {
		p.Columns = make([][]byte, len(elements))
	}
	for i, e := range elements {
		p.Columns[i] = append(p.Columns[i], e...)
	}
	p.Rows++
}

// AppendText adds a row with one column.
func (p *Buffer) AppendText(text []byte) {
	if p.Columns == nil {
		p.Columns = make([][]byte, 1)
	}
	p.Columns[0] = append(binary.BigEndian.AppendUint32(p.Columns[0], uint32(len(text))), text...)
	p.Rows++
}

// Clone returns a Buffer with the rows that p has now. Both share the memory of these rows, so only one may get further rows.
func (p *Buffer) Clone() *Buffer {
	c := *p
	c.Columns = slices.Clone(p.Columns)
	return &c
}

// Project is Clone for the columns from up to, but not including, to.
func (p *Buffer) Project(from, to int) *Buffer {
	if p.Rows == 0 {
		return &Buffer{}
	}
	return &Buffer{Columns: slices.Clone(p.Columns[from:to]), Rows: p.Rows}
}

// All yields the elements of each row. The list is valid until the next row.
func (p *Buffer) All() iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		left, row := slices.Clone(p.Columns), make([][]byte, len(p.Columns))
		for range p.Rows {
			for i := range left {
				row[i] = Element(&left[i])
			}
			if !yield(row) {
				return
			}
		}
	}
}

// Strings returns the rows as texts. NULL is "".
func (p *Buffer) Strings() (rows [][]string) {
	for row := range p.All() {
		texts := make([]string, len(row))
		for i, e := range row {
			texts[i] = string(e[4:])
		}
		rows = append(rows, texts)
	}
	return rows
}

// Arrays returns each column as a text[] in binary format, and removes the column from p to save memory. columns says how many there are: without any row
// p does not know.
func (p *Buffer) Arrays(columns int) [][]byte {
	list := make([][]byte, columns)
	for i := range list {
		head := []uint32{0, 1, wire.OIDText} // dimensions, whether NULL may occur, the type of the elements
		var elements []byte
		if p.Rows > 0 {
			head = []uint32{1, 1, wire.OIDText, uint32(p.Rows), 1} // and the length and first index of the dimension
			if i < len(p.Columns) {
				elements, p.Columns[i] = p.Columns[i], nil
			}
		}
		a := make([]byte, 0, 4*len(head)+len(elements))
		for _, n := range head {
			a = binary.BigEndian.AppendUint32(a, n)
		}
		list[i] = append(a, elements...)
	}
	return list
}

// Bind returns the body of a Bind message after the names. Its one parameter is the first of Arrays, and it asks for results as text.
func (p *Buffer) Bind() ([]byte, error) {
	bind, err := (&wire.Bind{}).With(nil, nil, p.Arrays(1), []byte{0, 0})
	if err != nil {
		return nil, wire.AsProtocol(err)
	}
	return bind, nil
}

// Literals is Arrays for SQL literals, which do not depend on standard_conforming_strings.
func (p *Buffer) Literals(columns int) []string {
	escape := strings.NewReplacer(`"`, `\\"`, `\`, `\\\\`, `'`, `''`)
	list := make([]string, columns)
	for i := range list {
		var text strings.Builder
		text.WriteString("E'{")
		if i < len(p.Columns) {
			for left, comma := p.Columns[i], ""; len(left) > 0; comma = "," {
				if e := Element(&left); IsNull(e) {
					text.WriteString(comma + "NULL")
				} else {
					text.WriteString(comma + `"` + escape.Replace(string(e[4:])) + `"`)
				}
			}
			p.Columns[i] = nil
		}
		list[i] = text.String() + "}'"
	}
	return list
}

// AppendCSV appends a row as COPY reads it in format CSV. That needs no backslash, which is a part of some characters in some client encodings.
func AppendCSV(dst []byte, row [][]byte, columns []router.Column) []byte {
	for i, e := range row {
		if i > 0 {
			dst = append(dst, ',')
		}
		switch value := e[4:]; {
		case IsNull(e):
		case columns[i].Raw:
			dst = hex.AppendEncode(append(dst, `\x`...), value)
		default:
			dst = append(dst, '"')
			for at := bytes.IndexByte(value, '"'); at >= 0; at = bytes.IndexByte(value, '"') {
				dst, value = append(append(dst, value[:at+1]...), '"'), value[at+1:]
			}
			dst = append(append(dst, value...), '"')
		}
	}
	return append(dst, '\n')
}

// Element removes the first element from a column, and returns it.
func Element(column *[]byte) []byte {
	size := 4 + max(int(int32(binary.BigEndian.Uint32(*column))), 0)
	e := (*column)[:size]
	*column = (*column)[size:]
	return e
}

// Value returns the value of an element, nil for NULL.
func Value(element []byte) []byte {
	if IsNull(element) {
		return nil
	}
	return element[4:]
}

// IsNull reports whether an element is NULL.
func IsNull(element []byte) bool { return element[0] == 0xff }
