// Package locate finds the shards that have the rows of a statement, also while rows or key ranges move.
//
//	ByPlan ──► router.LookUp ──► Retry reads entries of global indexes ──► the next attempt
//	       └─► router.Held ────► Retry waits for the next map ───────────┘
//	CheckedAfter, CheckedAround: the statement runs again if its rows have changed their shard meanwhile
package locate
