package session

import (
	"context"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// serverOf gives the same value for all databases of one server, whatever address leads there.
const serverOf = "SELECT pg_catalog.concat(pg_catalog.pg_postmaster_start_time(), ' ', pg_catalog.current_setting('port'))"

// checkDatabase refuses a statement about another database than that of all shards.
func (s *runner) checkDatabase(t *router.Template, shards []topology.ShardID) error {
	for _, shard := range shards {
		if t.DDL.Database != s.client.RouteTo(shard).View.Primary.Database {
			return wire.Errorf(wire.CodeFeatureNotSupported, "the database of shard %s is not \"%s\"", s.stmt.Snap.Shards[shard].Name, t.DDL.Database).
				WithHint("Run the statement on each server.")
		}
	}
	return nil
}

// servers gives the shards on which a statement runs about roles, which the databases of a server share: one shard of each server.
func (s *runner) servers(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	seen, first := make(map[string]bool, len(shards)), make([]topology.ShardID, 0, len(shards))
	for _, shard := range shards {
		b, err := s.branches.ClaimOne(ctx, shard)
		if err != nil {
			return nil, err
		}
		server, err := b.Run(serverOf)
		if err != nil {
			return nil, err
		}
		if name := server[0][0]; !seen[name] {
			seen[name], first = true, append(first, shard)
		} else if !b.Begun && b.Synced && !b.Pinned {
			s.branches.Drop(b)
		}
	}
	if s.tx.Open && len(first) < len(shards) { // another shard of the server could not see the role before the transaction is committed
		return nil, wire.Errorf(wire.CodeActiveTransaction, "roles cannot be changed inside a transaction block, as several shards are on one server").
			WithHint("Run the statement by itself.")
	}
	return first, nil
}
