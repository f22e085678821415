package router

import (
	"cmp"
	"strconv"
	"strings"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
)

// literalUse says whether a literal of a repeated statement becomes a parameter, and for which values.
// PostgreSQL converts a literal while it plans, but a parameter only for a row. So the conversion must not be able to fail.
type literalUse struct {
	parameter bool
	negative  bool  // a minus sign stands directly before it
	interval  bool  // it is cast to an interval
	bits      uint8 // an integer must fit into so many; 0: 64
	bytesMax  int32 // of a string; 0: no limit
}

// decimalBytesMax keeps a number without an exponent within the range of float4.
const decimalBytesMax = 30

// value returns a literal as a parameter, with the type that PostgreSQL gives the literal.
func (u literalUse) value(sql string, l Literal) (value string, oid uint32, ok bool) {
	value = sql[l.Start:l.End]
	switch l.Kind {
	case sqltext.Integer:
		n, err := strconv.ParseInt(value, 10, int(cmp.Or(u.bits, 64)))
		if n != int64(int32(n)) {
			return value, shardkey.OIDInt8, err == nil
		}
		return value, shardkey.OIDInt4, err == nil
	case sqltext.Decimal:
		return value, shardkey.OIDNumeric, len(value) <= decimalBytesMax && strings.Trim(value, "-0123456789") == "."
	case sqltext.String:
		text, ok := l.Text(sql, nil)
		return string(text), 0, ok && (u.bytesMax == 0 || len(text) <= int(u.bytesMax))
	}
	return "", 0, false
}

// mayStay reports whether a literal keeps its meaning in a prepared text. A string with digits may be a time, which depends on the zone and the day.
func (u literalUse) mayStay(sql string, l Literal) bool {
	if l.Kind != sqltext.String {
		return l.Kind == sqltext.Integer || l.Kind == sqltext.Decimal
	}
	text := sql[l.Start+1 : l.End-1]
	return u.interval || !strings.ContainsAny(text, "0123456789\n\r") && !sqltext.MentionsMovingTime(text)
}

// parameterType is a built-in type that reads a parameter as it reads a literal. interval is none: the modifier of its column changes what '1' means.
type parameterType struct {
	name   string
	number bool
	bits   uint8 // of an integer
}

var parameterTypes = map[uint32]parameterType{
	21: {"int2", true, 16}, 23: {"int4", true, 32}, 20: {"int8", true, 64}, 700: {"float4", true, 0}, 701: {"float8", true, 0}, 1700: {"numeric", true, 0},
	16: {name: "bool"}, 17: {name: "bytea"}, 25: {name: "text"}, 114: {name: "json"}, 869: {name: "inet"}, 1042: {name: "bpchar"}, 1043: {name: "varchar"},
	1082: {name: "date"}, 1083: {name: "time"}, 1114: {name: "timestamp"}, 1184: {name: "timestamptz"}, 2950: {name: "uuid"}, 3802: {name: "jsonb"},
}
