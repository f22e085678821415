package session

import (
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// serverOf gives the same value for all databases of one server, whatever address leads there.
const serverOf = "SELECT pg_catalog.concat(pg_catalog.pg_postmaster_start_time(), ' ', pg_catalog.current_setting('port'))"

// checkDatabase refuses a statement about another database than that of all shards.
func (s *planner) checkDatabase(t *router.Template, shards []topology.ShardID) error {
	for _, shard := range shards {
		if t.DDL.Database != s.routeTo(shard).View.Primary.Database {
			return wire.Errorf(wire.CodeFeatureNotSupported, "the database of shard %s is not \"%s\"", s.stmt.snap.Shards[shard].Name, t.DDL.Database).
				WithHint("Run the statement on each server.")
		}
	}
	return nil
}
