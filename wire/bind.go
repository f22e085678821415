package wire

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// Bind is a Bind message, decoded as far as routing needs it: the router reads parameter values from it. It shares
// the memory of the body.
type Bind struct {
	Portal, Statement string
	Rest              []byte // the part of the body after the names, as far as it was given
	Types             []byte // OIDs of the declared parameter types, 4 bytes each; the caller sets them
	Missed            bool   // Param was asked for a parameter that is beyond the given part of the body
	ParamMissing      bool   // Param was asked for a parameter that the client has not sent

	formats []byte // 2 bytes each
	count   int
	values  []byte // begins with the length of the first value

	asked, askedAt int // the parameter that Param has found last, and its position in values: most callers go from one to the next
}

// ParseBind decodes the body of a Bind message. body may be only the first part of it: parameters beyond its end are
// then reported as missing.
func ParseBind(body []byte) (b Bind, err error) {
	if b.Portal, body, err = String(body); err != nil {
		return b, err
	}
	if b.Statement, body, err = String(body); err != nil {
		return b, err
	}
	b.Rest = body
	if len(body) < 2 {
		return b, fmt.Errorf("%w: Bind without formats", ErrMalformed)
	}
	n := int(binary.BigEndian.Uint16(body))
	if len(body) < 2+2*n+2 {
		return b, fmt.Errorf("%w: formats of Bind", ErrMalformed)
	}
	b.formats, body = body[2:2+2*n], body[2+2*n:]
	b.count, b.values = int(binary.BigEndian.Uint16(body)), body[2:]
	if n > 1 && n != b.count {
		return b, fmt.Errorf("%w: Bind has %d formats for %d parameters", ErrMalformed, n, b.count)
	}
	return b, nil
}

// Count returns the number of parameters.
func (b *Bind) Count() int { return b.count }

// Param returns parameter i, from 0. ok is false if there is no such parameter, or if it is beyond the given part of
// the body.
func (b *Bind) Param(i int) (value []byte, binaryFormat, null, ok bool) {
	if i < 0 || i >= b.count {
		b.ParamMissing = true
		return nil, false, false, false
	}
	if i < b.asked {
		b.asked, b.askedAt = 0, 0
	}
	p, format := b.values[b.askedAt:], b.isBinary(i)
	for ; ; b.asked++ {
		b.askedAt = len(b.values) - len(p)
		if len(p) < 4 {
			b.Missed = true
			return nil, false, false, false
		}
		n := int(int32(binary.BigEndian.Uint32(p)))
		p = p[4:]
		if null = n < 0; null {
			n = 0
		}
		if n > len(p) {
			b.Missed = true
			return nil, false, false, false
		}
		if i == b.asked {
			value = p[:n]
			break
		}
		p = p[n:]
	}
	return value, format, null, true
}

// isBinary reports whether parameter i is in binary format.
func (b *Bind) isBinary(i int) bool {
	switch len(b.formats) / 2 {
	case 0:
		return false
	case 1:
		return b.formats[1] == 1
	default:
		return 2*i+1 < len(b.formats) && b.formats[2*i+1] == 1
	}
}

// ParamType returns the OID of the declared type of parameter i, 0 if none was declared.
func (b *Bind) ParamType(i int) uint32 {
	if i < 0 || 4*i+4 > len(b.Types) {
		return 0
	}
	return binary.BigEndian.Uint32(b.Types[4*i:])
}

// ResultFormats returns the part of Rest after the parameters, which has the result formats. ok is false if the given
// part of the body ends before it.
func (b *Bind) ResultFormats() (formats []byte, ok bool) {
	p := b.values
	for range b.count {
		if len(p) < 4 {
			return nil, false
		}
		n := int(int32(binary.BigEndian.Uint32(p)))
		p = p[4:]
		if n > len(p) {
			return nil, false
		}
		if n > 0 {
			p = p[n:]
		}
	}
	return p, true
}

// Subset appends to dst the Rest of a Bind that has only the parameters with these numbers, in this order.
func (b *Bind) Subset(dst []byte, params []int) ([]byte, error) {
	formats, ok := b.ResultFormats()
	if !ok {
		return nil, fmt.Errorf("%w: Bind is shorter than its parameters", ErrMalformed)
	}
	if len(b.formats) > 2 {
		dst = binary.BigEndian.AppendUint16(dst, uint16(len(params)))
		for _, i := range params {
			dst = append(dst, b.formats[2*i:2*i+2]...)
		}
	} else {
		dst = binary.BigEndian.AppendUint16(dst, uint16(len(b.formats)/2))
		dst = append(dst, b.formats...)
	}
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(params)))
	for _, i := range params {
		value, _, null, ok := b.Param(i)
		if !ok {
			return nil, fmt.Errorf("%w: Bind lacks parameter %d", ErrMalformed, i+1)
		}
		dst = appendValue(dst, value, null)
	}
	return append(dst, formats...), nil
}

// With appends to dst the Rest of a Bind. The Bind has the parameters with the numbers in params, in this order, then
// the values in more, in binary format (nil for NULL), and results as its result formats.
func (b *Bind) With(dst []byte, params []int, more [][]byte, results []byte) ([]byte, error) {
	return b.with(dst, params, more, 1, results)
}

// WithTexts is With for values in text format.
func (b *Bind) WithTexts(dst []byte, params []int, more [][]byte, results []byte) ([]byte, error) {
	return b.with(dst, params, more, 0, results)
}

func (b *Bind) with(dst []byte, params []int, more [][]byte, moreFormat uint16, results []byte) ([]byte, error) {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(params)+len(more)))
	for _, i := range params {
		format := uint16(0)
		if b.isBinary(i) {
			format = 1
		}
		dst = binary.BigEndian.AppendUint16(dst, format)
	}
	for range more {
		dst = binary.BigEndian.AppendUint16(dst, moreFormat)
	}
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(params)+len(more)))
	for _, i := range params {
		value, _, null, ok := b.Param(i)
		if !ok {
			return nil, fmt.Errorf("%w: Bind lacks parameter %d", ErrMalformed, i+1)
		}
		dst = appendValue(dst, value, null)
	}
	for _, value := range more {
		dst = appendValue(dst, value, value == nil)
	}
	return append(dst, results...), nil
}

func appendValue(dst, value []byte, null bool) []byte {
	if null {
		return binary.BigEndian.AppendUint32(dst, ^uint32(0))
	}
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
}

// AppendBind appends Bind with these names of portal and statement. rest is the part of the body after the names.
func AppendBind(dst []byte, portal, statement string, rest []byte) []byte {
	dst, at := open(dst, 'B')
	dst = cstring(cstring(dst, portal), statement)
	return closeAt(append(dst, rest...), at)
}

// AppendBindHead appends the head and the names of a Bind. The caller then sends the rest of the body, which must
// have rest bytes.
func AppendBindHead(dst []byte, portal, statement string, rest int) []byte {
	dst = append(dst, 'B')
	dst = binary.BigEndian.AppendUint32(dst, uint32(4+len(portal)+1+len(statement)+1+rest))
	return cstring(cstring(dst, portal), statement)
}

// OIDFirstOwn is the first OID of objects that do not come with PostgreSQL. These OIDs differ between servers.
const OIDFirstOwn = 16384

// Portable returns a copy of a list of types, 4 bytes each, with 0 (unspecified) for types that users have created.
func Portable(types []byte) []byte {
	types = slices.Clone(types)
	for i := 0; i+4 <= len(types); i += 4 {
		if oid := types[i : i+4]; binary.BigEndian.Uint32(oid) >= OIDFirstOwn {
			clear(oid)
		}
	}
	return types
}

// TypesOfFields returns the type of each field.
func TypesOfFields(fields []Field) []uint32 {
	types := make([]uint32, len(fields))
	for i, f := range fields {
		types[i] = f.Type
	}
	return types
}
