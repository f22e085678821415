package slots

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/shard/fence"
	"shardproxy/topology/inspect"
)

// installSQL makes the tables. The lock keeps two proxies apart.
const installSQL = `SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('shardproxy: streams', 0));
CREATE SCHEMA IF NOT EXISTS shardproxy;
GRANT USAGE ON SCHEMA shardproxy TO PUBLIC;
CREATE TABLE IF NOT EXISTS shardproxy.streams (
	name text PRIMARY KEY,
	follows text NOT NULL,
	starts jsonb NOT NULL,
	restart jsonb NOT NULL,
	confirmed pg_lsn NOT NULL);
CREATE TABLE IF NOT EXISTS shardproxy.stream_rounds (
	name text REFERENCES shardproxy.streams ON DELETE CASCADE,
	base pg_lsn,
	epoch bigint NOT NULL,
	pieces text NOT NULL,
	PRIMARY KEY (name, base));
CREATE TABLE IF NOT EXISTS shardproxy.stream_copies (
	consumer text,
	shard text,
	owned text NOT NULL,
	at timestamptz NOT NULL DEFAULT pg_catalog.now(),
	PRIMARY KEY (consumer, shard));
CREATE TABLE IF NOT EXISTS shardproxy.stream_tables (
	schema_name text,
	table_name text,
	until jsonb NOT NULL,
	first_only boolean NOT NULL,
	at timestamptz DEFAULT pg_catalog.clock_timestamp(),
	PRIMARY KEY (schema_name, table_name, at))`

// openSQL is for a shard without a secret. There sessions of all roles write stream_tables, and pg_dump reads all tables.
const openSQL = `GRANT SELECT ON shardproxy.streams, shardproxy.stream_rounds, shardproxy.stream_copies, shardproxy.stream_tables TO PUBLIC;
GRANT INSERT ON shardproxy.stream_tables TO PUBLIC`

// ErrMarkersRefused says that the sessions of applications could not write their markers (package marker).
var ErrMarkersRefused = errors.New("not every role may call pg_logical_emit_message")

// Install makes the tables on a shard, where they are missing. Once the first shard has them, the schema is Streamed, and all sessions write
// markers. So install them there last.
func Install(ctx context.Context, query inspect.Query) error {
	rows, err := query(ctx, `SELECT `+inspect.StreamedSQL+`, pg_catalog.has_function_privilege('public', oid, 'EXECUTE') FROM pg_catalog.pg_proc
		WHERE proname = 'pg_logical_emit_message' AND pronamespace = 'pg_catalog'::regnamespace AND proargtypes[2] = 'text'::regtype`)
	switch {
	case err != nil:
	case len(rows) != 1 || rows[0][1] != "t":
		return ErrMarkersRefused
	case rows[0][0] != "t":
		err = makeTables(ctx, query)
	}
	if err != nil {
		return fmt.Errorf("making the tables for streams of changes: %w", err)
	}
	return nil
}

func makeTables(ctx context.Context, query inspect.Query) error {
	_, required, err := fence.ReadSecret(ctx, query)
	if err != nil {
		return err
	}
	rights := openSQL
	if required {
		rights = fence.RequireSecret // default privileges may have given some
	}
	_, err = query(ctx, installSQL+"; "+rights)
	return err
}
