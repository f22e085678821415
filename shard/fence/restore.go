package fence

import (
	"context"
	"fmt"
	"strconv"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Restore is a row of the table shardproxy.restores of a shard.
// It says that a database that was restored from a backup is being updated to match the map, or has been. Meanwhile only that work may read or write there.
type Restore struct {
	Epoch topology.Epoch      // of the map that was made for this restore, so that each restore has its own; 0: there was none
	Came  []topology.KeyRange // ranges that the backup did not have; kept here, because the fence does not show them any more once it is as the map says
	Ended bool
}

// LastRestore returns the last restore that the database knows of, the zero value where there was none.
func LastRestore(ctx context.Context, query inspect.Query) (r Restore, err error) {
	rows, err := query(ctx, "SELECT pg_catalog.to_regclass('shardproxy.restores') IS NOT NULL")
	if err != nil || len(rows) != 1 || rows[0][0] != "t" {
		return r, err
	}
	rows, err = query(ctx, "SELECT epoch, ended_at IS NOT NULL, came FROM shardproxy.restores ORDER BY epoch DESC LIMIT 1")
	if err != nil || len(rows) != 1 {
		return r, err
	}
	epoch, err := strconv.ParseUint(rows[0][0], 10, 63)
	if err != nil {
		return r, fmt.Errorf("shardproxy.restores has epoch %q", rows[0][0])
	}
	came, known := parsePairs(rows[0][2])
	if !known {
		return r, fmt.Errorf("shardproxy.restores has key ranges %q", rows[0][2])
	}
	return Restore{Epoch: topology.Epoch(epoch), Came: came, Ended: rows[0][1] == "t"}, nil
}

// BeginRestore keeps all other users away from the database until EndRestore. who is the name that operators see.
func BeginRestore(ctx context.Context, query inspect.Query, r Restore, who string) error {
	_, err := query(ctx, fmt.Sprintf(`CREATE SCHEMA IF NOT EXISTS shardproxy; GRANT USAGE ON SCHEMA shardproxy TO PUBLIC;
		CREATE TABLE IF NOT EXISTS shardproxy.restores (epoch bigint PRIMARY KEY, actor text NOT NULL, `+
		`came text NOT NULL, began_at timestamptz NOT NULL DEFAULT now(), ended_at timestamptz);
		INSERT INTO shardproxy.restores (epoch, actor, came) VALUES (%d, %s, '%s')`, r.Epoch, topology.Literal(who), appendPairs(nil, r.Came)))
	return err
}

// EndRestore lets the proxies work with the database again.
func EndRestore(ctx context.Context, query inspect.Query, epoch topology.Epoch) error {
	_, err := query(ctx, fmt.Sprintf("UPDATE shardproxy.restores SET ended_at = now() WHERE epoch = %d", epoch))
	return err
}
