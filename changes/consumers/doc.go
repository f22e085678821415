// Package consumers manages the replication slots of the consumers of change streams (package slots has their names).
//
//	Read, on each shard ─► List ─► a Slot for each consumer and shard ─┬─► SHOW STREAMS, doctor
//	                                                                   ├─► Cluster.Drop, Cluster.Release
//	                                                                   └─► Watcher: metrics, alarms, the limit on retained WAL
//
// It does not read changes: package changes does.
package consumers
