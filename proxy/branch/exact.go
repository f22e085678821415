package branch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// In mode exact a read shows every write whose commit any proxy has acknowledged before the read arrived. The primary always does.
// A replica does it once it has replayed the WAL of its primary, up to the position where that WAL ended after the read had arrived:
//
//	read ──► primary: where does the WAL end? ──► replica: wait until that is replayed ──► replica: the read
//
// So a read takes two more round trips, and the time by which the replica is behind. The question to the primary costs as much as a read by
// key. That is worth it only for statements that take long: the primary itself answers the others.

// exactShare bounds the time for which a replica may catch up: the statement's usual time divided by it, and at most NotFar.
const exactShare = 2

// catchUp prepares a statement in mode exact, before backends of its shards are taken. It takes backends of replicas,
// and waits until they have caught up. For the shards without such a replica, acquire then gives the primary. In other
// modes it does nothing.
func (s *Set) catchUp(ctx context.Context, shards []topology.ShardID) error {
	if s.reads.Now.From != topology.ReadExact {
		return nil
	}
	cuts := s.reads.TakesCuts()
	if cuts && len(shards) > 1 && !s.round.MayUsePrimary() { // if the replicas had no cut, the statement could not run again
		return nil
	}
	asked := make([]*cluster.WALEndRequest, len(shards)) // all at the same time
	for i, shard := range shards {
		if slices.ContainsFunc(s.All, func(b *Branch) bool {
			return b.Shard == shard && (b.Node == nil || b.current && b.taken == s.client.Round())
		}) {
			continue
		}
		to := s.client.RouteTo(shard)
		if to.Shard.Wake(ctx) {
			to = s.client.RouteTo(shard)
		}
		if len(to.Replicas) > 0 && to.View.Primary.Up() && !s.cluster.Pools.HeldBack(to.Shard.Name) {
			asked[i] = to.Written.End.Ask(to.Pool, cuts)
		}
	}
	var waiting []*Branch
	patience := min(s.reads.Usual/exactShare, cluster.NotFar)
	for i, shard := range shards {
		end, err := s.reads.AwaitWALEnd(ctx, asked[i])
		if err != nil {
			return err
		}
		if end == nil {
			continue
		}
		s.reads.End = end
		b, err := s.acquire(ctx, shard)
		s.reads.End = nil
		switch {
		case err != nil:
			return err
		case b.Node == nil || b.Begun:
			continue
		}
		if err := s.ApplySettings(b); err != nil { // before the query: the last session's timeouts would apply to it
			return err
		}
		b.endedCrossings = asked[i].EndedCrossings
		b.Query(untilReplayed(end, patience), lane.QueryHidden)
		if err := b.Push(); err != nil {
			return err
		}
		waiting = append(waiting, b)
	}
	for _, b := range waiting {
		b.Rows = nil
		if err := b.Receive(); err != nil {
			return err
		}
		b.current = len(b.Rows) == 1 && b.Rows[0][0] == "t"
		b.Rows = nil
		if b.current {
			b.shown = true
			s.cluster.Stats.Reads[cluster.ReadReplica].Add(1)
			continue
		}
		s.cluster.Stats.Reads[cluster.ReadStale].Add(1)
		b.Node.AwaitedInVain(patience)
		s.Drop(b) // acquire gives the primary instead
	}
	return nil
}

// untilReplayed is a query by which a replica waits until it has replayed the WAL up to end, but at most the time in most.
// It gives true if the replica has done so in time.
func untilReplayed(end *inspect.WALEnd, most time.Duration) string {
	return fmt.Sprintf("WITH RECURSIVE wait(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM wait WHERE n < %[2]d"+
		" AND CASE WHEN pg_catalog.pg_last_wal_replay_lsn() >= '%[1]v' THEN false ELSE pg_catalog.pg_sleep(0.001) IS NOT NULL END)"+
		" SELECT pg_catalog.max(n) < %[2]d FROM wait", end, max(1, most.Milliseconds()))
}
