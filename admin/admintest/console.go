// Package admintest runs a real console over TCP, in front of a topology in memory, to test its clients.
package admintest

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"shardproxy/admin"
	"shardproxy/operate/doctor"
	"shardproxy/proxy"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/cluster/drift"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// Console stands for a proxy that only has a console. Its users have no passwords: admin, and watcher, who may only
// read.
type Console struct {
	Address string // host:port

	mu     sync.Mutex // guards the fields below
	snap   *topology.Snapshot
	ill    []doctor.Finding
	fences []fence.Result

	operated operated
	moved    moved

	clients sync.WaitGroup
}

// AwaitLeaving waits until the last client has left: a command may end before the console has noticed that.
func (c *Console) AwaitLeaving() { c.clients.Wait() }

// Start runs a console until the test ends. With catalog, the console can change the topology. Without it, the
// console acts like that of a proxy whose topology comes from its configuration file.
func Start(t testing.TB, snap *topology.Snapshot, catalog bool, peers ...gossip.Peer) *Console {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &Console{Address: listener.Addr().String(), snap: snap}
	cfg := admin.Config{
		Version: "1.2.3", Control: c, Process: c, AdminUsers: []string{"admin"}, StatsUsers: []string{"watcher"},
		Peers: func() []gossip.Peer { return peers }, Log: slog.New(slog.DiscardHandler),
	}
	cfg.Doctor, cfg.Fences = c.examine, c
	if catalog {
		cfg.Operator, cfg.Joiner, cfg.Mover, cfg.Gossip = c, c, c, newRing(peers)
	}
	console := admin.NewConsole(cfg, c)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			c.clients.Go(func() { serve(ctx, console, conn) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		stop()
		running.Wait()
		c.clients.Wait()
	})
	return c
}

// Add adds the shard to the map, without any work on its database.
func (c *Console) Add(ctx context.Context, shard topology.Shard, who catalog.Actor, _ func(string)) (*topology.Snapshot, error) {
	return c.Apply(ctx, topology.AddShard{Shard: shard}, who)
}

// RemoveFirst removes the first shard from the map, without any work on a database.
func (c *Console) RemoveFirst(ctx context.Context, name string, who catalog.Actor, _ func(string)) (*topology.Snapshot, error) {
	return c.Apply(ctx, topology.RemoveFirstShard{Name: name, At: c.Snapshot().Epoch}, who)
}

// serve accepts every user. The console itself checks who may use it.
func serve(ctx context.Context, console *admin.Console, conn net.Conn) {
	defer conn.Close()
	accepted, err := wire.Accept(ctx, conn, &wire.AcceptConfig{})
	if err != nil {
		return
	}
	if accepted.Cancel != nil {
		console.Cancel(*accepted.Cancel)
		return
	}
	if _, err := conn.Write([]byte{'R', 0, 0, 0, 8, 0, 0, 0, 0}); err != nil {
		return
	}
	_ = console.Serve(ctx, wire.NewStream(conn), accepted.Startup) // the client has got the error already
}

// DSN returns the address of the console for a user. Its database is that of the application.
func (c *Console) DSN(user string) string {
	return fmt.Sprintf("postgres://%s@%s/app?sslmode=disable", user, c.Address)
}

// Snapshot returns the present topology.
func (c *Console) Snapshot() *topology.Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.snap
}

// Apply changes the topology in memory.
func (c *Console) Apply(_ context.Context, change topology.Change, _ catalog.Actor) (*topology.Snapshot, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, err := c.snap.Apply(change)
	if err != nil {
		return nil, err
	}
	c.snap = next
	return next, nil
}

// Counters returns the counters of a proxy that has just started.
func (c *Console) Counters() cluster.Counters { return cluster.Counters{Started: time.Now()} }

// Clients returns no clients.
func (c *Console) Clients() []proxy.ClientInfo { return nil }

// PoolStats returns one pool for each primary.
func (c *Console) PoolStats() (pools []backend.Stats) {
	for _, s := range c.Snapshot().Shards {
		n := s.Nodes[0]
		pools = append(pools, backend.Stats{Key: backend.Key{Address: n.Address(), Database: n.Database, User: "app"}})
	}
	return pools
}

// Backends returns no connections.
func (c *Console) Backends() []backend.ConnInfo { return nil }

// Nodes returns the nodes as the map has them.
func (c *Console) Nodes() []backend.NodeInfo {
	return backend.NewWatch(backend.WatchConfig{}, c.Snapshot()).Nodes(c.Snapshot())
}

// Drift returns nothing: no schema was compared.
func (c *Console) Drift() []drift.Finding { return nil }

// PlanCache returns no hits and no misses.
func (c *Console) PlanCache() (hits, misses uint64) { return 0, 0 }

// Find adds a finding to what the doctor returns. Without any, the doctor only says that the catalog is well.
func (c *Console) Find(check string, status doctor.Status, subject, detail, hint string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ill = append(c.ill, doctor.Finding{Check: check, Status: status, Subject: subject, Detail: detail, Hint: hint})
}

func (c *Console) examine(_ context.Context, care doctor.Care) ([]doctor.Finding, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := append([]doctor.Finding{{Check: "catalog", Detail: "it answers"}}, c.ill...)
	if care == doctor.Deep {
		found = append(found, doctor.Finding{Check: "placement", Detail: "all rows are where the map has them"})
	}
	return found, nil
}

// Fence sets the results that Check returns.
func (c *Console) Fence(results ...fence.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fences = results
}

// Check returns the results that Fence has set.
func (c *Console) Check(context.Context) []fence.Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fences
}

// Install installs a fence on every shard whose result has no error.
func (c *Console) Install(context.Context) []fence.Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.fences {
		if r := &c.fences[i]; r.Err == nil {
			r.Epoch, r.Changed, r.Problems = c.snap.Epoch, r.Epoch == 0 || len(r.Problems) > 0, nil
		}
	}
	return c.fences
}
