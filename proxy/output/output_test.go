package output

import (
	"bytes"
	"net"
	"slices"
	"strings"
	"testing"

	"shardproxy/wire"
)

// recorder is a client that keeps what it is sent.
type recorder struct {
	net.Conn
	got Messages
}

func (r *recorder) Write(p []byte) (int, error) {
	r.got = append(r.got, p...)
	return len(p), nil
}

func newOutput() (*Output, *recorder) {
	client := new(recorder)
	return new(To(wire.NewStream(client))), client
}

// messages returns one message of 105 bytes for each letter.
func messages(types string) (ms Messages) {
	for _, typ := range []byte(types) {
		ms = append(wire.AppendHead(ms, typ, 100), make([]byte, 100)...)
	}
	return ms
}

func expect(t *testing.T, what string, got Messages, want string) {
	t.Helper()
	if !bytes.Equal(got, messages(want)) {
		t.Errorf("%s = %q, want messages of the types %q", what, bytes.ReplaceAll(got, []byte{0}, nil), want)
	}
}

func TestTakeBack(t *testing.T) {
	for _, c := range []struct {
		name   string
		before func(*Output)
		rows   int
		want   bool
	}{
		{"not held", func(*Output) {}, 1, false},
		{"corked", (*Output).Cork, 10, true},
		{"corked, long", (*Output).Cork, 500, false},
		{"held", func(o *Output) { o.Hold(1 << 16) }, 500, true},
		{"held, too long", func(o *Output) { o.Hold(1 << 16) }, 700, false},
		{"released", func(o *Output) { o.Hold(1 << 16)() }, 1, false},
		{"inner hold released", func(o *Output) { o.Hold(1 << 16); o.Hold(1)() }, 500, true},
	} {
		o, client := newOutput()
		o.Add(messages("1"))
		c.before(o)
		start, want := o.Position(), "1"
		for range c.rows {
			o.Write(messages("D"))
			o.Pause()
		}
		if got := o.TakeBack(start); got != c.want {
			t.Errorf("%s: TakeBack = %t, want %t", c.name, got, c.want)
		}
		if o.Flush(); !c.want {
			want += strings.Repeat("D", c.rows)
		}
		expect(t, c.name, client.got, want)
	}
}

func TestCollectedAnswersStayApart(t *testing.T) {
	o, client := newOutput()
	o.Add(messages("1"))
	outer, _ := o.Collect(1000, func() {
		o.Write(messages("N"))
		inner, _ := o.Collect(1000, func() {
			o.Write(messages("NT"))
			attempt := o.Position()
			o.Write(messages("DE"))
			o.Flush()
			o.TakeBack(attempt)
			o.Write(messages("DDC"))
		})
		expect(t, "the inner answer", inner, "TDDC")
		if _, whole := o.Collect(200, func() { o.Write(messages("DD")) }); whole {
			t.Error("210 bytes fit a limit of 200")
		}
		o.Add(messages("C"))
	})
	expect(t, "the outer answer", outer, "C")
	o.Flush()
	expect(t, "the client's messages", client.got, "1NN")
}

func TestDivertRows(t *testing.T) {
	for _, rowBytesMax := range []int{200, 50} {
		o, client := newOutput()
		rows := 0
		whole := o.DivertRows(rowBytesMax, func([]byte) { rows++ }, func() {
			nested, _ := o.Collect(1000, func() { o.Write(messages("TDC")) })
			expect(t, "a nested answer", nested, "TDC")
			for piece := range slices.Chunk(messages("TDNDC"), 7) {
				o.Write(piece)
			}
		})
		if o.Flush(); whole != (rowBytesMax == 200) || whole && rows != 2 {
			t.Errorf("DivertRows(%d) = %t after %d rows", rowBytesMax, whole, rows)
		} else if whole {
			expect(t, "the client's messages", client.got, "NC")
		}
	}
}
