// Package entries reads, adds and sweeps entries of global indexes outside of the clients' transactions, as the service user.
// It also reads and adds counterparts.
//
//	sessions ──Send──► a line for each shard's look-ups ──┐
//	         ──Send──► a line for its new entries ────────┼──► connections that sessions share
//	         ──Doubt─► the sweeper ───────────────────────┘
//
// A line has one batch under way, in one transaction. The next batch takes the requests that came meanwhile. A line waits neither for a connection nor
// long for a lock. If a request fails, its session does the work on its own backend, where waits, failovers and errors are handled.
// See docs/decisions/0070-entries-go-first.md.
package entries
