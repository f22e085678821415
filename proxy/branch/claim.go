package branch

import (
	"context"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/router"
	"shardproxy/topology"
)

// Claim takes backends on these shards. If the map has changed while the session waited for a backend, Claim returns an attempt.StaleError:
// nothing of the statement was sent, and it must be planned again.
func (s *Set) Claim(ctx context.Context, shards ...topology.ShardID) error {
	if s.reads.Now.From == topology.ReadExact {
		if err := s.catchUp(ctx, shards); err != nil {
			return err
		}
	}
	taken := shards
	if s.Cuts.MustAgree() {
		var err error
		if taken, err = s.Cuts.firstShards(shards); err != nil {
			return err
		}
	}
	if len(taken) > 1 {
		if err := s.acquireAll(ctx, taken); err != nil {
			return err
		}
	}
	for _, shard := range taken {
		b, err := s.acquire(ctx, shard)
		if err != nil {
			return err
		}
		b.claimed = b.claimed || len(taken) == len(shards) || slices.Contains(shards, shard)
	}
	ours, latest := s.client.Routes.Snap.Epoch, s.cluster.Snapshot()
	if latest.Epoch != ours && s.tx.Planned { // a shard may be joining: until the statement has its locks on the first shard, the join does not wait for it
		if err := s.Map.SettlePipeline(); err != nil {
			return err
		}
	}
	if latest.Epoch != ours && s.Map.canFollow(latest) {
		return &attempt.StaleError{Shard: s.client.ShardName(shards[0]), Ours: ours, Early: true}
	}
	if err := s.tx.TakeUnreported(); err != nil {
		return err
	}
	if err := s.Cuts.Agree(ctx, taken); err != nil || len(shards) != 1 {
		return err
	}
	return s.Clock.ShareWith(ctx, s.held.statement, shards[0])
}

// ClaimOne claims one shard and returns its branch, ready for the statement.
func (s *Set) ClaimOne(ctx context.Context, shard topology.ShardID) (*Branch, error) {
	if err := s.Claim(ctx, shard); err != nil {
		return nil, err
	}
	return s.Use(ctx, shard)
}

// ClaimAll claims the shards of a statement that goes to several. together means that the statement needs all of them at
// the same time. If it does not, and there are more than ReadsAtOnce, ClaimAll claims none: the statement later takes a
// few shards at a time.
func (s *Set) ClaimAll(ctx context.Context, t *router.Template, shards []topology.ShardID, together bool) error {
	if err := s.AdmitShards(ctx, t, shards, together); err != nil {
		return err
	}
	if err := s.Map.CheckEpochs(shards); err != nil {
		return err
	}
	if together || len(shards) <= s.ReadsAtOnce() {
		return s.Claim(ctx, shards...)
	}
	return nil
}

// AdmitShards checks that the limits allow a statement on these shards. together is as for ClaimAll.
func (s *Set) AdmitShards(ctx context.Context, t *router.Template, shards []topology.ShardID, together bool) error {
	if err := s.quota.BeginScatter(ctx, t, shards); err != nil {
		return err
	}
	if together {
		return s.widenFor(ctx, shards...)
	}
	return nil
}

// EnterAll brings all backends of the session into its transaction.
func (s *Set) EnterAll() error {
	for _, b := range slices.Clone(s.All) {
		if err := s.Enter(b); err != nil {
			return err
		}
	}
	return nil
}

// OnPrimary calls ask with the branch of a shard, and releases a backend that only ask has needed. receive waits for the answers to what ask has sent.
func (s *Set) OnPrimary(ctx context.Context, shard topology.ShardID, ask func(b *Branch, receive func() error) error) error {
	had := slices.ContainsFunc(s.All, func(b *Branch) bool { return b.Shard == shard && b.Node == nil })
	if !had && s.tx.Snapshots.Own { // that block is only for shards with rows
		s.tx.Open = false
		defer func() { s.tx.Open = true }()
	}
	b, err := s.Use(ctx, shard)
	if err != nil {
		return err
	}
	b.read = true
	if unsettled := s.stmt.History.Retries.Followed.Unsettled; unsettled != 0 {
		if err := s.waitForParts(b, unsettled); err != nil {
			return err
		}
	}
	err = ask(b, func() error {
		if !had || !s.stmt.Extended {
			b.Sync()
		}
		return b.Receive()
	})
	if err == nil && !had && !s.tx.Open && !b.Pinned {
		s.Drop(b)
	}
	return err
}

// Join brings shards into the open transaction.
func (s *Set) Join(ctx context.Context, shards []topology.ShardID) error {
	err := s.acquireAll(ctx, shards)
	for i := 0; i < len(shards) && err == nil; i++ {
		_, err = s.Use(ctx, shards[i])
	}
	return err
}

// BegunShards returns the shards on which the transaction has begun, in their order.
func (s *Set) BegunShards() (shards []topology.ShardID) {
	for _, b := range s.All {
		if b.Begun {
			shards = append(shards, b.Shard)
		}
	}
	slices.Sort(shards)
	return shards
}
