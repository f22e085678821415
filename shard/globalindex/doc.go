// Package globalindex enforces unique indexes across shards.
// An index without the shard key, such as one on an e-mail address, would otherwise hold only within each shard.
//
//	INSERT INTO users ──► shard of the user ── triggers ──► settings of the session: "a@x is new, of user 7"
//	                                                          │ the proxy reads them behind the statement
//	                      shard of hash('a@x') ◄──────────────┘ and writes the entry there, before the row commits
//
// Each such index has a table of entries in schema shardproxy_index: the values of a row, their hash, and the row's shard
// key. The table is sharded by the hash, so equal values meet on one shard, whose own unique index refuses the second. It
// is a sharded table like any other: fences, moves and dumps know it as such. An entry may be without a row: sweep.go and sweep.sql.
//
// Foreign keys hold over all shards in a like way: references.go and references.sql. Clients can neither use these tables nor make up what is reported:
// call.go, report.sql and rights.sql. secure.go brings shards of earlier versions to that state.
//
// The package has the SQL of all that. The sessions of the proxy run it.
package globalindex
