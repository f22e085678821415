package pgoutput

import (
	"encoding/binary"
	"reflect"
	"testing"
)

// message writes a message field by field, for the reader.
type message []byte

func (m message) u16(v int) message     { return binary.BigEndian.AppendUint16(m, uint16(v)) }
func (m message) u32(v int) message     { return binary.BigEndian.AppendUint32(m, uint32(v)) }
func (m message) u64(v int) message     { return binary.BigEndian.AppendUint64(m, uint64(v)) }
func (m message) text(s string) message { return append(append(m, s...), 0) }
func (m message) str(s string) message  { return append(append(m, 't').u32(len(s)), s...) }

var messages = map[string]struct {
	data message
	want any
}{
	"begin":  {message("B").u64(0x123).u64(7).u32(99), Begin{CommitLSN: 0x123, XID: 99}},
	"commit": {message("C\x00").u64(0x123).u64(0x456).u64(7), Commit{0x456}},
	"relation": {
		append(message("R").u32(5).text("").text("pg"), 'd').u16(1).add(1).text("a b").u32(23).u32(-1),
		Relation{
			Relation: 5, Schema: "pg_catalog", Name: "pg", Identity: 'd', Columns: []Column{{Name: "a b", TypeOID: 23, Modifier: 1<<32 - 1, Identity: true}},
		},
	},
	"insert": {message("I").u32(5).add('N').u16(2).str("x").add('n'), Row{Kind: 'I', Relation: 5, New: []Datum{{Value: []byte("x")}, {}}}},
	"update": {
		message("U").u32(5).add('K').u16(1).str("k").add('N').u16(2).str("").add('u'),
		Row{Kind: 'U', Relation: 5, OldKind: 'K', Old: []Datum{{Value: []byte("k")}}, New: []Datum{{Value: []byte{}}, {Unchanged: true}}},
	},
	"delete":   {message("D").u32(5).add('O').u16(1).str("k"), Row{Kind: 'D', Relation: 5, OldKind: 'O', Old: []Datum{{Value: []byte("k")}}}},
	"truncate": {message("T").u32(2).add(3).u32(5).u32(6), Truncate{[]uint32{5, 6}}},
	"logical":  {append(message("M\x01").u64(9).text("p").u32(2), "cc"...), Message{[]byte("p"), []byte("cc")}},
}

func (m message) add(b byte) message { return append(m, b) }

func TestDecode(t *testing.T) {
	for name, c := range messages {
		if got, err := Decode(c.data); err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
		for n := range c.data {
			if _, err := Decode(c.data[:n]); err == nil && !(name == "commit" || name == "truncate") {
				t.Errorf("%s: %d of %d bytes are taken for all", name, n, len(c.data))
			}
		}
	}
	for _, ignored := range []string{"Y", "Oxx"} {
		if got, err := Decode([]byte(ignored)); got != nil || err != nil {
			t.Errorf("%q: %v, %v", ignored, got, err)
		}
	}
	if _, err := Decode([]byte("S")); err == nil {
		t.Error("an unknown message is no error")
	}
}

// FuzzDecode checks that Decode does not panic, whatever a server sends.
func FuzzDecode(f *testing.F) {
	for _, c := range messages {
		f.Add([]byte(c.data))
	}
	f.Fuzz(func(_ *testing.T, data []byte) { _, _ = Decode(data) })
}
