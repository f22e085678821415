package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// passwordTries is how many shards are asked at the same time whether they accept a password.
const passwordTries = 16

// Untaken gives the roles whose new password in a configuration is refused by the shards, with their former passwords.
// Shards that do not answer do not count.
func (s *Cluster) Untaken(ctx context.Context, live *Live) map[string]string {
	snap := s.Snapshot()
	primaries := make([]topology.Node, len(snap.Shards))
	for i := range snap.Shards {
		primaries[i] = s.Watch.Primary(&snap.Shards[i])
	}
	return s.Dialer.untaken(ctx, meansOf(live), primaries)
}

// untaken returns the roles whose password has changed in next and is refused by the nodes, each with its former password.
func (d *Dialer) untaken(ctx context.Context, next *means, nodes []topology.Node) map[string]string {
	untaken := make(map[string]string)
	before := d.means.Load()
	for role, password := range next.passwords {
		former, known := before.passwords[role]
		if known && former != password && d.refusedByAll(ctx, next, role, nodes) {
			untaken[role] = former
		}
	}
	return untaken
}

// refusedByAll reports whether at least one shard refuses a role with the password in m, and no shard accepts it.
func (d *Dialer) refusedByAll(ctx context.Context, m *means, role string, nodes []topology.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, backend.ServiceTime)
	defer cancel()
	var refused, taken atomic.Bool
	var wg sync.WaitGroup
	turn := make(chan struct{}, passwordTries)
	for _, node := range nodes {
		turn <- struct{}{}
		if taken.Load() {
			break
		}
		cfg := d.configBy(m, backend.Key{Address: node.Address(), Database: node.Database, User: role})
		cfg.SCRAM = nil // the cached keys belong to the password in force
		wg.Go(func() {
			defer func() { <-turn }()
			conn, err := wire.Connect(ctx, cfg)
			switch {
			case err == nil:
				taken.Store(true)
				cancel()
				_ = conn.Conn.SetDeadline(time.Now().Add(backend.Farewell))
				_, _ = conn.Conn.Write(wire.AppendEmpty(nil, 'X'))
				_ = conn.Conn.Close()
			case wire.RefusedLogin(err) != nil:
				refused.Store(true)
			}
		})
	}
	wg.Wait()
	return refused.Load() && !taken.Load()
}
