// Package adopt makes a cluster of one PostgreSQL server that has rows and clients, and one plain server of a cluster.
//
//	Run:  rights ► catalog ► proxy ► clients, restart ► fences ► children ► foreign keys ► shards ► rebalance ► doctor
//	Undo: drain ► remove shards ► remove what is ours ► catalog
//
// An Adoption stores nothing. Each step looks at servers and catalog to see whether it is done, so a command that was interrupted goes on when it is repeated.
// Most steps are commands of shardctl. Two are SQL on the first shard, because they are cheap only while that shard has all rows:
// tables come to be co-located with their parents, and foreign keys get their tables of keys. Package advice decides on the placements of the tables.
package adopt
