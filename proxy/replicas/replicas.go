package replicas

import (
	"context"
	"errors"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Acquire takes a backend of a replica for the current statement. It gives nil if the primary must answer.
func (s *Reads) Acquire(ctx context.Context, to *cluster.Route, shard topology.ShardID) (*backend.Node, *backend.Conn, error) {
	exact := s.Now.From == topology.ReadExact
	if exact && s.End == nil {
		return nil, nil, nil
	}
	node, pool := s.choose(ctx, to, shard)
	if node == nil {
		return nil, nil, nil
	}
	be, err := pool.Acquire(ctx, &s.client.Waiter)
	switch {
	case errors.Is(err, backend.ErrCanceled), ctx.Err() != nil:
		return nil, nil, err
	case err != nil:
		to.Shard.Suspect(node)
		s.cluster.Stats.Reads[cluster.ReadDown].Add(1)
		return nil, nil, nil
	// The replica may have restarted with older data, or the wait for the backend was long.
	case !exact && (!node.Covers(be) || !s.FreshEnough(shard, node, be)), !s.Confirmed(ctx, to, shard):
		pool.Release(be)
		to.Shard.Look()
		s.cluster.Stats.Reads[cluster.ReadStale].Add(1)
		return nil, nil, nil
	}
	node.Begin()
	if !exact { // the caller counts an exact read, once the replica has caught up
		s.cluster.Stats.Reads[cluster.ReadReplica].Add(1)
	}
	return node, be, nil
}

// choose picks the replica that answers the current statement, and its pool. nil: the primary answers.
func (s *Reads) choose(ctx context.Context, to *cluster.Route, shard topology.ShardID) (*backend.Node, *backend.Pool) {
	if len(to.Replicas) == 0 {
		return nil, nil
	}
	if !s.Confirmed(ctx, to, shard) {
		s.cluster.Stats.Reads[cluster.ReadLease].Add(1)
		return nil, nil
	}
	why := cluster.ReadDown
	fits := func(n *backend.Node) bool {
		if !n.Up() {
			return false
		}
		why = cluster.ReadStale
		if s.End != nil {
			return s.mayCatchUp(n)
		}
		return s.FreshEnough(shard, n, nil)
	}
	at := to.Pick(s.client.Asked, fits)
	if at >= 0 && s.Now.From == topology.ReadSession && to.View.Primary.Up() && to.Outpaced(at, s.client.Asked) {
		at = -1 // the session can leave the slow replica whose rows it has seen: the primary has them, and soon the other replicas do
	}
	if at < 0 {
		s.cluster.Stats.Reads[why].Add(1)
		to.Shard.Look()
		return nil, nil
	}
	if s.End == nil && s.client.Asked.Sub(to.Replicas[at].Fresh()) > s.cluster.Live().Reads.LagMax/2 {
		to.Shard.Look() // measure the replica again before what is known of it is too old
	}
	pool := to.Pools[at].Load()
	if pool == nil {
		pool = to.PoolOf(to.Replicas[at], s.cluster.Pools, s.client.User.ServerUser)
		to.Pools[at].Store(pool)
	}
	return to.Replicas[at], pool
}

// FreshEnough reports whether a replica has the data that the read mode of the current statement asks for. be is as for
// shownBy. In mode exact the answer is no, since only the replica itself can tell.
func (s *Reads) FreshEnough(shard topology.ShardID, n *backend.Node, be *backend.Conn) bool {
	fresh := n.Fresh()
	if !fresh.After(*s.cluster.InForce.Changed.Load()) {
		return false
	}
	lag := s.client.Asked.Sub(fresh)
	if lag > s.cluster.Live().Reads.LagMax {
		return false
	}
	switch s.Now.From {
	case topology.ReadExact:
		return false
	case topology.ReadSession:
		return s.shownBy(n, be, shard) && s.cluster.MomentOf(fresh) > s.lastAcknowledged(shard)
	case topology.ReadBounded:
		return lag <= s.Now.Most
	}
	return true
}

// Confirmed reports whether the shard's primary still works by the session's map. It is asked again when its last
// answer (the lease) is old. While the primary is away, the replica itself can confirm that, but only after its answer:
// see branch.Set.ConfirmReplicas.
func (s *Reads) Confirmed(ctx context.Context, to *cluster.Route, shard topology.ShardID) bool {
	lease, here, now := to.Pool.Lease(), to.View.Primary.Up(), time.Now()
	if here && LeaseAge(lease, now) > topology.LeaseTime/2 && to.Pool.Renew() {
		lease = renewLease(ctx, s.cluster, &s.client.Routes.Snap.Shards[shard], to.Pool)
	}
	if LeaseAge(lease, now) > topology.LeaseTime {
		s.doubted = !here && !s.block.Open && !s.quota.Scatters
		return s.doubted
	}
	return lease.Epoch <= s.client.StampEpoch()
}

// shownBy reports whether a replica has all that the session has seen of a shard. be is a connection to the replica;
// nil if there is none yet, when the replica that answered last is assumed not to have restarted since.
func (s *Reads) shownBy(n *backend.Node, be *backend.Conn, shard topology.ShardID) bool {
	last, fresh := s.seen.last(shard), s.cluster.MomentOf(n.Fresh())
	if fresh <= last.primary && n.Lag() > cluster.NotFar {
		return false
	}
	at := min(last.at, s.cluster.MomentOf(s.client.Asked))
	return fresh > last.at || n == last.by && (be == nil || s.cluster.MomentOf(be.Born()) < at || s.cluster.MomentOf(n.Since()) < at)
}

// lastAcknowledged returns when any client last got the acknowledgement of a write that the current statement may read on a shard.
// Within a transaction it includes all writes of this session, because later statements may have to stay on the same replica.
func (s *Reads) lastAcknowledged(shard topology.ShardID) cluster.Moment {
	on, keys := s.WrittenOn(shard), &s.stmt.Args.Keys
	if !s.Common && !keys.Known() {
		return cluster.Moment(on.Any.Load())
	}
	last := on.Unkeyed.Load()
	if s.block.Open {
		last = max(last, int64(s.seen.last(shard).wrote))
	}
	for _, key := range keys.List {
		last = max(last, s.cluster.Written.Key(key).Load())
	}
	return cluster.Moment(last)
}

// WrittenOn gives the times of the last writes on a shard.
func (s *Reads) WrittenOn(shard topology.ShardID) *cluster.WrittenOn {
	if to := s.client.Routes.To[shard].Load(); to != nil {
		return to.Written
	}
	return s.cluster.Written.On(s.client.ShardName(shard))
}

// mayCatchUp reports whether a replica is likely to replay the WAL up to Reads.End soon.
func (s *Reads) mayCatchUp(n *backend.Node) bool {
	return n.Follows(s.End.Timeline) && n.Lag() <= cluster.NotFar && n.Awaits(s.client.Asked)
}

// AwaitWALEnd waits until the primary has said where its WAL ends. nil: it has not said so in time.
func (s *Reads) AwaitWALEnd(ctx context.Context, q *cluster.WALEndRequest) (*inspect.WALEnd, error) {
	if q == nil {
		return nil, nil
	}
	canceled := s.client.BeginWait()
	defer s.client.EndWait()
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
