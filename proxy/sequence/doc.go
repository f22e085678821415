// Package sequence gives a session the numbers of sequences, and remembers them for currval and lastval.
// Only the sequences of the first shard count (docs/decisions/0014-sequences-live-on-the-first-shard.md).
//
// Numbers is the central type. It takes a number from the first of these that has one:
//
//	a sequence that COPY's transaction has locked ─► the last run of this round ─► the session's block ─► the proxy's block ─► the first shard
//
// A function draws by itself, on its own shard. Reservation gives that shard numbers in advance.
package sequence
