package dispatch

import (
	"slices"
	"testing"

	"shardproxy/proxy/execute"
	"shardproxy/topology"
)

func TestShardsOfMoves(t *testing.T) {
	got := shardsOfMoves([]execute.Move{{From: 3, To: 0}, {From: 2, To: 3}})
	if want := []topology.ShardID{0, 2, 3}; !slices.Equal(got, want) {
		t.Errorf("shardsOfMoves = %v, want %v", got, want)
	}
}

func TestTravels(t *testing.T) {
	for _, c := range []struct {
		name  string
		table *topology.Table
		want  bool
	}{
		{"a plain table", &topology.Table{}, true},
		{"a table with triggers", &topology.Table{Triggers: true}, false},
		{"a partition", &topology.Table{Parent: topology.TableName{Name: "p"}}, false},
		{"a child of an unknown table", &topology.Table{ForeignKeys: []topology.ForeignKey{{Parent: 1}}}, false},
	} {
		if got := travels(new(topology.Schema), c.table, nil); got != c.want {
			t.Errorf("travels(%s) = %t, want %t", c.name, got, c.want)
		}
	}
}
