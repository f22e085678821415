// Package gain measures what the shards add to the capacity of a running cluster, and finds the reference tables that stand in the way.
//
//	counters of this proxy ──► window ──► Load ─┐
//	the Loads of the peers ──► cache ───────────┼──► Report: the gain; each table with its size, writes and alarms
//	sizes on a few shards  ──► cache ───────────┘
//
// The central type is Monitor. The gain is the statements of clients, divided by the statements that the busiest shard has executed.
// The weighted gain divides their costs, by package weight.
package gain
