package proxy

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"shardproxy/backend"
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
func (s *replicas) choose(ctx context.Context, to *route, shard topology.ShardID) (*backend.Node, *backend.Pool) {
	if len(to.replicas) == 0 {
		return nil, nil
	}
	if !s.confirmed(ctx, to, shard) {
		s.cluster.stats.reads[readLease].Add(1)
		return nil, nil
	}
	why := readDown
	fits := func(n *backend.Node) bool {
		if !n.Up() {
			return false
		}
		why = readStale
		if s.reads.end != nil {
			return s.mayCatchUp(n)
		}
		return s.freshEnough(shard, n, nil)
	}
	at := to.pick(s.asked, fits)
	if at >= 0 && s.reads.now.From == topology.ReadSession && to.view.Primary.Up() && to.outpaced(at, s.asked) {
		at = -1 // the session can leave the slow replica whose rows it has seen: the primary has them, and soon the other replicas do
	}
	if at < 0 {
		s.cluster.stats.reads[why].Add(1)
		to.shard.Look()
		return nil, nil
	}
	if s.reads.end == nil && s.asked.Sub(to.replicas[at].Fresh()) > s.cluster.Live().Reads.LagMax/2 {
		to.shard.Look() // measure the replica again before what is known of it is too old
	}
	pool := to.pools[at].Load()
	if pool == nil {
		pool = to.poolOf(to.replicas[at], s.cluster.pools, s.user.ServerUser)
		to.pools[at].Store(pool)
	}
	return to.replicas[at], pool
}

// acquire takes a backend of a replica for the current statement. It gives nil if the primary must answer.
func (s *replicas) acquire(ctx context.Context, to *route, shard topology.ShardID) (*backend.Node, *backend.Conn, error) {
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
		to.shard.Suspect(node)
		s.cluster.stats.reads[readDown].Add(1)
		return nil, nil, nil
	// The replica may have restarted with older data, or the wait for the backend was long.
	case !exact && (!node.Covers(be) || !s.freshEnough(shard, node, be)), !s.confirmed(ctx, to, shard):
		pool.Release(be)
		to.shard.Look()
		s.cluster.stats.reads[readStale].Add(1)
		return nil, nil, nil
	}
	node.Begin()
	if !exact { // catchUp counts the others, once the replica has caught up
		s.cluster.stats.reads[readReplica].Add(1)
	}
	return node, be, nil
}

// freshEnough reports whether a replica has the data that the read mode of the current statement asks for. be is as for
// shownBy. In mode exact the answer is no, since only catchUp can find out.
func (s *replicas) freshEnough(shard topology.ShardID, n *backend.Node, be *backend.Conn) bool {
	fresh := n.Fresh()
	if !fresh.After(*s.cluster.inForce.changed.Load()) {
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
		return s.shownBy(n, be, shard) && s.cluster.momentOf(fresh) > s.lastTold(shard)
	case topology.ReadBounded:
		return lag <= s.reads.now.Most
	}
	return true
}

// confirmed reports whether the shard's primary still works by the session's map. It is asked again when its last
// answer (the lease) is old. While the primary is away, the replica itself can confirm that, but only after its answer:
// see confirmReplicas.
func (s *replicas) confirmed(ctx context.Context, to *route, shard topology.ShardID) bool {
	lease, here, now := to.pool.Lease(), to.view.Primary.Up(), time.Now()
	if here && leaseAge(lease, now) > topology.LeaseTime/2 && to.pool.Renew() {
		lease = renewLease(ctx, s.cluster.service, &s.routes.snap.Shards[shard], to.pool)
	}
	if leaseAge(lease, now) > topology.LeaseTime {
		s.reads.doubted = !here && !s.tx.open && !s.quota.scatters
		return s.reads.doubted
	}
	return lease.Epoch <= s.stampEpoch()
}

// shownBy reports whether a replica has all that the session has seen of a shard. be is a connection to the replica;
// nil if there is none yet, when the replica that answered last is assumed not to have restarted since.
func (s *replicas) shownBy(n *backend.Node, be *backend.Conn, shard topology.ShardID) bool {
	last, fresh := s.reads.seen.last(shard), s.cluster.momentOf(n.Fresh())
	if fresh <= last.primary && n.Lag() > notFar {
		return false
	}
	at := min(last.at, s.cluster.momentOf(s.asked))
	return fresh > last.at || n == last.by && (be == nil || s.cluster.momentOf(be.Born()) < at || s.cluster.momentOf(n.Since()) < at)
}

// noteReturned notes that the session has finished with a lane's replica, and how long the replica took.
func (s *replicas) noteReturned(l *lane) {
	var since time.Time
	if !l.begun && !l.be.Broken { // within a transaction the time would include that of the client
		since = s.asked
	}
	l.node.End(since)
}

// onlyReplicas reports whether the session has no backends but those of replicas, and all of them are idle.
func (s *replicas) onlyReplicas() bool {
	return !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.node == nil || l.begun || !l.synced || l.pending() })
}

// lastTold gives the time when any client was last told of a write that the current statement may read on a shard.
// Within a transaction it includes all writes of this session, because later statements may have to stay on the same
// replica.
func (s *replicas) lastTold(shard topology.ShardID) moment {
	on, keys := s.writtenOn(shard), &s.stmt.args.Keys
	if !s.reads.common && !keys.Known() {
		return moment(on.any.Load())
	}
	last := on.unkeyed.Load()
	if s.tx.open {
		last = max(last, int64(s.reads.seen.last(shard).wrote))
	}
	for _, key := range keys.List {
		last = max(last, s.cluster.written.key(key).Load())
	}
	return moment(last)
}

// writtenOn gives the times of the last writes on a shard.
func (s *replicas) writtenOn(shard topology.ShardID) *writtenOn {
	if to := s.routes.to[shard].Load(); to != nil {
		return to.written
	}
	return s.cluster.written.on(s.shardName(shard))
}

// mayCatchUp reports whether a replica is likely to replay the log up to reads.end soon.
func (s *replicas) mayCatchUp(n *backend.Node) bool {
	return n.Follows(s.reads.end.Timeline) && n.Lag() <= notFar && n.Awaits(s.asked)
}

// pick gives the index of the replica that is likely to answer first, of those for which fits is true; -1 if there is
// none. A near replica goes before any other.
func (r *route) pick(now time.Time, fits func(*backend.Node) bool) int {
	if at := backend.Pick(r.replicas[:r.near], now, fits); at >= 0 {
		return at
	}
	if at := backend.Pick(r.replicas[r.near:], now, fits); at >= 0 {
		return r.near + at
	}
	return -1
}

// outpaced reports whether a replica is far slower than another one, which is chosen at random. Replicas that are too
// far behind do not count: few sessions may read there, and an idle replica seems fast.
func (r *route) outpaced(at int, now time.Time) bool {
	alike := r.replicas
	if at < r.near {
		alike = alike[:r.near]
	}
	if len(alike) == 1 {
		return false
	}
	other := alike[(at+1+rand.IntN(len(alike)-1))%len(alike)]
	return other.Up() && other.Lag() <= notFar && r.replicas[at].Slower(other, now)
}
