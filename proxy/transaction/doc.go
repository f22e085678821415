// Package transaction owns a client's transaction over several shards: its savepoints, its commit in two phases, and its recovery. It knows no client.
//
//	Block      the state, the savepoints, and what a shard must run when it joins
//
//	TwoPhase ──INSERT, COMMIT──► shardproxy.commits on the shard that decides ◄── Decisions: does the table exist, was it committed?
//	   │                                                                            ▲
//	   └─PREPARE TRANSACTION──► the other shards ◄──COMMIT PREPARED, ROLLBACK PREPARED── Recovery
//
// A transaction that is prepared, and whose proxy is gone, ends as the first of its shards has decided.
// Where that shard knows of no decision, the proxy that asks aborts the transaction. Deadlocks finds sessions that wait for each other on different shards.
// A restore point records a WAL position on each server while a barrier keeps decisions from being made.
package transaction
