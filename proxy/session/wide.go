package session

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
)

// A transaction that needs many backends at the same time is wide. It waits for a turn, and then borrows its backends until it ends
// (docs/decisions/0067-wide-transactions-borrow-connections.md). The queue must close no circle of waits:
//
//	a wide transaction needs ...          so ...
//	a backend of a session in the queue   it never waits for a pool
//	a lock of such a session              a session that blocks others leaves the queue, and exceeds the limit
//	its client's other sessions           a session that has imported a snapshot does not queue, as the workers of pg_dump

// blockingEvery is how often a session in the queue asks whether it blocks others.
const blockingEvery = 500 * time.Millisecond

// widenFor comes before a session takes backends on some shards, and keeps them together with those that it has.
func (s *quota) widenFor(ctx context.Context, shards ...topology.ShardID) error {
	if len(s.lanes)+len(shards) < 2 || s.presence.waiter.Borrows {
		return nil
	}
	live := s.cluster.Live()
	most := live.NarrowMost()
	if s.pooling == cluster.SessionPooling { // it keeps all backends that it has not borrowed
		most = max(most, live.Pools.Total)
	}
	if len(s.lanes)+len(shards) <= most {
		return nil
	}
	needs := len(shards)
	for _, l := range s.lanes {
		if !slices.Contains(shards, l.shard) {
			needs++
		}
	}
	if needs <= max(most, len(s.lanes)) {
		return nil
	}
	return s.widen(ctx, needs)
}

// acquireFrom takes a backend from a pool. With few backends for the number of shards, a transaction also becomes wide if it gets no further one.
func (s *quota) acquireFrom(ctx context.Context, pool *backend.Pool) (*backend.Conn, error) {
	w := &s.presence.waiter
	w.MayBorrow = w.Brief && len(s.routes.Snap.Shards) > s.cluster.Live().NarrowMost()
	c, err := pool.Acquire(ctx, w)
	if w.MayBorrow = false; err != backend.ErrStarved {
		return c, err
	}
	if err := s.widen(ctx, len(s.lanes)+1); err != nil {
		return nil, err
	}
	return pool.Acquire(ctx, w)
}

// widen waits for a turn. needs is the number of shards, for the error.
func (s *quota) widen(ctx context.Context, needs int) error {
	live := s.cluster.Live()
	s.out.FlushTo(s.rerun.given) // the answers of earlier rounds
	limit := cluster.TurnLimit{Most: s.cluster.WideMost(live), Waiting: cmp.Or(live.Pools.Waiting, math.MaxInt), Wait: live.Pools.Wait}
	err := s.awaitWideTurn(ctx, limit)
	if err == cluster.ErrLineFull || err == cluster.ErrNoTurn {
		return s.cluster.OverLimit(cluster.LimitWide, "this needs connections to %d shards, and %d such transactions are running", needs, limit.Most)
	}
	if err == nil {
		s.setBorrowing(true)
	}
	return err
}

func (s *quota) awaitWideTurn(ctx context.Context, limit cluster.TurnLimit) error {
	if s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil }) {
		limit.Most = 0
	}
	waits, pass := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer pass()
	if len(s.lanes) > 0 {
		watching.Go(func() { // the lanes do not change while the session waits
			for sleep.For(waits, blockingEvery) == nil {
				if s.blocksOthers(waits) {
					pass()
				}
			}
		})
	}
	err := takeTurn(waits, s.presence, &s.cluster.WideTurns, struct{}{}, limit)
	if err == context.Canceled && ctx.Err() == nil {
		_, err = s.cluster.WideTurns.Join(struct{}{}, cluster.TurnLimit{})
	}
	return err
}

func (s *quota) blocksOthers(ctx context.Context) bool {
	return slices.ContainsFunc(s.lanes, func(l *lane) bool {
		return l.node == nil && s.cluster.BlocksOthers(ctx, &s.routes.Snap.Shards[l.shard], l.conn.Key.PID)
	})
}

func (s *quota) setBorrowing(borrows bool) {
	s.presence.waiter.Borrows = borrows
	for _, l := range s.lanes {
		l.conn.SetBorrowed(borrows)
	}
}

// endWide ends the session's turn, if it has one. Backends that stay pinned count for the limits again.
func (s *quota) endWide() {
	if s.presence.waiter.Borrows {
		s.setBorrowing(false)
		s.cluster.WideTurns.End(struct{}{}, s.cluster.WideMost(s.cluster.Live()))
	}
}

// acquireAll takes backends on shards that the session needs at the same time. It logs in to many shards in waves.
func (s *backends) acquireAll(ctx context.Context, shards []topology.ShardID) error {
	if err := s.quota.widenFor(ctx, shards...); err != nil {
		return err
	}
	width := s.quota.waveWidth()
	for i, shard := range shards {
		if i%width == 0 && len(shards) > width {
			if err := s.warm(ctx, shards[i:min(i+width, len(shards))]); err != nil {
				return err
			}
		}
		if _, err := s.acquire(ctx, shard); err != nil {
			return err
		}
	}
	return nil
}
