// Package branchtest gives tests the parts of a session up to branch.Set, before two shards.
package branchtest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"shardproxy/internal/postgres"
	"shardproxy/operate/upgrade"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/backend/backendtest"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/topology/topologytest"
	"shardproxy/wire"
)

// Unconnected returns a cluster without servers, for tests that take no backend.
func Unconnected(t testing.TB, live cluster.Live) *cluster.Cluster {
	t.Helper()
	c := newCluster(t, topologytest.New(t, topology.Content{
		Cluster: "kit", Epoch: 1, Ranges: topology.EqualRanges(2), Rules: topology.DefaultKeyRules(),
		Shards: []topology.Shard{
			{Name: "s1", Nodes: []topology.Node{{Host: "s1.invalid", Port: 5432, Database: "app"}}},
			{Name: "s2", Nodes: []topology.Node{{Host: "s2.invalid", Port: 5432, Database: "app"}}},
		},
	}), live)
	c.Defaults.Store(&cluster.Defaults{Params: map[string]string{"server_encoding": "UTF8", "client_encoding": "UTF8"}, Origin: new(backend.Origin)})
	return c
}

// Start returns a cluster whose shards have run sql, and have fences and the newest feature level. The test's package must use pgtest.Main.
func Start(t testing.TB, sql string) (*cluster.Cluster, *backendtest.Shards) {
	t.Helper()
	ctx, shards := t.Context(), backendtest.New(t, 2, sql, postgres.Superuser)
	noTLS, err := wire.LoadClientTLS(wire.ClientTLSFiles{Mode: wire.SSLDisable})
	Must(t, err)
	c := newCluster(t, shards.Map, cluster.Live{
		ServerTLS: noTLS, ConnectTimeout: time.Minute,
		Pools: backend.Limits{Max: 4, Total: 20, Wait: time.Minute, CheckAfter: time.Hour, Statements: 10, Failover: time.Minute, Awaiting: 10},
	})
	Must(t, c.Start(ctx))
	shards.Run(func(ctx context.Context) error {
		c.Maintain(ctx)
		return nil
	})
	onShard := func(ctx context.Context, shard topology.ShardID, f func(inspect.Query) error) error {
		return c.OnNode(ctx, shards.Map.Shards[shard].Nodes[0], f)
	}
	for _, r := range fence.InstallAll(ctx, c.Snapshot(), onShard) {
		Must(t, r.Err)
	}
	u := upgrade.Upgrader{Builder: c.Uniques(), New: true}
	_, err = u.Upgrade(ctx, false, func(string) {})
	Must(t, err)
	return c, shards
}

func newCluster(t testing.TB, snap *topology.Snapshot, live cluster.Live) *cluster.Cluster {
	t.Helper()
	live.Service = &cluster.User{Name: "app", ServerUser: postgres.Superuser}
	fixed := cluster.Fixed{Cluster: "kit", Database: "app", Topology: snap, Router: router.DefaultConfig(), Log: slog.New(slog.DiscardHandler)}
	c, err := cluster.New(cluster.Config{Fixed: fixed, Live: live})
	Must(t, err)
	return c
}
