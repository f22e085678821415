package execute

import (
	"context"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// inserting is Shards on which each fragment inserts five rows.
type inserting struct{ Shards }

func (inserting) Collect(_ context.Context, fragments []Fragment) error {
	for _, f := range fragments {
		if f.Tag != nil {
			*f.Tag = "INSERT 0 5"
		}
	}
	return nil
}

func TestRepeatedStepsAreLoopsOfOneNode(t *testing.T) {
	st := &Statement{Trace: &Trace{}}
	x := &executor{Statement: st, shards: &tracing{Shards: inserting{}, st: st}}
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte("1234567")}, asText)
	if err != nil {
		t.Fatal(err)
	}
	insert := &backend.Statement{SQL: "INSERT"}
	for _, name := range []string{"Load", unlisted, "Load", "Load"} {
		end := x.step(name)
		if err := x.shards.Collect(t.Context(), []Fragment{{Shard: 0, Prepared: insert, Bind: bind}, {Shard: 2, Prepared: insert, Bind: bind}}); err != nil {
			t.Fatal(err)
		}
		end()
	}
	root := st.Trace.Root
	if len(root.Steps) != 1 || root.Sent != 42 {
		t.Fatalf("the trace has %d steps and %d bytes sent, want 1 and 42", len(root.Steps), root.Sent)
	}
	if s := root.Steps[0]; s.Name != "Load" || s.Loops != 3 || s.Rows != 30 || s.Sent != 42 || len(s.Shards) != 2 || len(s.SQL) != 1 {
		t.Errorf("the step is %+v, want Load with 3 loops, 30 rows, 42 bytes sent, 2 shards and 1 text", s)
	}
}

func TestStepsWithoutTraceAllocateNothing(t *testing.T) {
	g := &gathering{executor: &executor{Statement: &Statement{}}}
	allocations := testing.AllocsPerRun(10, func() {
		defer g.step("Load")()
		g.traceScans([]shardScan{{}})
	})
	if allocations != 0 {
		t.Errorf("a step makes %v allocations, want 0", allocations)
	}
}
