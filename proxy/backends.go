package proxy

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/transaction"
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
	s.tx.planned = false
	return l, nil
}

// acquire returns the session's backend on a shard, or takes one from a pool. It sends nothing: see enter.
func (s *backends) acquire(ctx context.Context, shard topology.ShardID) (*lane, error) {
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
	s.inUse.resetWaiter()
	s.client.FlushTo(s.rerun.given)                                          // the client gets the answers of earlier rounds before the session waits for a backend
	if s.cluster.pools.AnyAway() && s.reads.now.From == topology.ReadUnset { // a session that waits for a primary must not hold a share of the shard meanwhile
		for _, at := range []*backend.Pool{s.rerun.lacked, s.routeTo(shard).pool} {
			if at == nil {
				continue
			}
			if err := s.cluster.pools.Await(at.Key(), at.Shard(), &s.presence.waiter); err != nil {
				return nil, s.missingError(at, err)
			}
		}
	}
	share, err := s.quota.acquireShare(ctx, shard)
	if err != nil {
		return nil, err
	}
	known, to := s.cluster.inForce.changed.Load(), s.routeTo(shard)
	if to.shard.Wake(ctx) {
		to = s.routeTo(shard)
	}
	var node *backend.Node
	var be *backend.Conn
	if s.reads.now.From != topology.ReadUnset {
		node, be, err = s.replicas.acquire(ctx, to, shard)
	}
	if be == nil && err == nil {
		be, err = to.pool.Acquire(ctx, &s.presence.waiter)
		if err != nil || be.Standby || s.routeTo(shard).pool != to.pool {
			be, err = s.cluster.pools.Outlast(ctx, &s.presence.waiter, be, err, func() *backend.Pool { return s.routeTo(shard).pool })
		}
	}
	if err != nil {
		s.quota.releaseShare(share)
		return nil, s.missingError(to.pool, err)
	}
	l := s.inUse.newLane()
	l.shard, l.be, l.node, l.synced, l.share = shard, be, node, true, share
	l.taken, l.known = s.round.Load(), known
	l.shown = node != nil && s.reads.now.From == topology.ReadSession
	l.pinned = s.pooling == SessionPooling
	s.presence.mu.Lock()
	s.lanes = append(s.lanes, l)
	s.presence.mu.Unlock()
	return l, nil
}

// resetWaiter prepares presence.waiter for the next wait for a backend.
func (s *inUse) resetWaiter() {
	w := &s.presence.waiter
	w.Anew()
	w.Inside, w.Wary = len(s.lanes) > 0, s.rerun.times > 0
	w.Brief = slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun || !l.pinned })
}

// missingError returns the error for a pool that gave no backend. A session that holds other backends waits only briefly for a primary that is away. Its
// round then gives those backends back, and runs again when there is a primary. If the transaction holds backends from earlier rounds, the client has to
// begin it anew.
func (s *backends) missingError(at *backend.Pool, err error) error {
	if !s.presence.waiter.Brief || !errors.Is(err, backend.ErrAway) {
		return &noBackendError{err}
	}
	round := s.round.Load()
	s.rerun.lacked = at
	s.tx.failed, s.tx.doomed = s.tx.open, s.tx.open
	s.rerun.barred = s.rerun.barred || slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun && l.joinedIn != round || l.wrote && !l.begun })
	return &laneError{shard: at.Shard(), err: err, undone: true}
}

// acquireShare waits until the limits on transactions of one shard key, and of one user, let the session take a backend
// of a shard. It waits for the key first: sessions that wait for a much used key then take no share of their user.
func (s *quota) acquireShare(ctx context.Context, shard topology.ShardID) (got share, err error) {
	key, ofKey := s.workKey()
	live := s.cluster.Live()
	user := live.mostOf(s.limitsOf(live))
	if user == 0 && live.KeyTransactions == 0 {
		return got, nil
	}
	defer func() {
		if err != nil {
			s.releaseShare(got)
		}
	}()
	limit := turnLimit{most: live.KeyTransactions, waiting: cmp.Or(live.Pools.Waiting, math.MaxInt), wait: live.Pools.Wait}
	if ofKey && limit.most > 0 {
		if err = shareOf(ctx, s, s.cluster.shares.ofKey(key), key, limit); err != nil {
			return got, s.shareError(err, limit, "of this shard key", limitKey)
		}
		got.key, got.ofKey = key, true
	}
	if limit.most = user; user > 0 {
		on := userOn{s.user.Name, s.shardName(shard)}
		if err = shareOf(ctx, s, &s.cluster.shares.users, on, limit); err != nil {
			return got, s.shareError(err, limit, "of this user", limitUser)
		}
		got.user, got.ofUser = on, true
	}
	return got, nil
}

// workKey gives the shard key of the current statement. one is false if the statement has several keys or none, or if
// the session has a share of the key already.
func (s *quota) workKey() (key topology.KeyHash, one bool) {
	if s.parameters.bound != unbound {
		kind, of, _ := strings.Cut(s.parameters.boundBy, " ")
		key, one = shardkey.OfHint(router.Hint{Key: of}), kind == "key"
	} else if len(s.stmt.args.Keys.List) == 1 {
		key, one = s.stmt.args.Keys.List[0], true
	}
	return key, one && !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.share.ofKey && l.share.key == key })
}

// insidePatience is how long a session that holds a backend waits for its share of another shard, or for its turn to
// use several. After that it exceeds the limit, because the sessions that it waits for may themselves wait for its
// locks or its backends.
const insidePatience = time.Second

// shareOf takes a turn from q. If the session already holds a backend and gets no turn in time, it exceeds the limit,
// so that it can end its transaction.
func shareOf[K comparable](ctx context.Context, s *quota, q *turns[K], k K, limit turnLimit) error {
	if len(s.lanes) == 0 {
		return takeTurn(ctx, s.presence, q, k, limit)
	}
	var err error
	if !s.beyond {
		limit.wait = min(limit.wait, insidePatience)
		err = takeTurn(ctx, s.presence, q, k, limit)
	}
	if s.beyond || err == errNoTurn || err == errLineFull {
		s.beyond = true // for the rest of the transaction, so that it does not wait again on each further shard
		_, err = q.join(k, turnLimit{})
	}
	return err
}

// releaseShare gives back what acquireShare has taken.
func (s *quota) releaseShare(had share) {
	if had.ofKey {
		s.cluster.shares.ofKey(had.key).end(had.key, s.cluster.Live().KeyTransactions)
	}
	if had.ofUser {
		live := s.cluster.Live()
		s.cluster.shares.users.end(had.user, live.mostOf(s.limitsOf(live)))
	}
}

// shareError is the client's error for a share that the session did not get. whose says whom the limit is for.
func (s *quota) shareError(err error, most turnLimit, whose string, by limit) error {
	switch err {
	case errLineFull:
		return s.cluster.overLimit(by, "%d transactions %s wait for the shard already", most.waiting, whose)
	case errNoTurn:
		return s.cluster.overLimit(by, "no other transaction %s has ended on the shard within %v", whose, most.wait)
	}
	return err
}

// awaitRate waits until the session may begin a transaction, by the limit on transactions per second of its user.
func (s *quota) awaitRate(ctx context.Context) error {
	live := s.cluster.Live()
	limits := s.limitsOf(live)
	if limits.Rate > 0 {
		wait := s.cluster.shares.paces.reserve(s.user.Name, limits.Rate, cmp.Or(limits.Burst, limits.Rate), live.Pools.Wait)
		if wait > live.Pools.Wait {
			return s.cluster.overLimit(limitRate, "more than %d transactions a second of this user", limits.Rate)
		}
		if wait > 0 {
			due := make(chan struct{})
			defer time.AfterFunc(wait, func() { close(due) }).Stop()
			if err := s.presence.await(ctx, due, 2*wait); err != nil && err != errNoTurn {
				return err
			}
		}
	}
	s.paced = true
	return nil
}

// limitsOf gives the limits of the session's user in a configuration.
func (s *quota) limitsOf(live *Live) *User {
	if s.limitedBy != live {
		s.limitedBy, s.limits = live, cmp.Or(live.Users[s.user.Name], s.user)
	}
	return s.limits
}

// mostOf is how many transactions a user may have on one shard.
func (l *Live) mostOf(u *User) int { return cmp.Or(u.MaxTransactions, l.UserTransactions) }

// enter gives a lane the session's settings and map, and begins the session's transaction on it. It waits for the answers, as a
// statement must not run if this fails. Only a plain BEGIN is not waited for: if it fails, the server ignores all messages
// behind it.
func (s *backends) enter(l *lane) error {
	l.usedIn = s.round.Load()
	l.worked = l.worked || !s.reads.goesOn
	l.shown = l.shown || l.node == nil && !s.reads.blind && !s.reads.goesOn
	if err := s.applySettings(l); err != nil {
		return err
	}
	if err := s.stamp(l); err != nil {
		return err
	}
	if s.tx.open && l.begun {
		s.listenFor(l)
		return nil
	}
	if !s.tx.open || !l.synced {
		return nil
	}
	l.joined, l.joinedAt, l.stamped = l.be.Settings, s.tx.sequence, l.be.Epoch
	l.begun, l.joinedIn, l.identity = true, l.usedIn, transaction.Identity{}
	if s.tx.schema == nil {
		s.tx.schema = s.cluster.Snapshot().Schema
	}
	if len(s.tx.log) == 1 {
		l.execute(s.tx.log[0].sql)
	} else {
		l.query(s.tx.prelude(s.shardName(l.shard)), queryHidden)
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	s.listenFor(l)
	return nil
}

// applySettings gives a lane's backend the settings of the session.
func (s *backends) applySettings(l *lane) error {
	if l.be.Origin == nil && l.synced {
		if err := s.learnOrigin(l); err != nil {
			return err
		}
	}
	if l.be.Settings == s.parameters.settings && l.be.Origin == s.parameters.defaults.origin {
		return nil
	}
	want := s.parameters.forBackend(l.be, s.parameters.settings)
	if l.be.Settings == want || !l.synced {
		return nil
	}
	if sql := l.be.Settings.Difference(want); sql != "" {
		if l.be.Settings == nil {
			l.be.Epoch = 0 // the reset of all settings includes it
		}
		l.be.Settings = nil // not known until the change has succeeded
		l.query(sql, queryHidden)
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	l.be.Settings = want
	return nil
}

// stamp sets the epoch of the session's map on the lane's backend. It returns a staleError if the shard is fenced for a later map.
func (s *backends) stamp(l *lane) error {
	if l.node != nil {
		return nil // a replica cannot write, and its primary was asked when the replica was chosen
	}
	pool := l.be.Pool()
	lease := pool.Lease()
	outside := !l.begun && l.synced
	if age := leaseAge(lease, time.Now()); age > topology.LeaseTime || age > topology.LeaseTime/2 && outside && pool.Renew() {
		var err error
		if lease, err = s.askFence(l, lease != nil && lease.Fenced); err != nil {
			return err
		}
	}
	if stale := s.checkEpoch(l.shard, lease); stale != nil {
		return stale
	}
	switch epoch := s.stampEpoch(); { // SET leaves in one write with the next message
	case outside && l.be.Epoch != epoch:
		l.query("SET shardproxy.epoch = "+strconv.FormatUint(uint64(epoch), 10), queryHidden)
		l.be.Epoch = epoch
	case l.begun && l.stamped != epoch && !s.tx.failed:
		// Messages may have gone out since the last Sync, such as the Close of a portal: see answers.run.
		synced := l.synced
		l.execute("SET LOCAL shardproxy.epoch = " + strconv.FormatUint(uint64(epoch), 10)) // a simple Query would end the client's unnamed portal
		if l.wrote {
			// A backend that holds its table locks may use prepared statements with the old definition of the fence. To look up a table by name makes it read the new one.
			l.execute("SELECT FROM pg_catalog.pg_class LIMIT 0")
		}
		if synced {
			l.sync()
		}
		l.stamped = epoch
	}
	return nil
}

// leaseAge returns how long ago the node was asked. It is the longest duration if it never was.
func leaseAge(lease *backend.Lease, now time.Time) time.Duration {
	if lease == nil {
		return 1<<63 - 1
	}
	return now.Sub(lease.At)
}

// stampEpoch returns the epoch that is set on the session's backends. A statement that did not wait for the end of a hold keeps the epoch of the
// map with the hold, even if the next map arrives meanwhile.
func (s *conversation) stampEpoch() topology.Epoch {
	if s.ignoresHold {
		return s.routes.snap.Epoch
	}
	return s.cluster.inForce.stampOf(s.routes.snap)
}

// checkEpoch returns an error if the shard is fenced for a later map than the session's.
func (s *conversation) checkEpoch(shard topology.ShardID, lease *backend.Lease) *staleError {
	if ours := s.stampEpoch(); lease.Epoch > ours {
		s.cluster.inForce.heard(lease.Epoch)
		return &staleError{shard: s.shardName(shard), fence: lease.Epoch, ours: ours}
	}
	return nil
}

// anyShard returns the shard for a statement that every shard can answer: one on which the session has a backend already, or else
// the session's home.
func (s *backends) anyShard() topology.ShardID {
	if s.parameters.bound != unbound {
		return s.parameters.bound
	}
	if l := s.holder(); l != nil {
		return l.shard
	}
	if len(s.lanes) > 0 {
		return s.lanes[0].shard
	}
	if n := len(s.routes.snap.Shards); int(s.home) >= n {
		s.home %= topology.ShardID(n)
	}
	return s.nextUsable(s.home)
}

// firstOf returns the first of the shards that a statement runs on, which describes the statement. With temporary tables only the backend that has them
// can do that.
func (s *backends) firstOf(t *router.Template, shards []topology.ShardID) topology.ShardID {
	if t.Temporary {
		return s.anyShard()
	}
	return shards[0]
}

// nextUsable returns shard, or the next one if an operator has paused shard or its primary is away. It is for statements that any shard can
// answer.
func (s *backends) nextUsable(shard topology.ShardID) topology.ShardID {
	shards := s.routes.snap.Shards
	n := topology.ShardID(len(shards))
	for shards[shard].State == topology.ShardJoining { // this ends: shards that own keys are not joining
		shard = (shard + 1) % n
	}
	if !s.cluster.pools.HeldBack(s.shardName(shard)) || s.cluster.pools.Paused("") {
		return shard
	}
	for i := range n {
		if other := (shard + i) % n; !s.cluster.pools.HeldBack(s.shardName(other)) && shards[other].State != topology.ShardJoining {
			return other
		}
	}
	return shard
}

// errClosedIdle: the server closed a connection while it was idle.
var errClosedIdle = errors.New("the server had closed the connection")

// isConnected reports whether the server still holds the lane's connection. It looks only before a write outside of a transaction: if such a write gets
// no answer, it may have taken effect, and cannot be run again.
func (s *backends) isConnected(l *lane) bool {
	return l.begun || l.wrote || l.taken != s.round.Load() || !wire.HungUp(l.be.Conn())
}

// routes lead one user to the shards of one map.
type routes struct {
	cluster    *Cluster
	role       string // the user on the shards
	snap       *topology.Snapshot
	replicated bool                    // any shard has replicas
	to         []atomic.Pointer[route] // by shard; made on first use
}

// route has the pools and nodes of a shard, as they were when it was made.
type route struct {
	shard    *backend.Shard
	view     *backend.View
	live     *Live
	pool     *backend.Pool                  // pool of the primary
	replicas []*backend.Node                // the near ones first
	near     int                            // how many of them are near
	written  *writtenOn                     // times of the last writes on the shard
	pools    []atomic.Pointer[backend.Pool] // pools of the replicas, made on first use
}

// routeTo gives the session's route to a shard.
func (s *conversation) routeTo(shard topology.ShardID) *route { return s.routes.toShard(shard) }

// toShard gives the route to a shard. It is made anew when the shard's nodes or the configuration have changed.
func (r *routes) toShard(shard topology.ShardID) *route {
	to, live := r.to[shard].Load(), r.cluster.Live()
	if to != nil && to.shard.View() == to.view && to.live == live {
		return to
	}
	of := r.cluster.watch.Shard(&r.snap.Shards[shard])
	view := of.View()
	to = &route{shard: of, view: view, live: live, written: r.cluster.written.on(of.Name), pools: make([]atomic.Pointer[backend.Pool], len(view.Replicas))}
	for _, n := range view.Replicas {
		weight := live.Reads.WeightOf(n.Host)
		if weight == 0 {
			continue
		}
		n.Weigh(weight)
		if live.Reads.Near == nil || live.Reads.Near(n.Host) {
			to.replicas = slices.Insert(to.replicas, to.near, n)
			to.near++
		} else {
			to.replicas = append(to.replicas, n)
		}
	}
	to.pool = to.poolOf(view.Primary, r.cluster.pools, r.role)
	r.to[shard].Store(to)
	return to
}

// poolOf gives the pool of a role on a node of the shard.
func (r *route) poolOf(n *backend.Node, pools *backend.Pools, role string) *backend.Pool {
	return pools.Get(backend.Key{Address: n.Address(), Database: n.Database, User: role}, r.shard.Name)
}
