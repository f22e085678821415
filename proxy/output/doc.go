// Package output holds the messages of a session on their way to the client, and decides when they leave.
//
//	shards ──Write──► DivertRows ──► Collect ──► held output ──► the client's socket
//	                      │             │            │
//	                      ▼             ▼            ▼
//	                 an operator    the caller    TakeBack, if the statement
//	                                of a nested   fails late or runs again
//	                                statement
//
// Output is the central type. One goroutine uses it.
package output
