package pgtest

import "testing"

// LikeAurora removes from a database the features that Amazon Aurora lacks without logical decoding: WAL positions, and
// the WAL receiver of a replica. Queries for them get Aurora's errors. Replicas of the server behave the same.
func (s *Server) LikeAurora(t testing.TB, db string) {
	t.Helper()
	s.Exec(t, db, auroraSQL)
}

// auroraSQL renames built-in functions and creates others with their names. They cannot be replaced, because
// PostgreSQL calls a built-in function without a look at the system catalogs.
const auroraSQL = `SET allow_system_table_mods = on;
CREATE FUNCTION pg_catalog.aurora_version() RETURNS text LANGUAGE sql AS $$SELECT '15.4'::text$$;
CREATE FUNCTION pg_catalog.aurora_refuses() RETURNS text LANGUAGE plpgsql AS $$BEGIN
	RAISE EXCEPTION USING ERRCODE = '55000', MESSAGE = 'wal_level must be set to ''logical''',
		HINT = 'WAL control functions cannot be executed when wal_level < logical.';
END$$;
DO $$
DECLARE name text;
BEGIN
	FOREACH name IN ARRAY '{pg_current_wal_lsn,pg_current_wal_insert_lsn,pg_current_wal_flush_lsn,pg_last_wal_receive_lsn,pg_last_wal_replay_lsn}'::text[] LOOP
		EXECUTE format('ALTER FUNCTION pg_catalog.%I() RENAME TO %I', name, 'real_' || name);
		EXECUTE format('CREATE FUNCTION pg_catalog.%I() RETURNS pg_lsn LANGUAGE sql AS ''SELECT pg_catalog.aurora_refuses()::pg_lsn''', name);
	END LOOP;
	FOREACH name IN ARRAY '{pg_control_system,pg_control_checkpoint,pg_control_init,pg_control_recovery}'::text[] LOOP
		EXECUTE format('ALTER FUNCTION pg_catalog.%I() RENAME TO %I', name, 'real_' || name);
		EXECUTE format('CREATE FUNCTION pg_catalog.%I(OUT system_identifier bigint, OUT timeline_id int, OUT wal_block_size int, OUT bytes_per_wal_segment int)
			LANGUAGE sql AS ''SELECT pg_catalog.aurora_refuses()::bigint, 0, 0, 0''', name);
	END LOOP;
END$$;
ALTER VIEW pg_catalog.pg_stat_wal_receiver RENAME TO real_pg_stat_wal_receiver;
CREATE VIEW pg_catalog.pg_stat_wal_receiver AS SELECT pg_catalog.aurora_refuses()::int AS pid, 0 AS received_tli;`
