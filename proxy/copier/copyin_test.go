package copier

import (
	"bytes"
	"slices"
	"testing"

	"shardproxy/proxy/output"
	"shardproxy/wire"
)

func TestWithoutFirst(t *testing.T) {
	response := func(columns int) []byte {
		return slices.Concat(wire.AppendHead(nil, 'G', 3+2*columns), []byte{1, 0, byte(columns)}, bytes.Repeat([]byte{0, 1}, columns))
	}
	m := response(3) // it must stay as it is
	for n := range 4 {
		if got, want := withoutFirst(m, n), response(3-n); !bytes.Equal(got, want) {
			t.Errorf("withoutFirst(%d) = %v, want %v", n, got, want)
		}
	}
}

func TestSkippedRowsAddUp(t *testing.T) {
	notice := func(routine, message string) []byte {
		return (&wire.Error{Severity: wire.SeverityNotice, Code: "00000", Routine: routine, Message: message}).AppendNotice(nil)
	}
	skipped := func(rows string) []byte { return notice("CopyFrom", rows+" skipped due to data type incompatibility") }
	one, raised := skipped("1 row was"), notice("exec_stmt_raise", "5 from a trigger")
	for _, c := range []struct{ shards, want output.Messages }{
		{nil, nil},
		{one, one},
		{slices.Concat(skipped("2 rows were"), raised, notice("CopyFromTextLikeOneRow", "line 1"), one), slices.Concat(raised, skipped("3 rows were"))},
	} {
		n := copyNotices{out: new(output.To(wire.NewStream(nil)))}
		got, _ := n.out.Collect(1000, func() {
			for m := range c.shards.All() {
				n.take(m)
			}
			n.end()
		})
		if !bytes.Equal(got, c.want) {
			t.Errorf("notices for %q = %q, want %q", c.shards, got, c.want)
		}
	}
}
