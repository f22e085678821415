// Package replay runs the steps of a transaction on the shards that are absent from it, in waves and on connections of its own
// (docs/decisions/0067-absent-shards-replay-a-transaction.md).
//
//	                      ┌─ Rehearse   run, and roll back: which shards must join after all?
//	transaction.Step ─────┼─ Parts      run and prepare, before the decision: all shards or none
//	                      └─ Journal    run and commit, behind the decision: each shard when it can
package replay
