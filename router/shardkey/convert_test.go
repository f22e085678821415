package shardkey

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

// TestConversionAgreesWithServer has a server convert and compare values of other types than the key's, in both formats.
func TestConversionAgreesWithServer(t *testing.T) {
	s := pgtest.Shared(t)
	conn := s.Connect(t, s.CreateDatabase(t)).PgConn()
	ask := func(sql string, format int16) ([]byte, bool) {
		r := conn.ExecParams(t.Context(), sql, nil, nil, nil, []int16{format}).Read()
		if r.Err != nil {
			return nil, false
		}
		return r.Rows[0][0], true
	}
	keys := []struct {
		name, hash string
		kt         topology.KeyType
		column     topology.Column
	}{
		{"int8", "hashint8extended", topology.KeyInt, topology.Column{}},
		{"numeric", "hash_numeric_extended", topology.KeyNumeric, topology.Column{}},
		{"numeric(40, 0)", "hash_numeric_extended", topology.KeyNumeric, topology.Column{Rounds: true}},
		{"numeric(40, 2)", "hash_numeric_extended", topology.KeyNumeric, topology.Column{Rounds: true, Scale: 2}},
		{"text", "hashtextextended", topology.KeyText, topology.Column{}},
		{"bpchar", "hashbpcharextended", topology.KeyChar, topology.Column{}},
	}
	values := strings.Fields(`0 -0 0.00 5 -5 007 6.0 7.5 8.5 -2.5 .5 0.49 0.005 0.00001234 99.995 9999.5 10000 1E+2 1.50e1 12e-1 1e15 1e23 0.1 ` +
		`1234567.89 16777217
		0.30000000000000004 9007199254740991 9007199254740993 9223372036854775807 9223372036854775807.5 -9223372036854775808.4 NaN Infinity -inf
		A0EEBC999C0B4EF8BB6D6BB9BD380A11`)
	for name, oid := range map[string]uint32{"numeric": OIDNumeric, "float4": oidFloat4, "float8": oidFloat8, "int8": OIDInt8, "uuid": OIDUUID} {
		for _, text := range values {
			value := fmt.Sprintf("'%s'::%s", text, name)
			sent, valid := ask("SELECT "+value, 1)
			if !valid {
				continue
			}
			for _, k := range keys {
				want, stored := ask(fmt.Sprintf("SELECT %s(%s::%s, 8816678312871386365)", k.hash, value, k.name), 0)
				equal, _ := ask(fmt.Sprintf("SELECT %s::%s = %[1]s", value, k.name), 0)
				for isBinary, param := range map[bool][]byte{false: []byte(text), true: sent} {
					hash, state := HashParam(k.kt, param, isBinary, oid, Into(&k.column))
					got := strconv.FormatInt(hash.Signed(), 10)
					mayBeUnknown := isText(k.kt) && strings.HasPrefix(name, "float") && text != "7.5" && text != "5"
					if stored && (state != OK || got != string(want)) && (state != Unknown || !mayBeUnknown) {
						t.Errorf("%s (binary %v) stored as %s: hash %s, state %d, want %s", value, isBinary, k.name, got, state, want)
					}
					if k.column.Rounds || string(equal) != "t" {
						continue
					}
					hash, state = HashParam(k.kt, param, isBinary, oid, Use{})
					if got := strconv.FormatInt(hash.Signed(), 10); state != Unknown && (state != OK || got != string(want)) {
						t.Errorf("%s (binary %v) compared with %s: hash %s, state %d, want %s", value, isBinary, k.name, got, state, want)
					}
				}
			}
		}
	}
}

func TestFloatThatEqualsSeveralKeys(t *testing.T) {
	for kt, value := range map[topology.KeyType]string{topology.KeyInt: "9007199254740992", topology.KeyNumeric: "8"} {
		if _, state := HashParam(kt, []byte(value), false, oidFloat8, Use{}); state != Unknown {
			t.Errorf("float8 %s compared with a key of type %v: state %d, want Unknown", value, kt, state)
		}
	}
}
