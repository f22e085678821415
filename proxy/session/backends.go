package session

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Backends takes connections to shards, and gives them the settings, the map and the transaction of the session.
type Backends struct {
	*Conversation
	names      *Names
	presence   *Presence
	parameters *Parameters
	quota      *Quota
	replicas   *Replicas
	inUse      *InUse
	answers    *Answers
}

// Lane returns the session's backend on a shard, ready for a statement: with the session's settings and map, and within its transaction if
// one is open. A plain BEGIN and the epoch of the map leave in the same write as the statement; all else is waited for, see enter.
func (s *Backends) Lane(ctx context.Context, shard topology.ShardID) (*Lane, error) {
	l, err := s.acquire(ctx, shard)
	if err != nil {
		return nil, err
	}
	if err := s.Enter(l); err != nil {
		return l, err
	}
	s.Tx.Planned = false
	return l, nil
}

// acquire returns the session's backend on a shard, or takes one from a pool. It sends nothing: see enter.
func (s *Backends) acquire(ctx context.Context, shard topology.ShardID) (*Lane, error) {
	if !s.quota.paced {
		if err := s.quota.awaitRate(ctx); err != nil {
			return nil, err
		}
	}
	for _, l := range s.Lanes {
		if l.Shard == shard {
			if l.Node == nil {
				return l, nil
			}
			if stays, err := s.keepReplica(ctx, l); stays || err != nil {
				return l, err
			}
			s.inUse.Drop(l)
			break
		}
	}
	s.inUse.ResetWaiter()
	s.Client.FlushTo(s.Rerun.Given)                                          // the client gets the answers of earlier rounds before the session waits for a backend
	if s.Cluster.Pools.AnyAway() && s.Reads.Now.From == topology.ReadUnset { // a session that waits for a primary must not hold a share of the shard meanwhile
		for _, at := range []*backend.Pool{s.Rerun.Lacked, s.routeTo(shard).Pool} {
			if at == nil {
				continue
			}
			if err := s.Cluster.Pools.Await(at.Key(), at.Shard(), &s.presence.Waiter); err != nil {
				return nil, s.MissingError(at, err)
			}
		}
	}
	share, err := s.quota.acquireShare(ctx, shard)
	if err != nil {
		return nil, err
	}
	known, to := s.Cluster.InForce.Changed.Load(), s.routeTo(shard)
	if to.Shard.Wake(ctx) {
		to = s.routeTo(shard)
	}
	var node *backend.Node
	var be *backend.Conn
	if s.Reads.Now.From != topology.ReadUnset {
		node, be, err = s.replicas.acquire(ctx, to, shard)
	}
	if be == nil && err == nil {
		be, err = to.Pool.Acquire(ctx, &s.presence.Waiter)
		if err != nil || be.Standby || s.routeTo(shard).Pool != to.Pool {
			be, err = s.Cluster.Pools.Outlast(ctx, &s.presence.Waiter, be, err, func() *backend.Pool { return s.routeTo(shard).Pool })
		}
	}
	if err != nil {
		s.quota.releaseShare(share)
		return nil, s.MissingError(to.Pool, err)
	}
	l := s.inUse.newLane()
	l.Shard, l.Conn, l.Node, l.Synced, l.share = shard, be, node, true, share
	l.taken, l.known, l.stats = s.Round.Load(), known, to.Stats
	l.shown = node != nil && s.Reads.Now.From == topology.ReadSession
	l.Pinned = s.Pooling == cluster.SessionPooling
	s.presence.Mu.Lock()
	s.Lanes = append(s.Lanes, l)
	s.presence.Mu.Unlock()
	return l, nil
}

// MissingError returns the error for a pool that gave no backend. A session that holds other backends waits only briefly for a primary that is away. Its
// round then gives those backends back, and runs again when there is a primary. If the transaction holds backends from earlier rounds, the client has to
// begin it anew.
func (s *Backends) MissingError(at *backend.Pool, err error) error {
	if !errors.Is(err, backend.ErrCanceled) {
		s.Cluster.StatsOf(at.Shard()).Errors[cluster.FaultNoConnection].Add(1)
	}
	if !s.presence.Waiter.Brief || !errors.Is(err, backend.ErrAway) {
		return &noBackendError{err}
	}
	round := s.Round.Load()
	s.Rerun.Lacked = at
	s.Tx.Failed, s.Tx.Doomed = s.Tx.Open, s.Tx.Open
	s.Rerun.Barred = s.Rerun.Barred || slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Begun && l.JoinedIn != round || l.Wrote && !l.Begun })
	return &LaneError{Shard: at.Shard(), Err: err, Undone: true}
}

// Enter gives a lane the session's settings and map, and begins the session's transaction on it. It waits for the answers, as a
// statement must not run if this fails. Only a plain BEGIN is not waited for: if it fails, the server ignores all messages
// behind it.
func (s *Backends) Enter(l *Lane) error {
	l.UsedIn = s.Round.Load()
	if s.expected.Residue != nil {
		l.ranCode, l.unread = true, l.unread || s.expected.running
	}
	l.worked = l.worked || !s.Reads.GoesOn
	l.shown = l.shown || l.Node == nil && !s.Reads.Blind && !s.Reads.GoesOn
	if err := s.applySettings(l); err != nil {
		return err
	}
	if err := s.stamp(l); err != nil {
		return err
	}
	if s.Tx.Open && !l.Begun && l.Synced {
		if err := s.joinTransaction(l); err != nil {
			return err
		}
	}
	if s.Tx.Open && l.Begun {
		s.ListenFor(l)
	}
	return s.awaitParts(l)
}

// joinTransaction begins the session's transaction on a lane.
func (s *Backends) joinTransaction(l *Lane) error {
	l.joined, l.joinedAt, l.Stamped, l.role = l.Conn.Settings, s.Tx.Sequence, l.Conn.Epoch, ""
	l.Begun, l.JoinedIn, l.identity = true, l.UsedIn, transaction.Identity{}
	if s.Tx.schema == nil {
		s.Tx.schema = s.Cluster.Snapshot().Schema
	}
	sql, plain := s.Tx.Prelude(s.ShardName(l.Shard))
	if plain {
		l.Execute(sql)
		return nil
	}
	l.Query(sql, QueryHidden)
	return s.answers.Receive(l)
}

// applySettings gives a lane's backend the settings of the session.
func (s *Backends) applySettings(l *Lane) error {
	if l.Conn.Origin == nil && l.Synced {
		if err := s.learnOrigin(l); err != nil {
			return err
		}
	}
	if l.Conn.Settings == s.parameters.Settings && l.Conn.Origin == s.parameters.Defaults.Origin {
		return nil
	}
	want := s.parameters.ForBackend(l.Conn, s.parameters.Settings)
	if l.Conn.Settings == want || !l.Synced {
		return nil
	}
	if sql := l.Conn.Settings.Difference(want); sql != "" {
		if l.Conn.Settings == nil {
			l.Conn.Epoch = 0 // the reset of all settings includes it
		}
		l.Conn.Settings = nil // not known until the change has succeeded
		l.Query(sql, QueryHidden)
		if err := s.answers.Receive(l); err != nil {
			return err
		}
	}
	l.Conn.Settings = want
	return nil
}

// stamp sets the epoch of the session's map on the lane's backend. It returns a StaleError if the shard is fenced for a later map.
func (s *Backends) stamp(l *Lane) error {
	if l.Node != nil {
		return nil // a replica cannot write, and its primary was asked when the replica was chosen
	}
	pool := l.Conn.Pool()
	lease := pool.Lease()
	outside := !l.Begun && l.Synced
	if age := leaseAge(lease, time.Now()); age > topology.LeaseTime || age > topology.LeaseTime/2 && outside && pool.Renew() {
		var err error
		if lease, err = s.askFence(l, lease); err != nil {
			return err
		}
	}
	if stale := s.checkEpoch(l.Shard, lease); stale != nil {
		return stale
	}
	switch epoch := s.stampEpoch(); { // SET leaves in one write with the next message
	case outside && l.Conn.Epoch != epoch:
		l.Query("SET shardproxy.epoch = "+strconv.FormatUint(uint64(epoch), 10)+"; SET "+s.movingSetting(l), QueryHidden)
		l.Conn.Epoch = epoch
	case l.Begun && l.Stamped != epoch && !s.Tx.Failed:
		// Messages may have gone out since the last Sync, such as the Close of a portal: see Answers.Run.
		synced := l.Synced
		l.Execute("SET LOCAL shardproxy.epoch = " + strconv.FormatUint(uint64(epoch), 10)) // a simple Query would end the client's unnamed portal
		l.Execute("SET LOCAL " + s.movingSetting(l))
		if l.Wrote {
			// A backend that holds its table locks may use prepared statements with the old definition of the fence. To look up a table by name makes it read the new one.
			l.Execute("SELECT FROM pg_catalog.pg_class LIMIT 0")
		}
		if synced {
			l.Sync()
		}
		l.Stamped = epoch
	}
	return nil
}

// AnyShard returns the shard for a statement that every shard can answer: one on which the session has a backend already, or else
// the session's home.
func (s *Backends) AnyShard() topology.ShardID {
	if s.parameters.Bound != Unbound {
		return s.parameters.Bound
	}
	if l := s.Holder(); l != nil {
		return l.Shard
	}
	// The snapshots of shards differ in their copies of a reference table. A stream of changes continues that of the first shard.
	if s.Tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil }) {
		return 0
	}
	if len(s.Lanes) > 0 {
		return s.Lanes[0].Shard
	}
	if n := len(s.Routes.Snap.Shards); int(s.Preferred) >= n {
		s.Preferred %= topology.ShardID(n)
	}
	return s.nextUsable(s.Preferred)
}

// FirstOf returns the first of the shards that a statement runs on, which describes the statement. With temporary tables only the backend that has them
// can do that, and with single tables the first shard.
func (s *Backends) FirstOf(t *router.Template, shards []topology.ShardID) topology.ShardID {
	if t.Traits.Temporary || t.Traits.Single {
		return s.AnyShardFor(t)
	}
	return shards[0]
}

// AnyShardFor is AnyShard for a shard that is to describe a statement. Some single tables exist on the first shard only.
func (s *Backends) AnyShardFor(t *router.Template) topology.ShardID {
	if t.Traits.Single && !t.Traits.Temporary && s.parameters.Bound == Unbound {
		return FirstShard
	}
	return s.AnyShard()
}

// nextUsable returns shard, or the next one if an operator has paused shard or its primary is away. It is for statements that any shard can
// answer.
func (s *Backends) nextUsable(shard topology.ShardID) topology.ShardID {
	shards := s.Routes.Snap.Shards
	n := topology.ShardID(len(shards))
	for shards[shard].State == topology.ShardJoining { // this ends: shards that own keys are not joining
		shard = (shard + 1) % n
	}
	if !s.Cluster.Pools.HeldBack(s.ShardName(shard)) || s.Cluster.Pools.Paused("") {
		return shard
	}
	for i := range n {
		if other := (shard + i) % n; !s.Cluster.Pools.HeldBack(s.ShardName(other)) && shards[other].State != topology.ShardJoining {
			return other
		}
	}
	return shard
}

// IsConnected reports whether the server still holds the lane's connection. It looks only before a write outside of a transaction: if such a write gets
// no answer, it may have taken effect, and cannot be run again.
func (s *Backends) IsConnected(l *Lane) bool {
	return l.Begun || l.Wrote || l.taken != s.Round.Load() || !wire.HungUp(l.Conn.Conn())
}

// learnOrigin reads what a new backend began with.
func (s *Backends) learnOrigin(l *Lane) (err error) {
	l.Conn.Origin, err = s.Cluster.Origins.Read(s.User.ServerUser, func(sql string) ([][]string, error) { return s.answers.Run(l, sql) })
	return err
}

// CancelLanes cancels what the lanes' backends still run for the session.
func (s *Backends) CancelLanes(ctx context.Context, lanes []*Lane) {
	var busy []*backend.Conn
	for _, l := range lanes {
		if l.Pending() && slices.Contains(s.Lanes, l) {
			busy = append(busy, l.Conn)
		}
	}
	backend.CancelAll(ctx, busy)
}
