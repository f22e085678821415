package cluster

import (
	"context"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster/drift"
	"shardproxy/proxy/entries"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// OnNode runs f on a new connection to a node, as the service user: see backend.Service.
func (s *Cluster) OnNode(ctx context.Context, node topology.Node, f func(query inspect.Query) error) error {
	return s.Service.OnNode(ctx, node, f)
}

// Uniques returns the Builder that makes existing unique indexes hold over all shards.
func (s *Cluster) Uniques() *globalindex.Builder {
	return &globalindex.Builder{
		Map: s.Snapshot, Width: s.waveWidth(),
		Changed: func(ctx context.Context) {
			if err := s.Schema.Reload(ctx); err != nil {
				s.SchemaChanged()
			}
			if tell := s.Config.SchemaChanged; tell != nil {
				tell()
			}
		},
		OnShard: func(ctx context.Context, name string, f func(inspect.Query) error) error {
			snap := s.Snapshot()
			shard, ok := snap.ShardByName(name)
			if !ok {
				return nil // it has left the cluster, without rows
			}
			return s.OnNode(ctx, snap.Shards[shard].Nodes[0], f)
		},
	}
}

// HasRows reports whether a table has rows on any shard.
func (s *Cluster) HasRows(ctx context.Context, t *topology.Table) (filled bool, err error) {
	snap := s.Snapshot()
	for i := range snap.Shards {
		err := s.Service.On(ctx, &snap.Shards[i], func(c *backend.Conn) error {
			rows, err := c.Rows(ctx, "SELECT 1 FROM "+t.SQL()+" LIMIT 1")
			filled = len(rows) > 0
			return err
		})
		if err != nil || filled {
			return filled, err
		}
	}
	return false, nil
}

// Drift gives what is known of shards whose schema differs from the one that statements are planned with.
func (s *Cluster) Drift() []drift.Finding { return s.drift.Findings() }

// Hear takes news of nodes from a peer.
func (s *Cluster) Hear(it topology.HealthItem) { s.Watch.Hear(it) }

// Nodes lists the nodes of the map with what is known of their state.
func (s *Cluster) Nodes() []backend.NodeInfo { return s.Watch.Nodes(s.Snapshot()) }

// MayOpen is how many connections this proxy may open to a PostgreSQL server that has so many of the shards. It counts
// the sessions' connections for each role in the configuration, the borrowed ones, and those of the proxy's own work.
func (s *Cluster) MayOpen(shards int) int {
	live := s.Live()
	roles := make(map[string]bool)
	for _, u := range live.Users {
		roles[u.ServerUser] = true
	}
	sessions := (len(roles)*live.Pools.Max + entries.ConnectionsMax) * shards
	if live.Pools.Total > 0 {
		sessions = min(sessions, live.Pools.Total)
	}
	if len(s.Snapshot().Shards) > live.NarrowMost() {
		sessions += s.WideMost(live) * shards
	}
	return sessions + backend.ServiceMayOpen(shards)
}
