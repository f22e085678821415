// Package history finds anomalies of isolation in a record of transactions that append unique numbers to lists, and read lists.
//
// The final lists give the order of all writes. A read is a prefix of such a list, so its length says which writes it has seen:
//
//	final list   1  4  7  9      the writer of 4 ──ww──► the writer of 7
//	a read       1  4            the writer of 4 ──wr──► the reader ──rw──► the writer of 7
//
// [Check] takes the [Transaction] values of one isolation level. It knows nothing of shards, servers or time.
package history
