package session

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// backends takes connections to shards, and gives them the settings, the map and the transaction of the session.
type backends struct {
	*conversation
	names      *names
	presence   *presence
	parameters *parameters
	quota      *quota
	replicas   *replicas
	inUse      *inUse
	answers    *answers
}

// lane returns the session's backend on a shard, ready for a statement: with the session's settings and map, and within its transaction if
// one is open. A plain BEGIN and the epoch of the map leave in the same write as the statement; all else is waited for, see enter.
func (s *backends) lane(ctx context.Context, shard topology.ShardID) (*lane, error) {
	l, err := s.acquire(ctx, shard)
	if err != nil {
		return nil, err
	}
	if err := s.enter(l); err != nil {
		return l, err
	}
	s.tx.planned, l.read = false, l.read || s.held.snapshot && !s.reads.goesOn
	return l, nil
}

// acquire returns the session's backend on a shard, or takes one from a pool. It sends nothing: see enter.
func (s *backends) acquire(ctx context.Context, shard topology.ShardID) (*lane, error) {
	if s.orphaned != "" { // the statement may rely on a lock that is lost
		return nil, s.orphanError()
	}
	if !s.quota.paced {
		if err := s.quota.awaitRate(ctx); err != nil {
			return nil, err
		}
	}
	for _, l := range s.lanes {
		if l.shard == shard {
			if l.node == nil {
				return l, nil
			}
			if stays, err := s.keepReplica(ctx, l); stays || err != nil {
				return l, err
			}
			s.inUse.drop(l)
			break
		}
	}
	if len(s.lanes) > 0 {
		if err := s.quota.widenFor(ctx, shard); err != nil {
			return nil, err
		}
	}
	s.inUse.resetWaiter()
	// The client gets the answers of earlier rounds before the session waits for a backend.
	s.out.FlushTo(s.rerun.given)
	if s.cluster.Pools.AnyAway() && s.reads.now.From == topology.ReadUnset { // a session that waits for a primary must not hold a share of the shard meanwhile
		for _, at := range []*backend.Pool{s.rerun.lacked, s.routeTo(shard).Pool} {
			if at == nil {
				continue
			}
			if err := s.cluster.Pools.Await(at.Key(), at.Shard(), &s.presence.waiter); err != nil {
				return nil, s.missingError(at, err)
			}
		}
	}
	share, err := s.quota.acquireShare(ctx, shard)
	if err != nil {
		return nil, err
	}
	known, to := s.cluster.InForce.Changed.Load(), s.routeTo(shard)
	if to.Shard.Wake(ctx) {
		to = s.routeTo(shard)
	}
	var node *backend.Node
	var be *backend.Conn
	if s.reads.now.From != topology.ReadUnset {
		node, be, err = s.replicas.acquire(ctx, to, shard)
	}
	if be == nil && err == nil {
		be, err = s.quota.acquireFrom(ctx, to.Pool)
		if err != nil || be.Standby || s.routeTo(shard).Pool != to.Pool {
			be, err = s.cluster.Pools.Outlast(ctx, &s.presence.waiter, be, err, func() *backend.Pool { return s.routeTo(shard).Pool })
		}
	}
	if err != nil {
		s.quota.releaseShare(share)
		return nil, s.missingError(to.Pool, err)
	}
	l := s.inUse.newLane()
	l.shard, l.conn, l.node, l.synced, l.share = shard, be, node, true, share
	l.taken, l.known, l.stats = s.round.Load(), known, to.Stats
	l.shown = node != nil && s.reads.now.From == topology.ReadSession
	l.pinned = s.pooling == cluster.SessionPooling && !s.presence.waiter.Borrows
	l.time.session = s.conversation
	s.presence.mu.Lock()
	s.lanes = append(s.lanes, l)
	s.presence.mu.Unlock()
	return l, nil
}

// warmTime is how long warm waits for logins. A server that hangs is left to acquire, which knows of failovers.
const warmTime = 2 * time.Second

// beginWave must be called before a read acquires backends on shards one after another. It does the slow parts for these shards in parallel:
// logins, and the wait for replicas.
func (s *backends) beginWave(ctx context.Context, shards []topology.ShardID) error {
	if len(shards) > len(s.lanes)+1 {
		if err := s.quota.widenFor(ctx, shards...); err != nil {
			return err
		}
		if err := s.warm(ctx, shards[:min(len(shards), s.quota.waveWidth())]); err != nil {
			return err
		}
	}
	return s.catchUp(ctx, shards)
}

// warm logs in to those of some shards that have no connection.
func (s *backends) warm(ctx context.Context, shards []topology.ShardID) error {
	var cold []*backend.Pool
	for _, shard := range shards {
		if to := s.routeTo(shard); (len(to.Replicas) == 0 || s.reads.now.From == topology.ReadUnset) && to.Pool.Cold() {
			cold = append(cold, to.Pool)
		}
	}
	if len(cold) > 1 {
		waits, end := s.presence.untilCanceled(ctx)
		limited, cancel := context.WithTimeout(waits, warmTime)
		s.presence.waiter.Task.AnnounceBlocking()
		backend.Warm(limited, cold, func(c *backend.Conn) { // after an error, learnOrigin asks again
			c.Origin, _ = s.cluster.Origins.Read(s.user.ServerUser, func(sql string) ([][]string, error) { return c.Rows(limited, sql) })
		})
		err := context.Cause(waits)
		cancel()
		if end(); err != nil {
			return err
		}
	}
	return nil
}

// missingError returns the error for a pool that gave no backend. A session that holds other backends waits only briefly for a primary that is away. Its
// round then gives those backends back, and runs again when there is a primary. If the transaction holds backends from earlier rounds, the client has to
// begin it anew.
func (s *backends) missingError(at *backend.Pool, err error) error {
	if !errors.Is(err, backend.ErrCanceled) {
		s.cluster.StatsOf(at.Shard()).Errors[cluster.FaultNoConnection].Add(1)
	}
	if !s.presence.waiter.Brief || !errors.Is(err, backend.ErrAway) {
		return &noBackendError{err}
	}
	round := s.round.Load()
	s.rerun.lacked = at
	s.tx.Failed, s.tx.Doomed = s.tx.Open, s.tx.Open
	s.rerun.barred = s.rerun.barred || slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun && l.joinedIn != round || l.wrote && !l.begun })
	return &laneError{shard: at.Shard(), err: err, undone: true}
}

// enter gives a lane the session's settings and map, and begins the session's transaction on it. It waits for the answers, as a
// statement must not run if this fails. Only a plain BEGIN is not waited for: if it fails, the server ignores all messages
// behind it.
func (s *backends) enter(l *lane) error {
	if s.expected.Residue != nil {
		l.ranCode, l.unread = true, l.unread || s.expected.running
	}
	l.worked = l.worked || !s.reads.goesOn
	l.shown = l.shown || l.node == nil && !s.reads.blind && !s.reads.goesOn
	if err := s.ready(l); err != nil {
		return err
	}
	if s.tx.Open && !l.begun && l.synced {
		if err := s.joinTransaction(l); err != nil {
			return err
		}
	}
	if s.tx.Open && l.begun {
		s.listenFor(l)
	}
	return s.awaitParts(l)
}

// ready is the part of enter that comes before BEGIN.
func (s *backends) ready(l *lane) error {
	l.usedIn = s.round.Load()
	if err := s.applySettings(l); err != nil {
		return err
	}
	if err := s.stamp(l); err != nil {
		return err
	}
	if err := s.awaitJournal(l); err != nil {
		return err
	}
	return s.settleAtHome(l)
}

// joinTransaction begins the session's transaction on a lane.
func (s *backends) joinTransaction(l *lane) error {
	if s.noteJoined(l); s.tx.Replays() {
		return s.replayOn(l)
	}
	sql, plain := s.tx.Prelude(s.shardName(l.shard))
	if plain {
		l.execute(sql)
		return nil
	}
	l.query(sql, queryHidden)
	return s.answers.receive(l)
}

// noteJoined notes that a lane's next statement begins the session's transaction.
func (s *backends) noteJoined(l *lane) {
	l.joined, l.joinedAt, l.stamped, l.role = l.conn.Settings, s.tx.Sequence, l.conn.Epoch, ""
	l.begun, l.joinedIn, l.branch = true, l.usedIn, branch{decides: l.decides}
	if s.tx.schema == nil {
		s.tx.schema = s.cluster.Snapshot().Schema
	}
}

// applySettings gives a lane's backend the settings of the session.
func (s *backends) applySettings(l *lane) error {
	if l.conn.Origin == nil && l.synced {
		if err := s.learnOrigin(l); err != nil {
			return err
		}
	}
	if l.conn.Settings == s.parameters.settings && l.conn.Origin == s.parameters.defaults.Origin {
		return nil
	}
	want := s.parameters.forBackend(l.conn, s.parameters.settings)
	inBlock := l.begun && !s.tx.Failed && l.conn.Settings != nil // there a Query does not commit the work of a pipeline
	if l.conn.Settings == want || !l.synced && !inBlock {
		return nil
	}
	if sql := l.conn.Settings.Difference(want); sql != "" {
		if l.conn.Settings == nil {
			l.conn.Epoch = 0 // the reset of all settings includes it
		}
		l.conn.Settings = nil // not known until the change has succeeded
		l.query(sql, queryHidden)
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	l.conn.Settings = want
	return nil
}

// stamp sets the epoch of the session's map on the lane's backend. It returns a staleError if the shard is fenced for a later map.
func (s *backends) stamp(l *lane) error {
	if l.node != nil {
		return nil // a replica cannot write, and its primary was asked when the replica was chosen
	}
	if l.agrees && s.tx.snapshots.frozen {
		return nil
	}
	pool := l.conn.Pool()
	lease := pool.Lease()
	outside := !l.begun && l.synced
	most := topology.LeaseTime
	if s.routes.Snap.MayHandOver(l.shard) {
		most = topology.HandoverLeaseTime
	}
	if age := leaseAge(lease, time.Now()); age > most || age > most/2 && outside && pool.Renew() {
		var err error
		if lease, err = s.askFence(l, lease); err != nil {
			return err
		}
	}
	if stale := s.checkEpoch(l.shard, lease); stale != nil {
		return stale
	}
	switch epoch := s.stampEpoch(); { // SET leaves in one write with the next message
	case outside && l.conn.Epoch != epoch:
		l.query("SET shardproxy.epoch = "+strconv.FormatUint(uint64(epoch), 10)+"; SET "+s.movingSetting(l), queryHidden)
		l.conn.Epoch = epoch
	case l.begun && l.stamped != epoch && !s.tx.Failed:
		// Messages may have gone out since the last Sync, such as the Close of a portal: see answers.run.
		synced := l.synced
		l.execute("SET LOCAL shardproxy.epoch = " + strconv.FormatUint(uint64(epoch), 10)) // a simple Query would end the client's unnamed portal
		l.execute("SET LOCAL " + s.movingSetting(l))
		if l.wrote {
			// A backend that holds its table locks may use prepared statements with the old definition of the fence.
			// To look up a table by name makes it read the new one.
			l.execute("SELECT FROM pg_catalog.pg_class LIMIT 0")
		}
		if synced {
			l.sync()
		}
		l.stamped = epoch
	}
	return nil
}

// isConnected reports whether the server still holds the lane's connection. It looks only before a write outside of a transaction: if such a write gets
// no answer, it may have taken effect, and cannot be run again.
func (s *backends) isConnected(l *lane) bool {
	return l.begun || l.wrote || l.taken != s.round.Load() || !wire.HungUp(l.conn.Conn())
}

// learnOrigin reads what a new backend began with.
func (s *backends) learnOrigin(l *lane) (err error) {
	l.conn.Origin, err = s.cluster.Origins.Read(s.user.ServerUser, func(sql string) ([][]string, error) { return s.answers.run(l, sql) })
	return err
}

// cancelLanes cancels what the lanes' backends still run for the session.
func (s *backends) cancelLanes(ctx context.Context, lanes []*lane) {
	var busy []*backend.Conn
	for _, l := range lanes {
		if l.pending() && slices.Contains(s.lanes, l) {
			busy = append(busy, l.conn)
		}
	}
	backend.CancelAll(ctx, busy)
}
