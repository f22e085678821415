// Package replay brings schema changes to the shards that were away when these were committed, in waves and on connections of its own
// (docs/decisions/0067-wide-transactions-borrow-connections.md).
//
//	transaction.Step ──► Entry, on the first shard ──► Journal ──► each skipped shard, before it serves again
package replay
