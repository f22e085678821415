// Package changes serves logical replication: a consumer reads the changes of one shard, or of all shards as one stream, as it would from one
// PostgreSQL. A Server runs a session for each connection, with connections of its own to the shards.
//
//	shard ─► link ─► source: whole transactions, without what moves and copies write ─┐
//	shard ─► link ─► source ──────────────────────────────────────────────────────────┤
//	                                                                                  ▼
//	                      one shard: in the order of its WAL ◄── run ──► merged: by stored Rounds (package slots)
//	                                             └─────────► consumer ◄─────────┘
//
// docs/decisions/0050-the-order-of-changes-is-stored.md explains the positions of the merged stream.
package changes
