package shardkey

import (
	"bytes"
	"fmt"
	"strconv"

	"shardproxy/topology"
)

// Use says how a value meets a key. The zero value is a comparison by =.
type Use struct {
	Converts bool // the value is assigned to the key, or cast to its type
	Rounds   bool // it is assigned to a numeric(p, Scale)
	Scale    int
	Length   int // it is assigned to a varchar(Length), else 0
}

// Into is the Use of a value that is assigned to a column.
func Into(c *topology.Column) Use {
	return Use{Converts: true, Rounds: c.Rounds, Scale: c.Scale, Length: c.Length}
}

// SameEquality reports whether values of type oid are equal to keys of type kt just as two such keys are.
func SameEquality(kt topology.KeyType, oid uint32) bool {
	switch oid {
	case 0, OIDUnknown:
		return true
	case OIDInt2, OIDInt4, OIDInt8:
		return kt == topology.KeyInt || kt == topology.KeyNumeric
	case OIDText, OIDVarchar:
		return isText(kt)
	case OIDBpchar:
		return kt == topology.KeyChar
	case OIDNumeric:
		return kt == topology.KeyNumeric
	case OIDUUID:
		return kt == topology.KeyUUID
	}
	return false
}

func isText(kt topology.KeyType) bool { return kt == topology.KeyText || kt == topology.KeyChar }

// hashConverted is HashParam for a value of another kind of type than the key's. Where PostgreSQL has no such conversion, every shard refuses the statement.
func hashConverted(kt topology.KeyType, value []byte, isBinary bool, oid uint32, use Use) (topology.KeyHash, State) {
	switch oid {
	case OIDNumeric:
		return hashNumber(kt, value, isBinary, use)
	case oidFloat4, oidFloat8:
		bits := 64
		if oid == oidFloat4 {
			bits = 32
		}
		if f, ok := parseFloat(value, isBinary, bits); ok {
			return hashFloat(kt, f, bits, use)
		}
	default:
		if text, ok := asText(value, isBinary, oid); ok && use.Converts {
			return HashInput(kt, text, use)
		}
	}
	return 0, Unknown
}

// hashNumber is HashParam for a value of type numeric.
func hashNumber(kt topology.KeyType, value []byte, isBinary bool, use Use) (topology.KeyHash, State) {
	var n number
	var ok bool
	if isBinary {
		n, ok = binaryNumber(value)
	} else {
		n, ok = parseNumber(value)
	}
	if !ok {
		return 0, Unknown
	}
	return n.hash(kt, use)
}

// asText gives what the cast to text makes of an integer, a uuid or a text.
func asText(value []byte, isBinary bool, oid uint32) ([]byte, bool) {
	switch topology.KeyTypeOf(oid) {
	case topology.KeyInt:
		v, state := ParseInt(value)
		ok := state == OK
		if isBinary {
			v, ok = binaryInt(value, oid)
		}
		return strconv.AppendInt(nil, v, 10), ok
	case topology.KeyUUID:
		id, ok := ParseUUID(value)
		if isBinary {
			ok = len(value) == copy(id[:], value) && len(value) == len(id)
		}
		return fmt.Appendf(nil, "%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), ok
	case topology.KeyChar:
		return bytes.TrimRight(value, " "), true
	case topology.KeyText:
		return value, true
	}
	return nil, false
}
