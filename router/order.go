package router

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"shardproxy/router/shardkey"
)

// Order compares rows by the binary values of their sort keys, as PostgreSQL does.
type Order []keyOrder

type keyOrder struct {
	compare    func(a, b []byte) int
	desc, null int // -1 or 1: what compare is multiplied with, and where NULL stands before all others
}

// Order gives the order for keys of these types. It gives nil where one of them needs PostgreSQL itself: texts with a collation, ranges, types
// that users have made.
func (m *Merge) Order(keys []Column) Order {
	order := make(Order, len(m.Keys))
	for i, k := range m.Keys {
		compare := comparisons[keys[i].OID]
		if compare == nil || Collated(keys[i].OID) && !slices.Contains(byteCollations, keys[i].Collation) {
			return nil
		}
		order[i] = keyOrder{compare: compare, desc: 1, null: 1}
		if k.Desc {
			order[i].desc = -1
		}
		if k.NullsFirst {
			order[i].null = -1
		}
	}
	return order
}

// byteCollations compare texts byte by byte.
var byteCollations = []string{`"C"`, `"POSIX"`}

// Collated reports whether a type that Order knows is compared by a collation.
func Collated(oid uint32) bool { return oid == shardkey.OIDText || oid == shardkey.OIDVarchar }

// Compare compares the keys of two rows; nil stands for NULL. It looks at the first by keys only, at all where by is 0.
func (o Order) Compare(a, b [][]byte, by int) int {
	if by == 0 {
		by = len(o)
	}
	for i := range o[:by] {
		k := &o[i]
		var c int
		switch {
		case a[i] == nil || b[i] == nil:
			if a[i] == nil && b[i] == nil {
				continue
			}
			if c = k.null; b[i] == nil {
				c = -c
			}
		default:
			c = k.compare(a[i], b[i]) * k.desc
		}
		if c != 0 {
			return c
		}
	}
	return 0
}

// comparisons compare values in the binary format of their types, as the types' default operator classes do.
var comparisons = map[uint32]func(a, b []byte) int{
	16:                  bytes.Compare, // bool
	17:                  bytes.Compare, // bytea
	shardkey.OIDInt8:    compareInts,
	shardkey.OIDInt2:    compareInts,
	shardkey.OIDInt4:    compareInts,
	shardkey.OIDText:    bytes.Compare,
	26:                  bytes.Compare, // oid
	700:                 compareFloats, // float4
	701:                 compareFloats, // float8
	shardkey.OIDVarchar: bytes.Compare,
	1082:                compareInts, // date
	1083:                compareInts, // time
	1114:                compareInts, // timestamp
	1184:                compareInts, // timestamptz
	1700:                compareNumerics,
	shardkey.OIDUUID:    bytes.Compare,
}

// compareInts compares signed integers of the same length. Those of dates and times have their infinities at the ends.
func compareInts(a, b []byte) int {
	if len(a) > 0 && len(b) > 0 && a[0] != b[0] {
		return cmp.Compare(int8(a[0]), int8(b[0]))
	}
	return bytes.Compare(a, b)
}

// compareFloats places NaN above all numbers and equal to itself, and takes 0 and -0 for equal.
func compareFloats(a, b []byte) int {
	x, y := float(a), float(b)
	if x != x || y != y {
		return -cmp.Compare(x, y) // which has NaN below all others
	}
	return cmp.Compare(x, y)
}

func float(value []byte) float64 {
	switch len(value) {
	case 4:
		return float64(math.Float32frombits(binary.BigEndian.Uint32(value)))
	case 8:
		return math.Float64frombits(binary.BigEndian.Uint64(value))
	}
	return math.NaN()
}

// decimal is a numeric as it is sent: digits of base 10,000, the first of which counts 10,000^weight.
type decimal struct {
	rank   int // -1 for -infinity, 0 for numbers, 1 for infinity, 2 for NaN
	sign   int
	weight int
	digits []byte // two bytes each, without zeros at either end
}

func decimalOf(value []byte) (d decimal) {
	if len(value) < 8 {
		return decimal{rank: 2}
	}
	d.weight = int(int16(binary.BigEndian.Uint16(value[2:])))
	d.digits = value[8:]
	switch binary.BigEndian.Uint16(value[4:]) {
	case 0x0000:
		d.sign = 1
	case 0x4000:
		d.sign = -1
	case 0xD000:
		return decimal{rank: 1}
	case 0xF000:
		return decimal{rank: -1}
	default:
		return decimal{rank: 2}
	}
	zero := func(digit []byte) bool { return digit[0] == 0 && digit[1] == 0 }
	for len(d.digits) >= 2 && zero(d.digits) {
		d.digits, d.weight = d.digits[2:], d.weight-1
	}
	for n := len(d.digits); n >= 2 && zero(d.digits[n-2:]); n -= 2 {
		d.digits = d.digits[:n-2]
	}
	if len(d.digits) == 0 {
		d.sign = 0
	}
	return d
}

func compareNumerics(a, b []byte) int {
	x, y := decimalOf(a), decimalOf(b)
	switch {
	case x.rank != y.rank:
		return cmp.Compare(x.rank, y.rank)
	case x.sign != y.sign || x.sign == 0:
		return cmp.Compare(x.sign, y.sign)
	case x.weight != y.weight:
		return cmp.Compare(x.weight, y.weight) * x.sign
	}
	return bytes.Compare(x.digits, y.digits) * x.sign
}
