package shardkey

import (
	"bytes"
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"
	"time"

	"shardproxy/topology"
)

// IndexType reads values that are compared with a column of a global index. It knows only those spellings that mean the same under all settings, encodings and
// versions. A shard must hash the others.
type IndexType struct {
	Name string // in pg_catalog

	oid, arrayOID uint32
	text, binary  func([]byte) (topology.KeyHash, bool)
}

var indexTypes = []IndexType{
	{"bool", 16, 1000, hashBool, hashBinaryBool},
	{"bytea", 17, 1001, hashBytea, func(v []byte) (topology.KeyHash, bool) { return topology.HashText(v), true }},
	{"date", 1082, 1182, hashDate, hashAsInteger(OIDInt4)},
	{"timestamp", 1114, 1115, hashTimestamp, hashAsInteger(OIDInt8)},
	{"timestamptz", 1184, 1185, hashTimestampTZ, hashAsInteger(OIDInt8)},
}

// IndexTypeOf returns the type with this OID, or nil. The types of shard keys are not among them: see HashParam.
func IndexTypeOf(oid uint32) *IndexType {
	for i := range indexTypes {
		if indexTypes[i].oid == oid {
			return &indexTypes[i]
		}
	}
	return nil
}

// Lowered returns the type that reads the argument of lower(), and hashes the result as under a deterministic collation.
func Lowered() *IndexType { return &IndexType{"text", OIDText, 1009, hashLowered, hashLowered} }

// Hash returns what hash_record_extended gives for a row of one value, and false if that is not certain. declared is the OID of the value's type, or 0.
func (t *IndexType) Hash(value []byte, isBinary bool, declared uint32) (topology.KeyHash, bool) {
	switch {
	case !takesType(declared, t.oid) && (t.oid != OIDText || declared != OIDVarchar):
		return 0, false
	case isBinary:
		return t.binary(value)
	}
	return t.text(value)
}

// HashElements is Hash for the elements of an array that are not NULL.
func (t *IndexType) HashElements(array []byte, isBinary bool, declared uint32) (hashes []topology.KeyHash, ok bool) {
	certain := true
	add := func(element []byte, oid uint32) {
		hash, ok := t.Hash(element, isBinary, oid)
		hashes, certain = append(hashes, hash), certain && ok
	}
	switch {
	case !takesType(declared, t.arrayOID):
	case isBinary:
		ok = ReadBinaryArray(array, add)
	case isPrintable(array) && !bytes.Contains(bytes.ToLower(array), []byte("null")): // array_nulls decides what that word means
		ok = ReadTextArray(array, func(element []byte) { add(element, 0) })
	}
	return hashes, ok && certain
}

func takesType(declared, oid uint32) bool {
	return declared == 0 || declared == OIDUnknown || declared == oid
}

// isPrintable reports whether a text is ASCII without control characters. Versions differ in the escapes for these.
func isPrintable(text []byte) bool {
	return !bytes.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

func hashAsInteger(oid uint32) func([]byte) (topology.KeyHash, bool) {
	return func(value []byte) (topology.KeyHash, bool) {
		v, ok := binaryInt(value, oid)
		return topology.HashInt(v), ok
	}
}

func hashBool(text []byte) (topology.KeyHash, bool) {
	switch strings.ToLower(string(text)) {
	case "t", "true", "1":
		return topology.HashInt(1), true
	case "f", "false", "0":
		return topology.HashInt(0), true
	}
	return 0, false
}

func hashBinaryBool(value []byte) (topology.KeyHash, bool) {
	if len(value) != 1 {
		return 0, false
	}
	return topology.HashInt(int64(min(value[0], 1))), true
}

func hashBytea(text []byte) (topology.KeyHash, bool) {
	if digits, is := bytes.CutPrefix(text, []byte(`\x`)); is {
		value, err := hex.AppendDecode(nil, digits)
		return topology.HashText(value), err == nil
	}
	return topology.HashText(text), isPrintable(text) && bytes.IndexByte(text, '\\') < 0
}

// hashLowered leaves out I, which loses its dot in Turkish locales.
func hashLowered(text []byte) (topology.KeyHash, bool) {
	return topology.HashText(bytes.ToLower(text)), isPrintable(text) && bytes.IndexByte(text, 'I') < 0
}

// isoTime matches a date, a time of day, and an offset. DateStyle does not matter, as a year of four digits comes first.
var isoTime = regexp.MustCompile(`^(\d{4})-(\d\d)-(\d\d)` +
	`(?:[ T]([01]\d|2[0-3]):([0-5]\d):([0-5]\d)(?:\.(\d{1,6}))?` +
	`(?:Z|([+-])(0\d|1[0-5])(?::([0-5]\d))?)?)?$`)

// writtenTime is a point in time as a text gives it.
type writtenTime struct {
	days, microseconds int64 // since 2000-01-01, as PostgreSQL stores a date and a timestamp. Both ignore the offset
	offset             time.Duration
	hasOffset          bool // Z is none: it is an abbreviation, and settings define these
}

func parseTime(text []byte) (t writtenTime, ok bool) {
	const epoch, secondsPerDay = 946684800, 86400
	parts := isoTime.FindStringSubmatch(string(text))
	if parts == nil {
		return t, false
	}
	number := func(digits string) int {
		n, _ := strconv.Atoi(digits) // 0 for a missing part
		return n
	}
	year, month, day := number(parts[1]), number(parts[2]), number(parts[3])
	seconds, fraction, sign := 3600*number(parts[4])+60*number(parts[5])+number(parts[6]), number((parts[7] + "000000")[:6]), parts[8]
	midnight := time.Time{}.AddDate(year-1, month-1, day-1)
	t.days = (midnight.Unix() - epoch) / secondsPerDay
	t.microseconds = (t.days*secondsPerDay+int64(seconds))*1e6 + int64(fraction)
	t.offset, t.hasOffset = time.Duration(60*number(sign+parts[9])+number(sign+parts[10]))*time.Minute, sign != ""
	return t, year > 0 && int(midnight.Month()) == month // a day that the month lacks leads into another month
}

func hashDate(text []byte) (topology.KeyHash, bool) {
	t, ok := parseTime(text)
	return topology.HashInt(t.days), ok
}

func hashTimestamp(text []byte) (topology.KeyHash, bool) {
	t, ok := parseTime(text)
	return topology.HashInt(t.microseconds), ok
}

func hashTimestampTZ(text []byte) (topology.KeyHash, bool) {
	t, ok := parseTime(text)
	return topology.HashInt(t.microseconds - t.offset.Microseconds()), ok && t.hasOffset
}
