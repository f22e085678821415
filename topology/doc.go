// Package topology says who owns which keys: the hash of a shard key, the key ranges of the ring, the shards with
// their nodes, and the tables with the columns that place their rows.
//
//	shard key ──Hash…──► KeyHash ──Snapshot.Owner──► ShardID ──► Shard ──► Node
//
// A Snapshot is all of it at one epoch. It never changes: Apply makes a new one of it and a Change. placement.go says where the rows of a table are.
//
// Everything here is a value: no network, no files, no clock. What works with these values is in folders of its own:
//
//	catalog      keeps the map in a PostgreSQL database, where changes are decided
//	gossip       carries news between the proxies
//	keeper       holds the map of this proxy: it takes newer ones from the two above, and keeps the last one in a file
//	inspect      asks a PostgreSQL server for its schema, its role and its WAL position
//	fingerprint  compares the schemas of two shards
package topology
