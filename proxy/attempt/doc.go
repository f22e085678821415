// Package attempt decides whether a statement or a round can run again without the client's noticing. Only this package takes answers back.
//
//	Round       what the client sends until it gets ReadyForQuery
//	Statement   the current statement: its map, its arguments, and the History of its attempts
//	Attempt     one run of it: where its answer begins, and whether a rollback or a savepoint undoes it
//
// limits.go lists all reasons to run again.
package attempt
