// Package fence makes a shard refuse writes that were planned with an outdated map, and rows that it does not own, by
// plain SQL in its database.
//
//	write ──► table ── shardproxy_epoch, BEFORE … FOR EACH STATEMENT ──► refuse_stale()    40001 below epoch N
//	                └─ shardproxy_owner_…, AFTER … FOR EACH ROW ───────► owns(key hash)?
//	                                                                        └─ no ► refuse_foreign()  23514
//	proxy ──► shardproxy.fence: N, read again and again, so that reads are guarded too (the read lease)
//
// N is the least epoch whose map says correctly what the shard owns. N and the owned key hashes are constants in the
// bodies of the functions. [Set] replaces these bodies in a transaction that locks every fenced table. So it waits
// for writers that still use the old body, and later writers use the new one, whatever snapshot they read by. Both
// kinds of triggers are needed: statement triggers alone would let in rows of another shard, and row triggers alone
// would not see an UPDATE that matches no row.
//
// The package knows SQL and no connections: it sends everything through a [inspect.Query]. It does not decide which
// shard owns which keys.
package fence
