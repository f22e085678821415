// Package copyin distributes the data of one COPY … FROM STDIN over the shards.
//
//	data ──► rows ──► wait for numbers of sequences ──► wait for the shards of parents ──► a COPY on each shard
//
// A backend cannot answer a question while it takes data. So the data may be cut into pieces, each of which is a COPY of its own on the shards.
// Load is the central type.
package copyin
