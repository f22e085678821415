package topology

import (
	"strings"
	"testing"
)

// TestJoining checks to which states a joining shard may change, and that each form of the map contains the state.
func TestJoining(t *testing.T) {
	node := func(host string) []Node { return []Node{{Host: host, Port: 1, Database: "d"}} }
	s, err := New(Content{Cluster: "c", Epoch: 1, Shards: []Shard{{Name: "a", Nodes: node("a")}}, Ranges: EqualRanges(1), Rules: DefaultKeyRules()})
	if err != nil {
		t.Fatal(err)
	}
	add := AddShard{Shard{Name: "b", Nodes: node("b"), State: ShardJoining}}
	joining, err := s.Apply(add)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := DecodeSnapshot(joining.Encode())
	if err != nil || decoded.Shards[1].State != ShardJoining || decoded.Checksum() != joining.Checksum() {
		t.Errorf("encoded: %v, %+v", err, decoded)
	}
	if followed, err := s.Follow(joining.Delta(add)); err != nil || followed.Shards[1].State != ShardJoining {
		t.Errorf("followed: %v", err)
	}
	file := joining.File()
	if content, err := file.Content(); err != nil || content.Shards[1].State != ShardJoining {
		t.Errorf("in a file: %v", err)
	}
	for want, c := range map[string]Change{
		"is joining and takes no ranges":      MoveRange{Shard: "b"},
		"it is being added":                   SetShardState{"b", ShardDraining},
		"only a new shard can be joining":     SetShardState{"a", ShardJoining},
		"there is a shard of that name":       add,
		"it is joining already":               SetShardState{"b", ShardJoining},
		"node b:1/d is a node of shard \"b\"": AddShard{Shard{Name: "x", Nodes: node("b")}},
	} {
		if _, err := joining.Apply(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %q", c, err, want)
		}
	}
	active, err := joining.Apply(SetShardState{"b", ShardActive})
	if err != nil || active.Shards[1].State != ShardActive || active.Checksum() == joining.Checksum() {
		t.Errorf("active: %v", err)
	}
	if gone, err := joining.Apply(RemoveShard{"b"}); err != nil || gone.Checksum() != s.Checksum() {
		t.Errorf("gone: %v", err)
	}
}

func TestRemoveFirstShard(t *testing.T) {
	shard := func(name string) Shard { return Shard{Name: name, Nodes: []Node{{Host: name, Port: 1, Database: "d"}}} }
	s, err := New(Content{Cluster: "c", Epoch: 7, Shards: []Shard{shard("a"), shard("b")}, Ranges: []KeyRange{{Shard: 1}}, Rules: DefaultKeyRules()})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []Change{RemoveShard{"a"}, RemoveFirstShard{"a", 6}, RemoveFirstShard{"b", 7}} {
		if _, err := s.Apply(c); err == nil {
			t.Errorf("Apply(%#v) succeeds, want an error", c)
		}
	}
	if next, err := s.Apply(RemoveFirstShard{"a", 7}); err != nil || next.Shards[next.Owner(0)].Name != "b" || len(next.Shards) != 1 {
		t.Errorf("Apply = %+v, %v, want a map of shard b", next, err)
	}
}
