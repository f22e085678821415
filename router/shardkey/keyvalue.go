package shardkey

import (
	"bytes"
	"encoding/binary"
	"math"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// State says what is known of a shard key's value.
type State uint8

const (
	Unknown  State = iota // cannot be proven
	OK                    // the hash is right
	badInput              // no row has such a key: the server refuses the value, or finds nothing equal to it, whatever the shard
	IsNull                // it is equal to no key
	Foreign               // it is a text in an encoding that is not the server's
)

// Type OIDs of values that the proxy can read.
const (
	OIDInt8    = 20
	OIDInt2    = 21
	OIDInt4    = 23
	OIDText    = 25
	OIDUnknown = 705
	OIDVarchar = 1043
	OIDUUID    = 2950
	OIDBpchar  = 1042
	OIDNumeric = 1700
	oidFloat4  = 700
	oidFloat8  = 701
)

// blanks may stand around a number.
const blanks = " \t\n\v\f\r"

// HashLiteral is the hash of a literal as the value of a key: compared with it by =, or assigned
// to it. negative says that a minus stands before it. The value's text is taken to be in the
// server's encoding.
func HashLiteral(kt topology.KeyType, sql string, l sqltext.Literal, negative bool, use Use) (topology.KeyHash, State) {
	switch l.Kind {
	case sqltext.Integer, sqltext.Decimal:
		return hashDigits(kt, sql[l.Start:l.End], negative, use)
	case sqltext.String, sqltext.Escape, sqltext.Dollar:
		// Their type is the key's.
	default:
		return 0, Unknown
	}
	if negative {
		return 0, Unknown
	}
	var room [64]byte
	value, ok := l.Text(sql, room[:0])
	if !ok {
		return 0, Unknown
	}
	return HashInput(kt, value, use)
}

// hashDigits is the hash of a literal that is a number. One that does not fit an int8 is numeric.
func hashDigits(kt topology.KeyType, digits string, negative bool, use Use) (topology.KeyHash, State) {
	if kt == topology.KeyInt {
		if v, ok := parseDigits(sqltext.Bytes(digits), negative); ok {
			return topology.HashInt(v), OK
		}
	}
	n, ok := parseNumber(sqltext.Bytes(digits))
	if !ok {
		return 0, Unknown
	}
	n.negative = negative && len(n.digits) > 0
	return n.hash(kt, use)
}

// HashInput reads value as the input function of the key's type does, and hashes the result.
func HashInput(kt topology.KeyType, value []byte, use Use) (topology.KeyHash, State) {
	switch kt {
	case topology.KeyInt:
		v, state := ParseInt(value)
		if state != OK {
			return 0, state
		}
		return topology.HashInt(v), OK
	case topology.KeyUUID:
		v, ok := ParseUUID(value)
		if !ok {
			return 0, badInput
		}
		return topology.HashUUID(v), OK
	case topology.KeyNumeric:
		return hashNumber(kt, value, false, use)
	case topology.KeyChar:
		if bytes.IndexByte(value, 0) >= 0 {
			return 0, badInput
		}
		return topology.HashChar(value), OK
	case topology.KeyText:
		if bytes.IndexByte(value, 0) >= 0 {
			return 0, badInput
		}
		value, ok := cutBlanks(value, use.Length)
		if !ok {
			return 0, Unknown
		}
		return topology.HashText(value), OK
	}
	return 0, Unknown
}

// cutBlanks is value as a varchar(length) holds it: blanks beyond the length are cut. What else is too
// long the server refuses, so that it does not matter. It returns false where it takes the server's
// encoding to count the characters.
func cutBlanks(value []byte, length int) ([]byte, bool) {
	if length == 0 || len(value) <= length || value[len(value)-1] != ' ' {
		return value, true
	}
	if !IsASCII(value) {
		return nil, false
	}
	if rest := value[length:]; len(bytes.TrimRight(rest, " ")) == 0 {
		value = value[:length]
	}
	return value, true
}

// IsASCII reports whether value is the same text in every encoding of clients and servers.
func IsASCII[T ~string | ~[]byte](value T) bool {
	for i := range len(value) {
		if value[i] >= 0x80 {
			return false
		}
	}
	return true
}

// HashParam is the hash of a parameter as the value of a key. oid is the type that the client
// declared, 0 where it left the choice to the server, which then takes the key's type. (So it
// must have met the key by =, IN or assignment, without a cast.)
func HashParam(kt topology.KeyType, value []byte, isBinary bool, oid uint32, use Use) (topology.KeyHash, State) {
	if !SameEquality(kt, oid) {
		return hashConverted(kt, value, isBinary, oid, use)
	}
	if !isBinary || isText(kt) {
		return HashInput(kt, value, use)
	}
	switch kt {
	case topology.KeyInt:
		v, ok := binaryInt(value, oid)
		if !ok {
			return 0, badInput
		}
		return topology.HashInt(v), OK
	case topology.KeyUUID:
		if len(value) != 16 {
			return 0, badInput
		}
		return topology.HashUUID([16]byte(value)), OK
	case topology.KeyNumeric:
		if topology.KeyTypeOf(oid) != topology.KeyInt {
			return hashNumber(kt, value, true, use)
		}
		if text, ok := asText(value, true, oid); ok {
			return HashInput(kt, text, use)
		}
		return 0, badInput
	}
	return 0, Unknown
}

// binaryInt reads an integer in the binary format of its type, or of the length it has where the
// type is the server's choice: a wrong length is then refused by the server.
func binaryInt(value []byte, oid uint32) (int64, bool) {
	if oid == OIDUnknown {
		oid = 0
	}
	switch {
	case len(value) == 2 && (oid == 0 || oid == OIDInt2):
		return int64(int16(binary.BigEndian.Uint16(value))), true
	case len(value) == 4 && (oid == 0 || oid == OIDInt4):
		return int64(int32(binary.BigEndian.Uint32(value))), true
	case len(value) == 8 && (oid == 0 || oid == OIDInt8):
		return int64(binary.BigEndian.Uint64(value)), true
	}
	return 0, false
}

// ParseInt reads value as int8in does: blanks around, a sign, decimal digits. What only
// PostgreSQL 16 and newer read (0x2A, 1_000) is Unknown. A value beyond an int8 is refused by
// the input functions of all integer types, one beyond the column's narrower type hashes like no
// row that is there.
func ParseInt(value []byte) (int64, State) {
	s := bytes.Trim(value, blanks)
	negative := false
	if len(s) > 0 && (s[0] == '-' || s[0] == '+') {
		negative = s[0] == '-'
		s = s[1:]
	}
	if v, ok := parseDigits(s, negative); ok {
		return v, OK
	}
	if len(s) > 1 && s[0] >= '0' && s[0] <= '9' {
		for _, c := range s[1:] {
			if sqltext.StartsIdentifier(c) {
				return 0, Unknown
			}
		}
	}
	return 0, badInput
}

// parseDigits reads decimal digits and nothing else, and false where they do not fit an int64.
func parseDigits(s []byte, negative bool) (int64, bool) {
	limit := uint64(math.MaxInt64)
	if negative {
		limit++
	}
	var v uint64
	for _, c := range s {
		d := uint64(c - '0')
		if d > 9 || v > (limit-d)/10 {
			return 0, false
		}
		v = v*10 + d
	}
	if negative {
		v = -v
	}
	return int64(v), len(s) > 0
}

// ParseUUID reads value as uuid_in does: 32 hexadecimal digits in either case, a hyphen allowed
// behind each group of four, all of it in braces or not.
func ParseUUID(s []byte) (id [16]byte, ok bool) {
	if len(s) > 0 && s[0] == '{' {
		if s[len(s)-1] != '}' || len(s) < 2 {
			return id, false
		}
		s = s[1 : len(s)-1]
	}
	for i := range id {
		if len(s) < 2 {
			return id, false
		}
		high, low := sqltext.HexDigit(s[0]), sqltext.HexDigit(s[1])
		if high > 15 || low > 15 {
			return id, false
		}
		id[i] = byte(high<<4 | low)
		s = s[2:]
		if i%2 == 1 && i < len(id)-1 && len(s) > 0 && s[0] == '-' {
			s = s[1:]
		}
	}
	return id, len(s) == 0
}

// OfHint is the hash of the key that a hint names: an integer, a uuid, or else a text.
func OfHint(h sqltext.Hint) topology.KeyHash {
	key := sqltext.Bytes(h.Key)
	if !h.Quoted {
		if v, state := ParseInt(key); state == OK {
			return topology.HashInt(v)
		}
		if v, ok := ParseUUID(key); ok {
			return topology.HashUUID(v)
		}
	}
	return topology.HashText(key)
}
