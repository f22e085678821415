// Package advice finds the placements with which an application gains most from its shards. It only reads.
//
//	Read ─────────► Database ──Propose──► Plan ──Advise(statements)──► Advice: steps, gains, bounds
//	ReadCluster ──►          ──Current──►      └─Judge(statements)───► the verdict on each statement
//
// A Plan has a placement for each table: the present one, or the one that the schema suggests. Advise begins there:
//
//	model, options   the tables, the columns that statements compare and join, and the placements that each table could have
//	sample           how the values of these columns are distributed, and whether rows that refer to each other have one shard key
//	installed        the schema that proxies would see, by which the proxy's own router plans the statements
//	cost, load       the statements that shards execute for a plan, and the share of the busiest shard
//	search, advice   the best options for all tables together, and the order of the steps
//
// See docs/decisions/0060-the-load-advises-placements.md.
package advice
