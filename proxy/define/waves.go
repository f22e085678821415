package define

import "shardproxy/topology"

// waveMax bounds the connections that one statement holds while indexes are built.
const waveMax = 32

// waves divides shards into groups of at most width, in their order. A server works for one shard of a group, so that its clients keep their share of it.
func waves(snap *topology.Snapshot, shards []topology.ShardID, width int) (list [][]topology.ShardID) {
	free, open := map[string]int{}, 0 // the first wave behind those of a server; the first one that is not full
	for _, shard := range shards {
		server := snap.Shards[shard].Nodes[0].Address()
		at := max(free[server], open)
		for at < len(list) && len(list[at]) >= width {
			at++
		}
		if at == len(list) {
			list = append(list, nil)
		}
		list[at], free[server] = append(list[at], shard), at+1
		for open < len(list) && len(list[open]) >= width {
			open++
		}
	}
	return list
}
