package dispatch

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/topology"
)

// Many collected rows reach a shard in a temporary table. PostgreSQL cannot prepare a transaction that has used one. So in a transaction that may still write,
// only the shard that decides the commit gets such tables.

// mayCreateTables also asks for statement_timeout, in seconds. A shard applies it to each COPY, and so never to all of them.
var mayCreateTables = &backend.Statement{
	Name: backend.StatementPrefix + "may_create",
	SQL: "SELECT pg_catalog.current_setting('transaction_read_only') = 'off'" +
		" AND pg_catalog.has_database_privilege(pg_catalog.current_database(), 'TEMPORARY')," +
		" pg_catalog.date_part('epoch', pg_catalog.current_setting('statement_timeout')::pg_catalog.interval)",
}

// optionalTablesMax bounds the statements of a transaction that get tables although their rows fit into memory.
// A table holds a dozen locks until the commit, also if it is dropped.
const optionalTablesMax = 32

// Spool implements execute.Shards.
func (s *statement) Spool() *rowbuf.Spool {
	s.collects = time.Now()
	return &rowbuf.Spool{PageBytes: s.cluster.Live().FinishMemory, Blocks: s.client.Waiter.Task.AnnounceBlocking}
}

// neverPrepares reports whether the statement's transaction ends without a write.
func (s *statement) neverPrepares() bool {
	return s.tx.Snapshots.Own ||
		s.stmt.Attempt.OnlyStatement && !s.writes && !s.inWrite && !s.Template.Traits.Write && (!s.stmt.Extended || s.client.EndsRound())
}

// TableShard implements execute.Shards.
func (s *statement) TableShard(wanted topology.ShardID) topology.ShardID {
	if s.neverPrepares() {
		return wanted
	}
	return s.branches.Home.DeciderShard()
}

// AllowTables implements execute.Shards.
func (s *statement) AllowTables(ctx context.Context, shards []topology.ShardID, otherwise error) (prefix string, err error) {
	if len(shards) > s.branches.ReadsAtOnce() || slices.ContainsFunc(shards, func(shard topology.ShardID) bool { return s.TableShard(shard) != shard }) {
		return "", otherwise
	}
	if err := s.branches.Cuts.Agree(ctx, shards); err != nil {
		return "", err
	}
	branches := make([]*branch.Branch, len(shards))
	for i, shard := range shards {
		if branches[i], err = s.finalBranch(ctx, shard); err != nil {
			return "", err
		}
		if branches[i].Node != nil && otherwise != nil {
			return "", &attempt.ReplicaError{Err: otherwise}
		} else if branches[i].Node != nil {
			return "", nil
		}
	}
	if otherwise == nil && s.tx.Open && !s.tx.Snapshots.Own && branches[0].Tables >= optionalTablesMax {
		return "", nil
	}
	branches[0].Ask(mayCreateTables, lane.BindNothing)
	if err := branches[0].Receive(); err != nil {
		return "", err
	}
	row := branches[0].LastRow()
	if len(row) != 2 || row[0] != "t" {
		return "", otherwise
	}
	seconds, _ := strconv.ParseFloat(row[1], 64)
	s.timeout = time.Duration(seconds * float64(time.Second))
	for i, b := range branches {
		b.NoteTables(i == 0 && !s.neverPrepares())
	}
	return topology.RowsTablePrefix + strconv.FormatUint(rand.Uint64(), 36) + "_", nil //nolint:gosec // it only has to differ from the names of the transaction
}
