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

// replicas decides which replica may answer a read.
type replicas struct {
	*conversation
	presence *presence
	quota    *quota
}

// readMode gives the value of shardproxy.read that is in force. The transaction's goes before the session's, then come
// those of the startup message, the user and the configuration.
func (s *replicas) readMode() topology.ReadMode {
	for _, m := range [...]topology.ReadMode{s.tx.read, s.reads.mode, s.reads.base, s.user.Read} {
		if m.From != topology.ReadUnset {
			return m
		}
	}
	return s.cluster.Live().Reads.Mode
}

// choose picks the replica that answers the current statement, and its pool. nil: the primary answers.
func (s *replicas) choose(ctx context.Context, to *cluster.Route, shard topology.ShardID) (*backend.Node, *backend.Pool) {
	if len(to.Replicas) == 0 {
		return nil, nil
	}
	if !s.confirmed(ctx, to, shard) {
		s.cluster.Stats.Reads[cluster.ReadLease].Add(1)
		return nil, nil
	}
	why := cluster.ReadDown
	fits := func(n *backend.Node) bool {
		if !n.Up() {
			return false
		}
		why = cluster.ReadStale
		if s.reads.end != nil {
			return s.mayCatchUp(n)
		}
		return s.freshEnough(shard, n, nil)
	}
	at := to.Pick(s.asked, fits)
	if at >= 0 && s.reads.now.From == topology.ReadSession && to.View.Primary.Up() && to.Outpaced(at, s.asked) {
		at = -1 // the session can leave the slow replica whose rows it has seen: the primary has them, and soon the other replicas do
	}
	if at < 0 {
		s.cluster.Stats.Reads[why].Add(1)
		to.Shard.Look()
		return nil, nil
	}
	if s.reads.end == nil && s.asked.Sub(to.Replicas[at].Fresh()) > s.cluster.Live().Reads.LagMax/2 {
		to.Shard.Look() // measure the replica again before what is known of it is too old
	}
	pool := to.Pools[at].Load()
	if pool == nil {
		pool = to.PoolOf(to.Replicas[at], s.cluster.Pools, s.user.ServerUser)
		to.Pools[at].Store(pool)
	}
	return to.Replicas[at], pool
}

// acquire takes a backend of a replica for the current statement. It gives nil if the primary must answer.
func (s *replicas) acquire(ctx context.Context, to *cluster.Route, shard topology.ShardID) (*backend.Node, *backend.Conn, error) {
	exact := s.reads.now.From == topology.ReadExact
	if exact && s.reads.end == nil {
		return nil, nil, nil
	}
	node, pool := s.choose(ctx, to, shard)
	if node == nil {
		return nil, nil, nil
	}
	be, err := pool.Acquire(ctx, &s.presence.waiter)
	switch {
	case errors.Is(err, backend.ErrCanceled), ctx.Err() != nil:
		return nil, nil, err
	case err != nil:
		to.Shard.Suspect(node)
		s.cluster.Stats.Reads[cluster.ReadDown].Add(1)
		return nil, nil, nil
	// The replica may have restarted with older data, or the wait for the backend was long.
	case !exact && (!node.Covers(be) || !s.freshEnough(shard, node, be)), !s.confirmed(ctx, to, shard):
		pool.Release(be)
		to.Shard.Look()
		s.cluster.Stats.Reads[cluster.ReadStale].Add(1)
		return nil, nil, nil
	}
	node.Begin()
	if !exact { // catchUp counts the others, once the replica has caught up
		s.cluster.Stats.Reads[cluster.ReadReplica].Add(1)
	}
	return node, be, nil
}

// freshEnough reports whether a replica has the data that the read mode of the current statement asks for. be is as for
// shownBy. In mode exact the answer is no, since only catchUp can find out.
func (s *replicas) freshEnough(shard topology.ShardID, n *backend.Node, be *backend.Conn) bool {
	fresh := n.Fresh()
	if !fresh.After(*s.cluster.InForce.Changed.Load()) {
		return false
	}
	lag := s.asked.Sub(fresh)
	if lag > s.cluster.Live().Reads.LagMax {
		return false
	}
	switch s.reads.now.From {
	case topology.ReadExact:
		return false
	case topology.ReadSession:
		return s.shownBy(n, be, shard) && s.cluster.MomentOf(fresh) > s.lastAcknowledged(shard)
	case topology.ReadBounded:
		return lag <= s.reads.now.Most
	}
	return true
}

// confirmed reports whether the shard's primary still works by the session's map. It is asked again when its last
// answer (the lease) is old. While the primary is away, the replica itself can confirm that, but only after its answer:
// see confirmReplicas.
func (s *replicas) confirmed(ctx context.Context, to *cluster.Route, shard topology.ShardID) bool {
	lease, here, now := to.Pool.Lease(), to.View.Primary.Up(), time.Now()
	if here && leaseAge(lease, now) > topology.LeaseTime/2 && to.Pool.Renew() {
		lease = renewLease(ctx, s.cluster, &s.routes.Snap.Shards[shard], to.Pool)
	}
	if leaseAge(lease, now) > topology.LeaseTime {
		s.reads.doubted = !here && !s.tx.Open && !s.quota.scatters
		return s.reads.doubted
	}
	return lease.Epoch <= s.stampEpoch()
}

// shownBy reports whether a replica has all that the session has seen of a shard. be is a connection to the replica;
// nil if there is none yet, when the replica that answered last is assumed not to have restarted since.
func (s *replicas) shownBy(n *backend.Node, be *backend.Conn, shard topology.ShardID) bool {
	last, fresh := s.reads.seen.last(shard), s.cluster.MomentOf(n.Fresh())
	if fresh <= last.primary && n.Lag() > cluster.NotFar {
		return false
	}
	at := min(last.at, s.cluster.MomentOf(s.asked))
	return fresh > last.at || n == last.by && (be == nil || s.cluster.MomentOf(be.Born()) < at || s.cluster.MomentOf(n.Since()) < at)
}

// noteReturned notes that the session has finished with a lane's replica, and how long the replica took.
func (s *replicas) noteReturned(l *lane) {
	var since time.Time
	if !l.begun && !l.conn.Broken { // within a transaction the time would include that of the client
		since = s.asked
	}
	l.node.End(since)
}

// onlyReplicas reports whether the session has no backends but those of replicas, and all of them are idle.
func (s *replicas) onlyReplicas() bool {
	return !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.node == nil || l.begun || !l.synced || l.pending() })
}

// lastAcknowledged returns when any client last got the acknowledgement of a write that the current statement may read on a shard.
// Within a transaction it includes all writes of this session, because later statements may have to stay on the same replica.
func (s *replicas) lastAcknowledged(shard topology.ShardID) cluster.Moment {
	on, keys := s.writtenOn(shard), &s.stmt.args.Keys
	if !s.reads.common && !keys.Known() {
		return cluster.Moment(on.Any.Load())
	}
	last := on.Unkeyed.Load()
	if s.tx.Open {
		last = max(last, int64(s.reads.seen.last(shard).wrote))
	}
	for _, key := range keys.List {
		last = max(last, s.cluster.Written.Key(key).Load())
	}
	return cluster.Moment(last)
}

// writtenOn gives the times of the last writes on a shard.
func (s *replicas) writtenOn(shard topology.ShardID) *cluster.WrittenOn {
	if to := s.routes.To[shard].Load(); to != nil {
		return to.Written
	}
	return s.cluster.Written.On(s.shardName(shard))
}

// mayCatchUp reports whether a replica is likely to replay the WAL up to reads.end soon.
func (s *replicas) mayCatchUp(n *backend.Node) bool {
	return n.Follows(s.reads.end.Timeline) && n.Lag() <= cluster.NotFar && n.Awaits(s.asked)
}

// noteSeen notes what a lane has shown the session or written, at the end of its transaction or of the lane.
func (s *replicas) noteSeen(l *lane) {
	if (l.wrote || l.shown) && s.routes.Replicated {
		s.reads.seen.note(l.shard, len(s.routes.Snap.Shards), l.node, l.wrote)
	}
	if l.wrote {
		s.cluster.Written.Note(s.writtenOn(l.shard), &l.keys, s.cluster.MomentOf(time.Now()))
	}
	l.wrote, l.locks, l.shown = false, false, false
	l.keys.Reset()
}

const anyOne = "*"

// token gives the value of SHOW shardproxy.token.
func (s *replicas) token() string {
	token := strconv.FormatUint(uint64(s.routes.Snap.Epoch), 10)
	shards := s.routes.Snap.Shards
	if !s.routes.Replicated || len(shards) > cluster.LooksMax {
		return token + "/" + anyOne
	}
	older := s.cluster.MomentOf(time.Now().Add(-s.cluster.Live().Reads.LagMax)) // every replica that may answer reads has what is older than this
	for i, last := range s.reads.seen.list {
		if max(last.at, last.primary) > max(older, 0) {
			token += "/" + url.PathEscape(shards[i].Name)
		}
	}
	return token
}
