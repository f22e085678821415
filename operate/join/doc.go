// Package join makes an empty database a shard of a running cluster, while clients go on to write to the reference tables.
//
//	look ──► fence, schema (pg_dump) ──► rows of reference tables, again and again ──► joining ──► last rows, proof ──► active
//	         \______________ nobody is kept waiting ______________/                    \___ all-shard writes wait ___/
//
// As soon as the map lists the new shard as joining (topology.ShardJoining), the proxies hold back all statements that must run on every
// shard. Then the fence of the first shard is raised to the epoch of that map, so that a proxy with an older map cannot write to a reference table
// either: such a write needs all shards. Now the reference tables of the first shard do not change any more. The new shard gets the same
// rows, both schemas and rows are compared, and the shard becomes active. If the proxy that adds a shard is killed, the shard stays joining until
// another proxy takes it out of the map.
//
// The new shard also gets the publications of the first shard, and a replication slot for each consumer of changes, before it can own a row.
//
// A shard whose server was restored from an older backup comes back in a similar way, but no client can use it meanwhile: see Restore.
//
// The first shard leaves by a handover to the second: see RemoveFirst.
//
// If the addition of a shard fails, the cluster is as before. The new database may have a fence, the whole schema and some rows. The next
// attempt continues from there.
package join
