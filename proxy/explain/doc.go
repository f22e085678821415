// Package explain writes the answers to EXPLAIN that no single shard can give. It runs no statement.
//
//	EXPLAIN (SHARDPROXY)        Explainer   where a statement would run, and why
//	EXPLAIN on several shards   Append      the plans of the shards below one node
//	EXPLAIN ANALYZE in steps    Steps       the steps that package execute has timed
package explain
