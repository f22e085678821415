package session

import (
	"testing"

	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// TestCopyErrorLine: a shard names a line of its own share, the client is to hear that of its data.
func TestCopyErrorLine(t *testing.T) {
	stmt := &router.CopyStmt{Layout: copydata.Layout{Table: &topology.Table{}, Delimiter: '\t'}, Draws: make([]router.Draw, 1)}
	in := &copyIn{split: true, rows: copydata.NewSplitter(&stmt.Layout), drawing: copyDrawing{stmt: stmt}}
	one, two := &lane{}, &lane{}
	for i := range 10 {
		to := one
		if i%3 == 2 {
			to = two
		}
		in.noteLines([]byte("7\tx\n"), to)
	}
	for _, test := range []struct {
		lane       *lane
		from, want string
	}{
		{two, `COPY t, line 3, column n: "x"`, `COPY t, line 9, column n: "x"`},
		{one, "COPY t, line 3: \"\\x35\tx\ty\"", "COPY t, line 4: \"x\ty\""},
		{one, "COPY t, line 99", "COPY t, line 99"},
		{one, "PL/pgSQL function f()", "PL/pgSQL function f()"},
	} {
		e := &serverError{Where: test.from}
		if _ = in.restoreLine(test.lane, e); (*wire.Error)(e).Where != test.want {
			t.Errorf("%s became %s, want %s", test.from, e.Where, test.want)
		}
	}
}
