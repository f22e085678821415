package define

import "shardproxy/topology"

// waveMax bounds the connections that one statement holds while indexes are built.
const waveMax = 32

// waves divides shards into groups of at most width, in their order.
// A group has at most one shard of each server, so that the server keeps capacity for its clients.
func waves(snap *topology.Snapshot, shards []topology.ShardID, width int) (list [][]topology.ShardID) {
	free, open := map[string]int{}, 0 // free: the first wave after a server's last one; open: the first wave that is not full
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
