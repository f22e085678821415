package postgres

import "fmt"

// LetMoveRows returns SQL by which a superuser allows a role to move rows between shards. Moved rows must not fire
// triggers and foreign keys again, which have acted on them already. PostgreSQL 14 has no such right, so the SQL
// creates a function for it in the current database. Run in template1, it also works for all databases that are
// created later. docs/reference/requirements.md explains both to users.
func LetMoveRows(role string) string {
	return fmt.Sprintf(`DO $do$ BEGIN
	IF pg_catalog.current_setting('server_version_num')::int >= 150000 THEN
		EXECUTE 'GRANT SET ON PARAMETER session_replication_role TO %[1]s';
		RETURN;
	END IF;
	CREATE SCHEMA IF NOT EXISTS shardproxy AUTHORIZATION %[1]s;
	CREATE OR REPLACE FUNCTION shardproxy.as_replica(is_local boolean) RETURNS text LANGUAGE sql SECURITY DEFINER
		AS $$ SELECT pg_catalog.set_config('session_replication_role', 'replica', is_local) $$;
	REVOKE ALL ON FUNCTION shardproxy.as_replica FROM PUBLIC;
	GRANT EXECUTE ON FUNCTION shardproxy.as_replica TO %[1]s;
END $do$`, role)
}
