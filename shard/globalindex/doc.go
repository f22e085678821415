// Package globalindex makes unique indexes hold over all shards that each shard could only check for itself, such as that
// of an e-mail address.
//
//	INSERT INTO users ──► shard of the user ── triggers ──► settings of the session: "a@x is new, of user 7"
//	                                                          │ the proxy reads them behind the statement
//	                      shard of hash('a@x') ◄──────────────┘ and writes the entry there, in the same transaction
//
// Each such index has a table of entries in schema shardproxy_index: the values of a row, their hash, and the row's shard
// key. The table is sharded by the hash, so equal values meet on one shard, whose own unique index refuses the second. It
// is a sharded table like any other: fences, moves and dumps know it as such.
//
// Foreign keys hold over all shards in a like way: references.go and references.sql. Clients can neither use these tables nor make up what is reported: call.go,
// report.sql and rights.sql. secure.go brings shards of earlier versions to that state.
//
// The package has the SQL of all that. The proxy runs it: see proxy/session/writeentries.go and proxy/session/references.go.
package globalindex
