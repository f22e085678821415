package topologytest

import (
	"fmt"
	"runtime"
	"sync"
	"testing"

	"shardproxy/topology"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

// RichContent uses every field.
func RichContent() topology.Content {
	return topology.Content{
		Cluster: "prod", Epoch: 77,
		Shards: []topology.Shard{
			{
				Name: "s1", Nodes: []topology.Node{
					{
						Host: "s1-a.example.com", Port: 5432, Database: "app", Role: topology.Primary,
					},
					{Host: "s1-b.example.com", Port: 5432, Database: "app", Role: topology.Replica},
					{Host: "::1", Port: 6000, Database: "other", Role: topology.Replica},
				},
			},
			{
				Name: "s10", Nodes: []topology.Node{{Host: "/var/run/postgresql", Port: 5432, Database: "app", Role: topology.Primary}},
				State: topology.ShardDraining,
			},
			{
				Name: "ü 2", Nodes: []topology.Node{
					{Host: "ü", Port: 1, Database: "app", Role: topology.Primary}, {Host: "ü", Port: 65535, Database: "a", Role: topology.Replica},
				},
			},
		},
		Ranges: []topology.KeyRange{
			{Start: 0, End: 1, Shard: 2},
			{Start: 1, End: 2, Shard: 0},
			{Start: 2, End: 1 << 63, Shard: 1},
			{Start: 1 << 63, End: ^topology.KeyHash(0), Shard: 2},
			{Start: ^topology.KeyHash(0), End: 0, Shard: 0},
		},
		Rules: topology.KeyRules{
			Explicit:  map[topology.TableName]string{{Schema: "public", Name: "users"}: "id", {Schema: "a.b", Name: `q"x`}: "c d"},
			Reference: map[topology.TableName]bool{{Schema: "public", Name: "countries"}: true},
			Columns:   []string{"user_id", "creator_user_id"},
			Named:     map[topology.TableName]string{{Schema: "", Name: "users"}: "id", {Schema: "s", Name: "t"}: "x"}, RefuseUnlisted: true,
		},
		Moving: []topology.Moving{
			{ID: 3, Source: "s10", Target: "ü 2", Ranges: []topology.KeyRange{{Start: 1, End: 2}, {Start: 1 << 63, End: 0}}},
			{ID: 1 << 40, Source: "ü 2", Target: "s10", Ranges: []topology.KeyRange{{Start: 2, End: 1 << 62}}, Hold: 78},
		},
	}
}

// New makes the snapshot of c, which must be without fault.
func New(t testing.TB, c topology.Content) *topology.Snapshot {
	t.Helper()
	s, err := topology.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// SameContent compares what two snapshots say.
func SameContent(t testing.TB, want, got *topology.Snapshot) {
	t.Helper()
	if diff := cmp.Diff(want.Content(), got.Content(), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
	if want.Checksum() != got.Checksum() {
		t.Errorf("checksum %016x, want %016x", got.Checksum(), want.Checksum())
	}
}

// SmallContent is a small map: four shards with a quarter of the ring each.
func SmallContent() topology.Content {
	c := topology.Content{Cluster: "model", Epoch: 1, Ranges: topology.EqualRanges(4), Rules: topology.DefaultKeyRules()}
	for i := range 4 {
		name := string(rune('a' + i))
		c.Shards = append(c.Shards, topology.Shard{Name: name, Nodes: []topology.Node{{Host: name, Port: 1, Database: "d"}}})
	}
	return c
}

// DrawChange draws a change for a map that began as SmallContent; many are refused.
func DrawChange(t *rapid.T) topology.Change {
	border := func(name string) topology.KeyHash { return topology.KeyHash(rapid.IntRange(0, 15).Draw(t, name)) << 60 }
	name := rapid.SampledFrom([]string{"a", "b", "c", "d", "e", "f"}).Draw(t, "shard")
	node := topology.Node{Host: name, Port: rapid.IntRange(1, 3).Draw(t, "port"), Database: "d", Role: topology.Replica}
	table := topology.TableName{Schema: "public", Name: name}
	switch rapid.IntRange(0, 15).Draw(t, "kind") {
	case 0:
		return topology.SplitRange{At: border("at")}
	case 1:
		return topology.MergeRange{At: border("at")}
	case 2:
		return topology.AddShard{
			Shard: topology.Shard{
				Name: name, Nodes: []topology.Node{
					{Host: name, Port: node.Port, Database: "d"}, {Host: name + "2", Port: 1, Database: "d", Role: topology.Replica},
				},
			},
		}
	case 3:
		return topology.RemoveShard{Name: name}
	case 4:
		return topology.SetShardState{Name: name, State: topology.ShardState(rapid.IntRange(0, 1).Draw(t, "state"))}
	case 5:
		return topology.AddNode{Shard: name, Node: node}
	case 6:
		return topology.RemoveNode{Shard: name, Node: node}
	case 7:
		return topology.SetPrimary{Shard: name, Node: node}
	case 8:
		return topology.SetTable{Table: table, Column: rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "column")}
	case 9:
		return topology.SetTable{Table: table, Reference: true}
	}
	id := int64(rapid.IntRange(1, 3).Draw(t, "move"))
	switch rapid.IntRange(0, 5).Draw(t, "of moves") {
	case 0:
		return topology.EndMoving{ID: id}
	case 1, 2:
		m := topology.Moving{ID: id, Source: name, Target: rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "target")}
		m.Ranges = []topology.KeyRange{{Start: border("start"), End: border("end")}}
		if rapid.Bool().Draw(t, "held") {
			m.Hold = topology.Epoch(rapid.IntRange(1, 40).Draw(t, "hold"))
		}
		return topology.SetMoving{Moving: m}
	}
	return topology.MoveRange{Start: border("start"), End: border("end"), Shard: name}
}

// The size that a snapshot must bear: 100,000 shards with three nodes each.
const (
	ScaleShards = 100_000
	scaleNodes  = 3
)

// ScaleContent is a map of n shards as an operator would name them, each with a primary and two replicas.
func ScaleContent(n int) topology.Content {
	c := topology.Content{
		Cluster: "production", Epoch: 1, Rules: topology.DefaultKeyRules(), Shards: make([]topology.Shard, n), Ranges: topology.EqualRanges(n),
	}
	for i := range c.Shards {
		s := topology.Shard{Name: fmt.Sprintf("s%06d", i)}
		for j := range scaleNodes {
			role := topology.Replica
			if j == 0 {
				role = topology.Primary
			}
			s.Nodes = append(s.Nodes, topology.Node{Host: fmt.Sprintf("pg-%06d-%c.db.example.com", i, 'a'+j), Port: 5432, Database: "app", Role: role})
		}
		c.Shards[i] = s
	}
	return c
}

// Scale is the map that a proxy must bear: ScaleShards shards with three nodes each.
var Scale = sync.OnceValue(func() *topology.Snapshot {
	s, err := topology.New(ScaleContent(ScaleShards))
	if err != nil {
		panic(err)
	}
	return s
})

// Heap gives the bytes in use after a collection.
func Heap() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// MeasureMemory reports what the snapshot of load holds.
func MeasureMemory(b *testing.B, load func() *topology.Snapshot) {
	var held uint64
	for b.Loop() {
		before := Heap()
		s := load()
		held = Heap() - before
		runtime.KeepAlive(s)
	}
	b.ReportMetric(float64(held)/1e6, "MB")
	if held > 100e6 {
		b.Errorf("a snapshot of %d shards holds %d MB", ScaleShards, held/1e6)
	}
}

// ScaleMove gives a part of a range to the shard after the next.
func ScaleMove(i int) topology.MoveRange {
	r := Scale().Ranges()[(i*7919)%ScaleShards]
	return topology.MoveRange{Start: r.Start, End: r.Start + 1<<20 + topology.KeyHash(i), Shard: Scale().Shards[(int(r.Shard)+2)%ScaleShards].Name}
}
