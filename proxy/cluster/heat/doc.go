// Package heat finds out, from samples, which keys and which statements make the load of this proxy.
//
//	statement with keys ── 1 in 32 ──► Keys        the last samples ──Picture──► hot keys, ranges and shards
//	statement ──► Round ── by time ──► Statements  sums by shape    ──List─────► scatters, slow statements
//	statement ──────────── all ──────► Shapes      calls by text    ──OfAll────► the advice on placements
//
// A statement that is not sampled draws two random numbers and adds to one counter: it takes no lock. A sample
// takes a lock, and allocates only until the tables have their size. The zero value of each type is ready for use.
package heat

// Every says how many statements one sample stands for. At 100,000 statements a second, the locks are taken 3,000 times.
const Every = 32

// Heat is what the sessions of a proxy have sampled.
type Heat struct {
	Keys       Keys
	Statements Statements
	Shapes     Shapes
}
