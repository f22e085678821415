// Package doctor examines a whole cluster. It returns what is wrong, each with a hint what to do.
//
//	Doctor.Examine ─┬─ catalog, peers            what the proxy knows, and what these report
//	                ├─ each shard, some at a time: one connection, a few SELECTs, a time limit
//	                │     └─ facts ─► what is wrong with one shard, and what is not as on the others
//	                ├─ schemas, fences           see fingerprint.Differences and package fence
//	                └─ deep: rows                counts and sums of whole tables
//
// An examination changes nothing, unless it is asked to remove what moves have left behind. A server that does not
// answer is a finding like any other: one dead shard costs one line, and does not make the doctor hang.
package doctor
