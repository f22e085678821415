// Package define runs the statements that define or maintain objects (ddl.Change), so that all shards keep the same schema. Along with the client's
// text it makes what a table needs on the shards: its fence, its global indexes, and the tables of keys for its foreign keys.
//
//	Run ─┬─ bare           outside of a transaction, one shard after another
//	     ├─ placement      rows get another placement (colocation, broadcast, tablehold)
//	     ├─ addcolumn      a reference table gets columns
//	     ├─ createas       CREATE TABLE AS, materialized views
//	     └─ statement      the client's text, and then: fence, globalindex, foreignkey, shardkey, align
//
// All but the first run in one transaction over all shards. session.DDL sends the texts, and settles what the shards report.
package define
