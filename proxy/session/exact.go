package session

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// In mode exact a read shows every write whose commit any proxy has acknowledged before the read arrived. The primary always does.
// A replica does it once it has replayed the WAL of its primary, up to the position where that WAL ended after the read had arrived:
//
//	read ──► primary: where does the WAL end? ──► replica: wait until that is replayed ──► replica: the read
//
// So a read takes two more round trips, and the time by which the replica is behind. The question to the primary costs as much as a read by
// key. That is worth it only for statements that take long (exactLeast): the primary itself answers the others.

const (
	// exactLeast is how long a statement must usually take to run on replicas.
	exactLeast = 5 * time.Millisecond
	// exactShare bounds the time for which a replica may catch up: the statement's usual time divided by it, and at most NotFar.
	exactShare = 2
)

// notePace notes how long the statement of the round has taken. It is called if chooseReadMode has set reads.timed.
func (s *replicas) notePace(took time.Duration) {
	t := s.reads.timed
	if s.reads.timed = nil; !s.presence.waiter.Waited(s.asked) {
		t.Habits().Pace.Took(int64(took), int64(exactLeast/2))
	}
}

// catchUp prepares a statement in mode exact, before backends of its shards are taken. It takes backends of replicas,
// and waits until they have caught up. For the shards without such a replica, acquire then gives the primary. In other
// modes it does nothing.
func (s *backends) catchUp(ctx context.Context, shards []topology.ShardID) error {
	if s.reads.now.From != topology.ReadExact {
		return nil
	}
	cuts := s.parameters.takesCuts()
	if cuts && len(shards) > 1 && s.reads.from < 0 { // if the replicas had no cut, the statement could not run again
		return nil
	}
	asked := make([]*cluster.WALEndRequest, len(shards)) // all at the same time
	for i, shard := range shards {
		if slices.ContainsFunc(s.lanes, func(l *lane) bool {
			return l.shard == shard && (l.node == nil || l.current && l.taken == s.round.Load())
		}) {
			continue
		}
		to := s.routeTo(shard)
		if to.Shard.Wake(ctx) {
			to = s.routeTo(shard)
		}
		if len(to.Replicas) > 0 && to.View.Primary.Up() && !s.cluster.Pools.HeldBack(to.Shard.Name) {
			asked[i] = to.Written.End.Ask(to.Pool, cuts)
		}
	}
	var waiting []*lane
	patience := min(s.reads.usual/exactShare, cluster.NotFar)
	for i, shard := range shards {
		end, err := s.replicas.awaitWALEnd(ctx, asked[i])
		if err != nil {
			return err
		}
		if end == nil {
			continue
		}
		s.reads.end = end
		l, err := s.acquire(ctx, shard)
		s.reads.end = nil
		switch {
		case err != nil:
			return err
		case l.node == nil || l.begun:
			continue
		}
		if err := s.applySettings(l); err != nil { // before the query: the last session's timeouts would apply to it
			return err
		}
		l.endedCrossings = asked[i].EndedCrossings
		l.query(untilReplayed(end, patience), queryHidden)
		if err := s.answers.push(l); err != nil {
			return err
		}
		waiting = append(waiting, l)
	}
	for _, l := range waiting {
		l.rows = nil
		if err := s.answers.receive(l); err != nil {
			return err
		}
		l.current = len(l.rows) == 1 && l.rows[0][0] == "t"
		l.rows = nil
		if l.current {
			l.shown = true
			s.cluster.Stats.Reads[cluster.ReadReplica].Add(1)
			continue
		}
		s.cluster.Stats.Reads[cluster.ReadStale].Add(1)
		l.node.AwaitedInVain(patience)
		s.inUse.drop(l) // acquire gives the primary instead
	}
	return nil
}

// awaitWALEnd waits until the primary has said where its WAL ends. nil: it has not said so in time.
func (s *replicas) awaitWALEnd(ctx context.Context, q *cluster.WALEndRequest) (*inspect.WALEnd, error) {
	if q == nil {
		return nil, nil
	}
	canceled := s.presence.beginWait()
	defer s.presence.endWait()
	patience := time.NewTimer(cluster.RenewTime)
	defer patience.Stop()
	select {
	case <-q.Done:
		if q.Known {
			return &q.End, nil
		}
	case <-patience.C:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-canceled:
		return nil, backend.ErrCanceled
	}
	return nil, nil
}

// untilReplayed is a query by which a replica waits until it has replayed the WAL up to end, but at most the time in most.
// It gives true if the replica has done so in time.
func untilReplayed(end *inspect.WALEnd, most time.Duration) string {
	return fmt.Sprintf("WITH RECURSIVE wait(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM wait WHERE n < %[2]d"+
		" AND CASE WHEN pg_catalog.pg_last_wal_replay_lsn() >= '%[1]v' THEN false ELSE pg_catalog.pg_sleep(0.001) IS NOT NULL END)"+
		" SELECT pg_catalog.max(n) < %[2]d FROM wait", end, max(1, most.Milliseconds()))
}
