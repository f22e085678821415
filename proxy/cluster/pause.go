package cluster

import (
	"context"
	"errors"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
)

// ErrNoShard means that the map has no shard with the given name.
var ErrNoShard = errors.New("there is no such shard")

// Pause holds back new work for a shard, or for all shards if the name is "": clients wait. It returns when all
// connections to the shard are closed, so that its server can be restarted. If ctx ends first, the pause is taken back.
// Pause waits for sessions that keep a backend after their transaction (session pooling, LISTEN, temporary tables,
// advisory locks). The proxy's own work goes on, such as the recovery of transactions.
func (s *Cluster) Pause(ctx context.Context, shard string) error {
	if err := s.mustKnow(shard); err != nil {
		return err
	}
	err := s.Pools.Pause(ctx, shard)
	s.Service.CloseIdle(shard)
	return err
}

// Resume ends the pause of a shard. "" ends the pause of all shards.
func (s *Cluster) Resume(shard string) error {
	err := s.Pools.Resume(shard)
	if err != nil && s.mustKnow(shard) != nil {
		return ErrNoShard
	}
	return err
}

// Paused reports whether new work for a shard is held back.
func (s *Cluster) Paused(shard string) bool { return s.Pools.Paused(shard) }

// Reconnect closes all connections to a shard, or to all shards if the name is "". Idle connections are closed at once,
// the others when they are released.
func (s *Cluster) Reconnect(shard string) error {
	if err := s.mustKnow(shard); err != nil {
		return err
	}
	meant := func(p *backend.Pool) bool { return shard == "" || p.Shard() == shard }
	s.Pools.Reconnect(meant)
	s.Service.Reconnect(meant)
	s.Watch.Forget(shard)
	return nil
}

func (s *Cluster) mustKnow(shard string) error {
	if _, ok := s.Snapshot().ShardByName(shard); shard != "" && !ok {
		return ErrNoShard
	}
	return nil
}

// PreparedTransactions looks at all shards for transactions that wait there for the end of a commit over several. It changes nothing.
func (s *Cluster) PreparedTransactions(ctx context.Context) []transaction.Prepared {
	return s.Recovery.List(ctx)
}
