package proxy

import (
	"context"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// serverOf gives the same for all databases of one server, whatever address leads there.
const serverOf = "SELECT pg_catalog.concat(pg_catalog.pg_postmaster_start_time(), ' ', pg_catalog.current_setting('port'))"

// servers gives the shards on which a statement runs about roles, which the databases of a server share: one shard of each server.
func (s *planner) servers(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	seen, first := make(map[string]bool, len(shards)), make([]topology.ShardID, 0, len(shards))
	for _, shard := range shards {
		l, err := s.claimLane(ctx, shard)
		if err != nil {
			return nil, err
		}
		server, err := s.answers.run(l, serverOf)
		if err != nil {
			return nil, err
		}
		if name := server[0][0]; !seen[name] {
			seen[name], first = true, append(first, shard)
		}
	}
	if s.tx.open && len(first) < len(shards) { // another shard of the server could not see the role before the transaction is committed
		return nil, wire.Errorf(wire.CodeActiveTransaction, "roles cannot be changed inside a transaction block, as several shards are on one server").
			WithHint("Run the statement by itself.")
	}
	return first, nil
}

// checkDatabase refuses a statement about another database than that of all shards.
func (s *planner) checkDatabase(t *router.Template, shards []topology.ShardID) error {
	for _, shard := range shards {
		if t.Database != s.routeTo(shard).view.Primary.Database {
			return wire.Errorf(wire.CodeFeatureNotSupported, "the database of shard %s is not \"%s\"", s.stmt.snap.Shards[shard].Name, t.Database).
				WithHint("Run the statement on each server.")
		}
	}
	return nil
}
