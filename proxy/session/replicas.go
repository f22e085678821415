package session

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// Replicas decides which replica may answer a read.
type Replicas struct {
	*Conversation
	presence *Presence
	quota    *Quota
}

// ReadMode gives the value of shardproxy.read that is in force. The transaction's goes before the session's, then come
// those of the startup message, the user and the configuration.
func (s *Replicas) ReadMode() topology.ReadMode {
	for _, m := range [...]topology.ReadMode{s.Tx.Read, s.Reads.Mode, s.Reads.Base, s.User.Read} {
		if m.From != topology.ReadUnset {
			return m
		}
	}
	return s.Cluster.Live().Reads.Mode
}

// choose picks the replica that answers the current statement, and its pool. nil: the primary answers.
func (s *Replicas) choose(ctx context.Context, to *cluster.Route, shard topology.ShardID) (*backend.Node, *backend.Pool) {
	if len(to.Replicas) == 0 {
		return nil, nil
	}
	if !s.confirmed(ctx, to, shard) {
		s.Cluster.Stats.Reads[cluster.ReadLease].Add(1)
		return nil, nil
	}
	why := cluster.ReadDown
	fits := func(n *backend.Node) bool {
		if !n.Up() {
			return false
		}
		why = cluster.ReadStale
		if s.Reads.end != nil {
			return s.mayCatchUp(n)
		}
		return s.freshEnough(shard, n, nil)
	}
	at := to.Pick(s.Asked, fits)
	if at >= 0 && s.Reads.Now.From == topology.ReadSession && to.View.Primary.Up() && to.Outpaced(at, s.Asked) {
		at = -1 // the session can leave the slow replica whose rows it has seen: the primary has them, and soon the other replicas do
	}
	if at < 0 {
		s.Cluster.Stats.Reads[why].Add(1)
		to.Shard.Look()
		return nil, nil
	}
	if s.Reads.end == nil && s.Asked.Sub(to.Replicas[at].Fresh()) > s.Cluster.Live().Reads.LagMax/2 {
		to.Shard.Look() // measure the replica again before what is known of it is too old
	}
	pool := to.Pools[at].Load()
	if pool == nil {
		pool = to.PoolOf(to.Replicas[at], s.Cluster.Pools, s.User.ServerUser)
		to.Pools[at].Store(pool)
	}
	return to.Replicas[at], pool
}

// acquire takes a backend of a replica for the current statement. It gives nil if the primary must answer.
func (s *Replicas) acquire(ctx context.Context, to *cluster.Route, shard topology.ShardID) (*backend.Node, *backend.Conn, error) {
	exact := s.Reads.Now.From == topology.ReadExact
	if exact && s.Reads.end == nil {
		return nil, nil, nil
	}
	node, pool := s.choose(ctx, to, shard)
	if node == nil {
		return nil, nil, nil
	}
	be, err := pool.Acquire(ctx, &s.presence.Waiter)
	switch {
	case errors.Is(err, backend.ErrCanceled), ctx.Err() != nil:
		return nil, nil, err
	case err != nil:
		to.Shard.Suspect(node)
		s.Cluster.Stats.Reads[cluster.ReadDown].Add(1)
		return nil, nil, nil
	// The replica may have restarted with older data, or the wait for the backend was long.
	case !exact && (!node.Covers(be) || !s.freshEnough(shard, node, be)), !s.confirmed(ctx, to, shard):
		pool.Release(be)
		to.Shard.Look()
		s.Cluster.Stats.Reads[cluster.ReadStale].Add(1)
		return nil, nil, nil
	}
	node.Begin()
	if !exact { // CatchUp counts the others, once the replica has caught up
		s.Cluster.Stats.Reads[cluster.ReadReplica].Add(1)
	}
	return node, be, nil
}

// freshEnough reports whether a replica has the data that the read mode of the current statement asks for. be is as for
// shownBy. In mode exact the answer is no, since only CatchUp can find out.
func (s *Replicas) freshEnough(shard topology.ShardID, n *backend.Node, be *backend.Conn) bool {
	fresh := n.Fresh()
	if !fresh.After(*s.Cluster.InForce.Changed.Load()) {
		return false
	}
	lag := s.Asked.Sub(fresh)
	if lag > s.Cluster.Live().Reads.LagMax {
		return false
	}
	switch s.Reads.Now.From {
	case topology.ReadExact:
		return false
	case topology.ReadSession:
		return s.shownBy(n, be, shard) && s.Cluster.MomentOf(fresh) > s.lastTold(shard)
	case topology.ReadBounded:
		return lag <= s.Reads.Now.Most
	}
	return true
}

// confirmed reports whether the shard's primary still works by the session's map. It is asked again when its last
// answer (the lease) is old. While the primary is away, the replica itself can confirm that, but only after its answer:
// see ConfirmReplicas.
func (s *Replicas) confirmed(ctx context.Context, to *cluster.Route, shard topology.ShardID) bool {
	lease, here, now := to.Pool.Lease(), to.View.Primary.Up(), time.Now()
	if here && leaseAge(lease, now) > topology.LeaseTime/2 && to.Pool.Renew() {
		lease = renewLease(ctx, s.Cluster, &s.Routes.Snap.Shards[shard], to.Pool)
	}
	if leaseAge(lease, now) > topology.LeaseTime {
		s.Reads.Doubted = !here && !s.Tx.Open && !s.quota.scatters
		return s.Reads.Doubted
	}
	return lease.Epoch <= s.stampEpoch()
}

// shownBy reports whether a replica has all that the session has seen of a shard. be is a connection to the replica;
// nil if there is none yet, when the replica that answered last is assumed not to have restarted since.
func (s *Replicas) shownBy(n *backend.Node, be *backend.Conn, shard topology.ShardID) bool {
	last, fresh := s.Reads.Seen.last(shard), s.Cluster.MomentOf(n.Fresh())
	if fresh <= last.primary && n.Lag() > cluster.NotFar {
		return false
	}
	at := min(last.at, s.Cluster.MomentOf(s.Asked))
	return fresh > last.at || n == last.by && (be == nil || s.Cluster.MomentOf(be.Born()) < at || s.Cluster.MomentOf(n.Since()) < at)
}

// noteReturned notes that the session has finished with a lane's replica, and how long the replica took.
func (s *Replicas) noteReturned(l *Lane) {
	var since time.Time
	if !l.Begun && !l.Conn.Broken { // within a transaction the time would include that of the client
		since = s.Asked
	}
	l.Node.End(since)
}

// OnlyReplicas reports whether the session has no backends but those of replicas, and all of them are idle.
func (s *Replicas) OnlyReplicas() bool {
	return !slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Node == nil || l.Begun || !l.Synced || l.Pending() })
}

// lastTold gives the time when any client was last told of a write that the current statement may read on a shard.
// Within a transaction it includes all writes of this session, because later statements may have to stay on the same
// replica.
func (s *Replicas) lastTold(shard topology.ShardID) cluster.Moment {
	on, keys := s.writtenOn(shard), &s.Stmt.Args.Keys
	if !s.Reads.Common && !keys.Known() {
		return cluster.Moment(on.Any.Load())
	}
	last := on.Unkeyed.Load()
	if s.Tx.Open {
		last = max(last, int64(s.Reads.Seen.last(shard).wrote))
	}
	for _, key := range keys.List {
		last = max(last, s.Cluster.Written.Key(key).Load())
	}
	return cluster.Moment(last)
}

// writtenOn gives the times of the last writes on a shard.
func (s *Replicas) writtenOn(shard topology.ShardID) *cluster.WrittenOn {
	if to := s.Routes.To[shard].Load(); to != nil {
		return to.Written
	}
	return s.Cluster.Written.On(s.ShardName(shard))
}

// mayCatchUp reports whether a replica is likely to replay the log up to Reads.end soon.
func (s *Replicas) mayCatchUp(n *backend.Node) bool {
	return n.Follows(s.Reads.end.Timeline) && n.Lag() <= cluster.NotFar && n.Awaits(s.Asked)
}

// noteSeen notes what a lane has shown the session or written, at the end of its transaction or of the lane.
func (s *Replicas) noteSeen(l *Lane) {
	if (l.Wrote || l.shown) && s.Routes.Replicated {
		s.Reads.Seen.note(l.Shard, len(s.Routes.Snap.Shards), l.Node, l.Wrote)
	}
	if l.Wrote {
		s.Cluster.Written.Note(s.writtenOn(l.Shard), &l.keys, s.Cluster.MomentOf(time.Now()))
	}
	l.Wrote, l.locks, l.shown = false, false, false
	l.keys.Reset()
}

const anyOne = "*"

// Token gives the value of SHOW shardproxy.token.
func (s *Replicas) Token() string {
	token := strconv.FormatUint(uint64(s.Routes.Snap.Epoch), 10)
	shards := s.Routes.Snap.Shards
	if !s.Routes.Replicated || len(shards) > cluster.LooksMax {
		return token + "/" + anyOne
	}
	older := s.Cluster.MomentOf(time.Now().Add(-s.Cluster.Live().Reads.LagMax)) // every replica that may answer reads has what is older than this
	for i, last := range s.Reads.Seen.list {
		if max(last.at, last.primary) > max(older, 0) {
			token += "/" + url.PathEscape(shards[i].Name)
		}
	}
	return token
}
