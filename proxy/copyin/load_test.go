package copyin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// recorder is a Session that notes what each shard gets. The parent of each third row is on shard 1, the others are on shard 0.
type recorder struct {
	Session
	log []string
}

type recordedShard struct {
	*recorder
	id topology.ShardID
}

func (*recorder) FirstShards() ([]topology.ShardID, error) { return []topology.ShardID{0}, nil }

func (r *recorder) Begin(_ context.Context, id topology.ShardID, _ bool) (Shard, error) {
	return recordedShard{r, id}, nil
}

func (r *recorder) End() error {
	r.log = append(r.log, "end")
	return nil
}

func (*recorder) Owners(_ context.Context, keys []topology.KeyHash) (owners []topology.ShardID, _ error) {
	for i := range keys {
		owners = append(owners, topology.ShardID(i%3/2))
	}
	return owners, nil
}

func (s recordedShard) Frame(data []byte) {
	s.log = append(s.log, fmt.Sprintf("%d:%s", s.id, bytes.TrimSpace(data)))
}

func (s recordedShard) Rows(data []byte) error {
	s.Frame(data)
	return nil
}

// loadChildren sends child rows with a header, byte by byte, and leaves the last piece open.
func loadChildren(t *testing.T, o Options, data string) (*Load, string) {
	t.Helper()
	table := &topology.Table{Kind: topology.Sharded, KeyType: topology.KeyInt, Columns: []topology.Column{{Name: "parent"}}}
	layout := copydata.Layout{Table: table, Columns: 1, Delimiter: '\t', Null: `\N`, HeaderLines: 1}
	session := new(recorder)
	in := New(&router.CopyStmt{Layout: layout, Finder: new(router.Finder)}, session, o)
	err := in.Begin(t.Context())
	for _, b := range []byte(data) {
		err = errors.Join(err, in.Write(t.Context(), []byte{b}))
	}
	if err = errors.Join(err, in.Finish(t.Context())); err != nil {
		t.Fatal(err)
	}
	return in, strings.Join(session.log, " ")
}

func TestEachPieceHasTheHeader(t *testing.T) {
	for ordered, want := range map[bool]string{
		false: "0:h end 0:h 0:1 0:2 1:h 1:3 0:4",
		true:  "0:h end end 0:h 0:1 0:2 end 1:h 1:3 end 0:h 0:4",
	} {
		if _, got := loadChildren(t, Options{Ordered: ordered}, "h\n1\n2\n3\n4"); got != want {
			t.Errorf("with Ordered = %t the shards get %s, want %s", ordered, got, want)
		}
	}
}

// TestRestoreLine: a shard names a line of its own share, and the client gets the line of its data.
func TestRestoreLine(t *testing.T) {
	in, _ := loadChildren(t, Options{}, "h\n"+strings.Repeat("7\n", 10))
	in.stmt.Draws, in.Times = make([]router.Draw, 1), make([]string, 1)
	for _, c := range []struct {
		shard      topology.ShardID
		from, want string
	}{
		{1, `COPY t, line 4, column n: "x"`, `COPY t, line 10, column n: "x"`},
		{0, "COPY t, line 4: \"5\t2026-01-01\tx\ty\"", "COPY t, line 5: \"x\ty\""},
		{0, "COPY t, line 99", "COPY t, line 99"},
		{0, "PL/pgSQL function f()", "PL/pgSQL function f()"},
	} {
		e := &wire.Error{Where: c.from}
		if in.RestoreLine(c.shard, e); e.Where != c.want {
			t.Errorf("%s became %s, want %s", c.from, e.Where, c.want)
		}
	}
}
