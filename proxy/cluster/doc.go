// Package cluster holds what all sessions of one proxy share: the map and the schema in force, the connections to the shards, limits and counters.
//
//	Start, Maintain ─► Cluster ◄─ Configure (a reload)
//	                     ├ InForce, SchemaKeeper   the map that statements are planned with
//	                     ├ Routes, Pools, Watch    the way from a user to the nodes of a shard
//	                     ├ Turns, Shares           limits on users and keys
//	                     ├ Numbers                 one statement for the numbers that sessions need from sequences; ProxyBlocks
//	                     └ Stats
//
// The package knows no client and no session. Any goroutine may use a Cluster.
package cluster
