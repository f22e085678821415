// Package constraints makes unique constraints, foreign keys and triggers hold across shards.
//
//	ExpectReports ──► ListenFor, on each branch ──► the statement ──► each shard reports its changes ──► the client hears of success
//	                                                                     ├─► entries of global indexes
//	                                                                     ├─► keys and counterparts
//	                                                                     └─► deferred statements of triggers, which may report again
//
// Atomically and WriteOnOne do all that in one transaction. Package globalindex has the side of the shards.
package constraints
