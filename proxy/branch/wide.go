package branch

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
	"shardproxy/proxy/quota"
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
func (s *Set) widenFor(ctx context.Context, shards ...topology.ShardID) error {
	if len(s.All)+len(shards) < 2 || s.client.Waiter.Borrows {
		return nil
	}
	live := s.cluster.Live()
	most := live.NarrowMost()
	if s.client.Pooling == cluster.SessionPooling { // it keeps all backends that it has not borrowed
		most = max(most, live.Pools.Total)
	}
	if len(s.All)+len(shards) <= most {
		return nil
	}
	needs := len(shards)
	for _, b := range s.All {
		if !slices.Contains(shards, b.Shard) {
			needs++
		}
	}
	if needs <= max(most, len(s.All)) {
		return nil
	}
	return s.widen(ctx, needs)
}

// acquireFrom takes a backend from a pool. With few backends for the number of shards, a transaction also becomes wide if it gets no further one.
func (s *Set) acquireFrom(ctx context.Context, pool *backend.Pool) (*backend.Conn, error) {
	w := &s.client.Waiter
	w.MayBorrow = w.Brief && len(s.client.Routes.Snap.Shards) > s.cluster.Live().NarrowMost()
	c, err := pool.Acquire(ctx, w)
	if w.MayBorrow = false; err != backend.ErrStarved {
		return c, err
	}
	if err := s.widen(ctx, len(s.All)+1); err != nil {
		return nil, err
	}
	return pool.Acquire(ctx, w)
}

// widen waits for a turn. needs is the number of shards, for the error.
func (s *Set) widen(ctx context.Context, needs int) error {
	live := s.cluster.Live()
	s.out.FlushEarlierRounds()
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

func (s *Set) awaitWideTurn(ctx context.Context, limit cluster.TurnLimit) error {
	if s.tx.Has(func(e transaction.Logged) bool { return e.Snapshots != nil }) {
		limit.Most = 0
	}
	waits, pass := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer pass()
	if len(s.All) > 0 {
		watching.Go(func() { // the branches do not change while the session waits
			for sleep.For(waits, blockingEvery) == nil {
				if s.blocksOthers(waits) {
					pass()
				}
			}
		})
	}
	err := quota.TakeTurn(waits, s.client, &s.cluster.WideTurns, struct{}{}, limit)
	if err == context.Canceled && ctx.Err() == nil {
		_, err = s.cluster.WideTurns.Join(struct{}{}, cluster.TurnLimit{})
	}
	return err
}

func (s *Set) blocksOthers(ctx context.Context) bool {
	return slices.ContainsFunc(s.All, func(b *Branch) bool {
		return b.Node == nil && s.cluster.BlocksOthers(ctx, &s.client.Routes.Snap.Shards[b.Shard], b.Conn.Key.PID)
	})
}

func (s *Set) setBorrowing(borrows bool) {
	s.client.Waiter.Borrows = borrows
	for _, b := range s.All {
		b.Conn.SetBorrowed(borrows)
	}
}

// endWide ends the session's turn, if it has one. Backends that stay pinned count for the limits again.
func (s *Set) endWide() {
	if s.client.Waiter.Borrows {
		s.setBorrowing(false)
		s.cluster.WideTurns.End(struct{}{}, s.cluster.WideMost(s.cluster.Live()))
	}
}

// acquireAll takes backends on shards that the session needs at the same time. It logs in to many shards in waves.
func (s *Set) acquireAll(ctx context.Context, shards []topology.ShardID) error {
	if err := s.widenFor(ctx, shards...); err != nil {
		return err
	}
	width := s.quota.WaveWidth()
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

// ReadsAtOnce is how many shards work for one read at the same time. A cut needs all of them.
func (s *Set) ReadsAtOnce() int {
	if s.reads.TakesCuts() {
		return math.MaxInt32
	}
	return s.quota.WaveWidth()
}
