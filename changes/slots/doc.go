// Package slots is what the streams of changes keep on the shards: the names of their replication slots, and tables in the schema shardproxy.
//
//	consumer "warehouse"     first shard s1     s2             s3
//	a stream for each shard  warehouse_s1       warehouse_s2   warehouse_s3
//	or one stream            warehouse          warehouse_s2   warehouse_s3
//	                         and a Stream, with its Rounds
//
// Each shard has the tables, but only those of the first shard have rows.
package slots
