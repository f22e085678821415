// Package testbed runs one PostgreSQL or a cluster as a System, whose CPU time and round trips a benchmark can read.
//
//	clients ──────────► (Relay) ─► one PostgreSQL
//	clients ─► proxy ─► (Relay) ─► a server for each shard
package testbed
