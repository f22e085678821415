package fence

import "fmt"

// MoveSetting is set in every session that moves rows, to the name of its move. The triggers of the fence let such a session pass where they
// fire at all.
const MoveSetting = "shardproxy.move"

// ReplicaSQL switches user triggers, rules and foreign key checks off, as is right for rows that had all that done to them on another shard: for
// the session, or for the rest of a transaction. A superuser may do that, and from PostgreSQL 15 a role that was granted SET ON PARAMETER
// session_replication_role. Before, a superuser can leave the role a function (docs/reference/requirements.md). Others get 42501.
// Managed services let their highest role do so by SET, but not by set_config.
func ReplicaSQL(local bool) string {
	scope := "SESSION"
	if local {
		scope = "LOCAL"
	}
	return fmt.Sprintf(`DO $$ BEGIN
		SET %[2]s session_replication_role = replica;
	EXCEPTION WHEN insufficient_privilege THEN
		IF pg_catalog.to_regprocedure('shardproxy.as_replica(boolean)') IS NULL THEN
			RAISE;
		END IF;
		PERFORM shardproxy.as_replica(%[1]t);
	END $$;`, local, scope)
}
