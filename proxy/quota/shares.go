package quota

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// Share is what a branch counts for in cluster.Shares.
type Share struct {
	ofUser, ofKey bool
	user          cluster.UserOn
	key           topology.KeyHash
}

// AcquireShare waits until the limits on transactions of one shard key, and of one user, let the session take a backend
// of a shard. It waits for the key first: sessions that wait for a much used key then take no share of their user.
func (s *Quota) AcquireShare(ctx context.Context, shard topology.ShardID) (got Share, err error) {
	key, ofKey := s.workKey()
	live := s.cluster.Live()
	user := live.MostOf(s.limitsOf(live))
	if user == 0 && live.KeyTransactions == 0 {
		return got, nil
	}
	defer func() {
		if err != nil {
			s.ReleaseShare(got)
		}
	}()
	limit := cluster.TurnLimit{Most: live.KeyTransactions, Waiting: cmp.Or(live.Pools.Waiting, math.MaxInt), Wait: live.Pools.Wait}
	if ofKey && limit.Most > 0 {
		if err = shareOf(ctx, s, s.cluster.Shares.OfKey(key), key, limit); err != nil {
			return got, s.shareError(err, limit, "of this shard key", cluster.LimitKey)
		}
		got.key, got.ofKey, s.keys = key, true, append(s.keys, key)
	}
	if limit.Most = user; user > 0 {
		on := cluster.UserOn{User: s.client.User.Name, Shard: s.client.ShardName(shard)}
		if err = shareOf(ctx, s, &s.cluster.Shares.Users, on, limit); err != nil {
			return got, s.shareError(err, limit, "of this user", cluster.LimitUser)
		}
		got.user, got.ofUser = on, true
	}
	return got, nil
}

// workKey gives the shard key of the current statement. one is false if the statement has several keys or none, or if
// the session has a share of the key already.
func (s *Quota) workKey() (key topology.KeyHash, one bool) {
	if s.params.IsBound() {
		key, one = s.params.BoundKey()
	} else if len(s.stmt.Args.Keys.List) == 1 {
		key, one = s.stmt.Args.Keys.List[0], true
	}
	return key, one && !slices.Contains(s.keys, key)
}

// ReleaseShare gives back what AcquireShare has taken.
func (s *Quota) ReleaseShare(had Share) {
	if had.ofKey {
		s.keys = slices.DeleteFunc(s.keys, func(key topology.KeyHash) bool { return key == had.key })
		s.cluster.Shares.OfKey(had.key).End(had.key, s.cluster.Live().KeyTransactions)
	}
	if had.ofUser {
		live := s.cluster.Live()
		s.cluster.Shares.Users.End(had.user, live.MostOf(s.limitsOf(live)))
	}
}

// shareError is the client's error for a share that the session did not get. whose says whom the limit is for.
func (s *Quota) shareError(err error, most cluster.TurnLimit, whose string, by cluster.Limit) error {
	switch err {
	case cluster.ErrLineFull:
		return s.cluster.OverLimit(by, "%d transactions %s wait for the shard already", most.Waiting, whose)
	case cluster.ErrNoTurn:
		return s.cluster.OverLimit(by, "no other transaction %s has ended on the shard within %v", whose, most.Wait)
	}
	return err
}

// AwaitRate waits until the session may begin a transaction, by the limit on transactions per second of its user.
func (s *Quota) AwaitRate(ctx context.Context) error {
	if s.paced {
		return nil
	}
	live := s.cluster.Live()
	limits := s.limitsOf(live)
	if limits.Rate > 0 {
		wait := s.cluster.Shares.Paces.Reserve(s.client.User.Name, limits.Rate, cmp.Or(limits.Burst, limits.Rate), live.Pools.Wait)
		if wait > live.Pools.Wait {
			return s.cluster.OverLimit(cluster.LimitRate, "more than %d transactions a second of this user", limits.Rate)
		}
		if wait > 0 {
			due := make(chan struct{})
			defer time.AfterFunc(wait, func() { close(due) }).Stop()
			if err := s.client.Await(ctx, due, 2*wait); err != nil && err != cluster.ErrNoTurn {
				return err
			}
		}
	}
	s.paced = true
	return nil
}

// EndTransaction has the limits apply anew.
func (s *Quota) EndTransaction() { s.paced, s.beyond = false, false }

// limitsOf gives the limits of the session's user in a configuration.
func (s *Quota) limitsOf(live *cluster.Live) *cluster.User {
	if s.limitedBy != live {
		s.limitedBy, s.limits = live, cmp.Or(live.Users[s.client.User.Name], s.client.User)
	}
	return s.limits
}

// insidePatience is how long a session that holds a backend waits for its share of another shard, or for its turn to
// use several. After that it exceeds the limit, because the sessions that it waits for may themselves wait for its
// locks or its backends.
const insidePatience = time.Second

// shareOf takes a turn from q. If the session already holds a backend and gets no turn in time, it exceeds the limit,
// so that it can end its transaction.
func shareOf[K comparable](ctx context.Context, s *Quota, q *cluster.Turns[K], k K, limit cluster.TurnLimit) error {
	if !s.client.HoldsBackends() {
		return TakeTurn(ctx, s.client, q, k, limit)
	}
	var err error
	if !s.beyond {
		limit.Wait = min(limit.Wait, insidePatience)
		err = TakeTurn(ctx, s.client, q, k, limit)
	}
	if s.beyond || err == cluster.ErrNoTurn || err == cluster.ErrLineFull {
		s.beyond = true // for the rest of the transaction, so that it does not wait again on each further shard
		_, err = q.Join(k, cluster.TurnLimit{})
	}
	return err
}

// TakeTurn waits for the session's turn.
func TakeTurn[K comparable](ctx context.Context, c *clients.Client, q *cluster.Turns[K], k K, limit cluster.TurnLimit) error {
	if c.Cluster.Pools.AnyPaused() {
		limit.Waiting = math.MaxInt // the running sessions may be held back by the pause, so the line may grow
	}
	place, err := q.Join(k, limit)
	if err != nil || place == nil {
		return err
	}
	if err = c.Await(ctx, place, limit.Wait); err != nil && !q.Leave(k, place) {
		return nil // the turn came at the same moment as the error
	}
	return err
}
