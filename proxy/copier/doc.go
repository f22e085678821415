// Package copier runs COPY over several shards.
//
//	COPY FROM   the client's data ──► package copyin splits it ──► a COPY on each shard
//	COPY TO     the data of one shard after that of another, with one header and one trailer
package copier
