package shardkey

import (
	"math"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"shardproxy/internal/pgtest"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

func TestHashLiteral(t *testing.T) {
	const i, x, u = topology.KeyInt, topology.KeyText, topology.KeyUUID
	ok := topology.HashInt
	var zero [16]byte
	for _, c := range []struct {
		kt    topology.KeyType
		text  string
		minus bool
		state State
		hash  topology.KeyHash
	}{
		{i, "42", false, OK, ok(42)},
		{i, "42", true, OK, ok(-42)},
		{i, "007", false, OK, ok(7)},
		{i, "9223372036854775807", false, OK, ok(math.MaxInt64)},
		{i, "9223372036854775808", false, badInput, 0},
		{i, "9223372036854775808", true, OK, ok(math.MinInt64)},
		{i, "9223372036854775809", true, badInput, 0},
		{i, "42.0", false, OK, ok(42)},
		{i, "1e3", false, OK, ok(1000)},
		{i, "'42'", false, OK, ok(42)},
		{i, "'42'", true, Unknown, 0},
		{i, "' -42\t'", false, OK, ok(-42)},
		{i, `E'\x34\62'`, false, OK, ok(42)},
		{i, "$$42$$", false, OK, ok(42)},
		{i, "'4'\n'2'", false, OK, ok(42)},
		{i, "'x'", false, badInput, 0},
		{i, "'0x2A'", false, Unknown, 0},
		{i, "N'42'", false, Unknown, 0},
		{i, "B'1'", false, Unknown, 0},
		{i, "X'1'", false, Unknown, 0},
		{i, "U&'42'", false, Unknown, 0},
		{i, `E'\0'`, false, Unknown, 0},
		{x, "'it''s'", false, OK, topology.HashText("it's")},
		{x, "''", false, OK, topology.HashText("")},
		{x, "42", false, Unknown, 0},
		{u, "'00000000-0000-0000-0000-000000000000'", false, OK, topology.HashUUID(zero)},
		{u, "'nil'", false, badInput, 0},
		{u, "42", false, Unknown, 0},
		{topology.KeyNone, "'x'", false, Unknown, 0},
	} {
		sql := "SELECT " + c.text
		var sc sqltext.Scratch
		sqltext.Normalise(&sc, sql, true, 0, 0)
		l := sc.Literals[0]
		hash, state := HashLiteral(c.kt, sql, l, c.minus, Use{})
		if state != c.state || hash != c.hash {
			t.Errorf("key type %d, %s (minus %v): %x, %d, want %x, %d", c.kt, c.text, c.minus, hash, state, c.hash, c.state)
		}
		if l.Kind == sqltext.Decimal || l.Kind == sqltext.Integer && state != OK { // it is read as a numeric
			continue
		}
		if n := testing.AllocsPerRun(10, func() { HashLiteral(c.kt, sql, l, c.minus, Use{}) }); n != 0 {
			t.Errorf("key type %d, %s: %v allocations", c.kt, c.text, n)
		}
	}
}

func TestHashParam(t *testing.T) {
	const i, x, u = topology.KeyInt, topology.KeyText, topology.KeyUUID
	id := [16]byte{1, 2, 3, 15: 9}
	for _, c := range []struct {
		kt     topology.KeyType
		value  string
		binary bool
		oid    uint32
		state  State
		hash   topology.KeyHash
	}{
		{i, "42", false, 0, OK, topology.HashInt(42)},
		{i, "42", false, OIDInt4, OK, topology.HashInt(42)},
		{i, " 42 ", false, OIDInt8, OK, topology.HashInt(42)},
		{i, "4x", false, OIDInt8, Unknown, 0},
		{i, "x", false, OIDInt8, badInput, 0},
		{i, "42", false, OIDText, Unknown, 0},
		{i, "42", false, OIDNumeric, OK, topology.HashInt(42)},
		{i, "42", false, 26, Unknown, 0}, // oid: unsigned
		{i, "\xff\xfe", true, OIDInt2, OK, topology.HashInt(-2)},
		{i, "\xff\xff\xff\xfe", true, OIDInt4, OK, topology.HashInt(-2)},
		{i, "\xff\xff\xff\xff\xff\xff\xff\xfe", true, OIDInt8, OK, topology.HashInt(-2)},
		{i, "\x00\x00\x00\x07", true, 0, OK, topology.HashInt(7)},
		{i, "\x00\x00\x00\x07", true, OIDInt8, badInput, 0},
		{i, "\x00\x00\x07", true, 0, badInput, 0},
		{i, "", true, OIDInt4, badInput, 0},
		{x, "abc", false, 0, OK, topology.HashText("abc")},
		{x, "abc", true, OIDText, OK, topology.HashText("abc")},
		{x, "abc ", true, OIDVarchar, OK, topology.HashText("abc ")},
		{x, "abc", false, 1042, Unknown, 0}, // bpchar: blanks at the end do not count
		{x, "a\x00", false, OIDText, badInput, 0},
		{u, string(id[:]), true, OIDUUID, OK, topology.HashUUID(id)},
		{u, "01020300-0000-0000-0000-000000000009", false, 0, OK, topology.HashUUID(id)},
		{u, string(id[:15]), true, 0, badInput, 0},
		{u, "0102", false, OIDUUID, badInput, 0},
		{u, "x", false, OIDText, Unknown, 0},
	} {
		hash, state := HashParam(c.kt, []byte(c.value), c.binary, c.oid, Use{})
		if state != c.state || hash != c.hash {
			t.Errorf("key type %d, %q, binary %v, type %d: %x, %d, want %x, %d", c.kt, c.value, c.binary, c.oid, hash, state, c.hash, c.state)
		}
	}
}

// TestKeyInputAgreesWithServer compares what we read with the input functions of a real server.
func TestKeyInputAgreesWithServer(t *testing.T) {
	s := pgtest.Shared(t)
	conn := s.Connect(t, s.CreateDatabase(t))
	rapid.Check(t, func(t *rapid.T) {
		digits := rapid.SliceOfN(rapid.SampledFrom([]string{
			"0", "1", "9", "42", "922337203685477580", "7", "8", "-", "+", " ", "\t", "\v", "\n", "_", "x",
			"0x", ".", "e", "\u00a0",
		}), 0, 5)
		text := strings.Join(digits.Draw(t, "int"), "")
		var v int64
		err := conn.QueryRow(t.Context(), "SELECT $1::text::int8", pgx.QueryExecModeSimpleProtocol, text).Scan(&v)
		switch got, state := ParseInt([]byte(text)); {
		case state == OK && (err != nil || v != got):
			t.Fatalf("%q is read as %d, by the server as %d, %v", text, got, v, err)
		case state == badInput && err == nil:
			t.Fatalf("%q is refused, the server reads %d", text, v)
		case state == Unknown && err == nil && conn.PgConn().ParameterStatus("server_version") < "16":
			t.Fatalf("%q is not known, the server reads %d", text, v)
		}

		hex := rapid.SliceOfN(rapid.SampledFrom([]string{
			"a0ee", "BC99", "00", "1", "-", "{", "}", " ", "g", "0123456789abcdef0123456789abcdef",
			"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
		}), 1, 16)
		text = strings.Join(hex.Draw(t, "uuid"), "")
		var id [16]byte
		err = conn.QueryRow(t.Context(), "SELECT $1::text::uuid", pgx.QueryExecModeSimpleProtocol, text).Scan(&id)
		if got, ok := ParseUUID([]byte(text)); ok != (err == nil) || ok && got != id {
			t.Fatalf("%q is read as %x, %v, by the server as %x, %v", text, got, ok, id, err)
		}
	})
}

func TestOfHint(t *testing.T) {
	uuid := [16]byte{0xa0, 0xee, 0xbc, 0x99, 0x9c, 0x0b, 0x4e, 0xf8, 0xbb, 0x6d, 0x6b, 0xb9, 0xbd, 0x38, 0x0a, 0x11}
	for _, c := range []struct {
		hint sqltext.Hint
		hash topology.KeyHash
	}{
		{sqltext.Hint{Present: true, Key: "42"}, topology.HashInt(42)},
		{sqltext.Hint{Present: true, Key: "-42"}, topology.HashInt(-42)},
		{sqltext.Hint{Present: true, Key: "42", Quoted: true}, topology.HashText("42")},
		{sqltext.Hint{Present: true, Key: "it's", Quoted: true}, topology.HashText("it's")},
		{sqltext.Hint{Present: true, Key: "abc"}, topology.HashText("abc")},
		{sqltext.Hint{Present: true, Key: "a=b"}, topology.HashText("a=b")},
		{sqltext.Hint{Present: true, Key: "99999999999999999999"}, topology.HashText("99999999999999999999")},
		{sqltext.Hint{Present: true, Key: "A0EEBC99-9c0b-4ef8-bb6d-6bb9bd380a11"}, topology.HashUUID(uuid)},
	} {
		if got := OfHint(c.hint); got != c.hash {
			t.Errorf("OfHint(%+v) = %x, want %x", c.hint, got, c.hash)
		}
	}
}
