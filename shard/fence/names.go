package fence

import "shardproxy/topology"

// Schema has the objects of a fence. ConstraintEpoch and ConstraintOwner are the constraints that a refusal names:
// ConstraintEpoch for a write by a map that is too old (40001), ConstraintOwner for a row that the shard does not own
// (23514).
const (
	Schema          = "shardproxy"
	ConstraintEpoch = "shardproxy_epoch"
	ConstraintOwner = "shardproxy_owner"
)

// HistorySQL is the expression for the history of a server: when statistics were last set to zero, as a crash does and a clean restart does not, and the
// timeline. A transaction id is unique within one history. Amazon Aurora has no timeline, and without logical decoding refuses the question.
const HistorySQL = `pg_catalog.concat(pg_catalog.to_char(pg_catalog.timezone('UTC', pg_catalog.pg_stat_get_bgwriter_stat_reset_time()), ` +
	`'YYYYMMDDHH24MISSUS'), ' ',
	CASE WHEN pg_catalog.current_setting('wal_level') OPERATOR(pg_catalog.=) 'logical' OR pg_catalog.to_regproc('pg_catalog.aurora_version') IS NULL
	THEN pg_catalog.substr(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 1, 8) END)`

// HasLevels asks whether a shard has a fence of feature level 1 or above, which ReadEpoch needs.
const HasLevels = "SELECT pg_catalog.to_regclass('shardproxy.fence_state') IS NOT NULL"

// ReadEpoch asks for the epoch of the fence, for the isolation level of the transaction that reads it, and for the feature levels of the shard. Like
// HasLevels, it works under every setting of a session. So it goes past the view shardproxy.fence: a session of pg_dump may not read views.
const ReadEpoch = "SELECT epoch, pg_catalog.current_setting('transaction_isolation'), " + topology.LevelsSQL + " FROM shardproxy.fence_state"
