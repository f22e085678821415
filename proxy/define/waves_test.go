package define

import (
	"fmt"
	"testing"

	"shardproxy/topology"
)

func TestWaves(t *testing.T) {
	for servers, want := range map[string]string{
		"aaa": "[[0] [1] [2]]", "abcde": "[[0 1 2] [3 4]]", "aabbccdd": "[[0 2 4] [1 3 5] [6] [7]]", "abab": "[[0 1] [2 3]]",
	} {
		var snap topology.Snapshot
		var shards []topology.ShardID
		for i, host := range servers {
			snap.Shards = append(snap.Shards, topology.Shard{Nodes: []topology.Node{{Host: string(host), Role: topology.Primary}}})
			shards = append(shards, topology.ShardID(i))
		}
		if got := fmt.Sprint(waves(&snap, shards, 3)); got != want {
			t.Errorf("waves of shards on the servers %s = %s, want %s", servers, got, want)
		}
	}
}
