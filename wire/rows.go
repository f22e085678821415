package wire

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
)

// Field is a column of a RowDescription that the proxy makes itself. Its format is text.
type Field struct {
	Name string
	Type uint32 // OID
}

// The OIDs of the types in the proxy's own rows.
const (
	OIDBytea = 17
	OIDText  = 25
	OIDInt8  = 20

	OIDVarchar = 1043

	OIDByteaArray = 1001
	OIDTextArray  = 1009
)

// RowDescription returns the columns in the body of a RowDescription.
func RowDescription(body []byte) ([]Field, error) {
	if len(body) < 2 {
		return nil, fmt.Errorf("%w: RowDescription without a count", ErrMalformed)
	}
	fields := make([]Field, binary.BigEndian.Uint16(body))
	body = body[2:]
	for i := range fields {
		name, rest, err := String(body)
		if err != nil || len(rest) < 18 {
			return nil, fmt.Errorf("%w: RowDescription ends early", ErrMalformed)
		}
		fields[i] = Field{Name: strings.Clone(name), Type: binary.BigEndian.Uint32(rest[6:])}
		body = rest[18:]
	}
	return fields, nil
}

// SameColumns reports whether two messages, each RowDescription or NoData, describe columns with the same names,
// types and modifiers. sameType compares the OIDs of types.
func SameColumns(a, b []byte, sameType func(a, b uint32) bool) bool {
	if len(a) < 7 || len(b) < 7 || a[0] != 'T' || b[0] != 'T' {
		return len(a) > 0 && len(b) > 0 && a[0] == b[0]
	}
	if !bytes.Equal(a[5:7], b[5:7]) {
		return false
	}
	a, b = a[7:], b[7:]
	for len(a) > 0 && len(b) > 0 {
		x, y := bytes.IndexByte(a, 0)+1, bytes.IndexByte(b, 0)+1
		if x == 0 || len(a) < x+18 || !bytes.Equal(a[:x], b[:y]) || len(b) < y+18 {
			return false
		}
		a, b = a[x:], b[y:]
		if !sameType(binary.BigEndian.Uint32(a[6:]), binary.BigEndian.Uint32(b[6:])) || !bytes.Equal(a[12:16], b[12:16]) {
			return false
		}
		a, b = a[18:], b[18:]
	}
	return len(a) == len(b)
}

// Relabel returns the description head with the formats of m. Both are RowDescription messages. If the types of their
// columns differ, Relabel returns m unchanged.
func Relabel(m, head []byte) []byte {
	of, err := RowDescription(m[5:])
	if err != nil {
		return m
	}
	sameType := func(a, b Field) bool { return a.Type == b.Type }
	if other, err := RowDescription(head[5:]); err != nil || !slices.EqualFunc(of, other, sameType) {
		return m
	}
	out := slices.Clone(head)
	from, to := m[7:], out[7:]
	for range of {
		from, to = from[bytes.IndexByte(from, 0)+1:], to[bytes.IndexByte(to, 0)+1:]
		copy(to[16:18], from[16:18])
		from, to = from[18:], to[18:]
	}
	return out
}

// WithFormats gives the columns of the RowDescription m the result formats of a Bind, in place. It leaves any other message as it is.
func WithFormats(m, formats []byte) []byte {
	fields, err := RowDescription(m[5:])
	if err != nil || len(formats) != 4 && len(formats) != 2+2*len(fields) {
		return m
	}
	rest, codes := m[7:], formats[2:]
	for i := range fields {
		rest = rest[bytes.IndexByte(rest, 0)+1:]
		copy(rest[16:18], codes[2*i%len(codes):])
		rest = rest[18:]
	}
	return m
}

// DataRow returns copies of the values in the body of a DataRow in text format. NULL becomes "".
func DataRow(body []byte) ([]string, error) { return DataRowWith(body, "") }

// DataRowWith is DataRow with a text for NULL.
func DataRowWith(body []byte, null string) ([]string, error) {
	if len(body) < 2 {
		return nil, fmt.Errorf("%w: DataRow without a count", ErrMalformed)
	}
	row := make([]string, binary.BigEndian.Uint16(body))
	body = body[2:]
	for i := range row {
		if len(body) < 4 {
			return nil, fmt.Errorf("%w: DataRow ends early", ErrMalformed)
		}
		n := int(int32(binary.BigEndian.Uint32(body)))
		body = body[4:]
		if n < 0 {
			row[i] = null
			continue
		}
		if n > len(body) {
			return nil, fmt.Errorf("%w: DataRow ends early", ErrMalformed)
		}
		row[i], body = string(body[:n]), body[n:]
	}
	return row, nil
}

// AppendRowDescription appends RowDescription of text-format columns.
func AppendRowDescription(dst []byte, fields []Field) []byte {
	dst, at := open(dst, 'T')
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(fields)))
	for _, f := range fields {
		size := int16(-1)
		if f.Type == OIDInt8 {
			size = 8
		}
		dst = cstring(dst, f.Name)
		dst = binary.BigEndian.AppendUint32(dst, 0)            // table
		dst = binary.BigEndian.AppendUint16(dst, 0)            // column
		dst = binary.BigEndian.AppendUint32(dst, f.Type)       // type
		dst = binary.BigEndian.AppendUint16(dst, uint16(size)) // size of the type
		dst = binary.BigEndian.AppendUint32(dst, ^uint32(0))   // type modifier: none
		dst = binary.BigEndian.AppendUint16(dst, 0)            // format: text
	}
	return closeAt(dst, at)
}

// AppendDataRow appends DataRow of text values.
func AppendDataRow(dst []byte, values ...string) []byte {
	dst, at := open(dst, 'D')
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(values)))
	for _, v := range values {
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(v)))
		dst = append(dst, v...)
	}
	return closeAt(dst, at)
}
