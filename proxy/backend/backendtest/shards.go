// Package backendtest gives tests shards with a backend.Service before them, and no proxy.
package backendtest

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/postgres"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Shards are databases of one server, named s1, s2 …
type Shards struct {
	testing.TB
	PG        *pgtest.Server
	Databases []string
	Map       *topology.Snapshot // of the cluster "kit"
	Sessions  *backend.Pools
	Watch     *backend.Watch // does not run: the roles are those of Map
	Service   *backend.Service
}

// New makes n shards, runs sql on each, and has the service log in as role. The test's package must use pgtest.Main.
func New(t testing.TB, n int, sql, role string) *Shards {
	t.Helper()
	s := &Shards{TB: t, PG: pgtest.Shared(t)}
	content := topology.Content{Cluster: "kit", Epoch: 1, Ranges: topology.EqualRanges(n), Rules: topology.DefaultKeyRules()}
	for i := range n {
		db := s.PG.CreateDatabase(t)
		s.PG.Exec(t, db, sql)
		s.Databases = append(s.Databases, db)
		content.Shards = append(content.Shards, topology.Shard{
			Name: fmt.Sprintf("s%d", i+1), Nodes: []topology.Node{{Host: s.PG.Host, Port: s.PG.Port, Database: db}},
		})
	}
	var err error
	if s.Map, err = topology.New(content); err != nil {
		t.Fatal(err)
	}
	as := func() string { return role }
	limits := backend.Limits{Max: 4, Total: 20, Wait: 5 * time.Second}
	s.Sessions = backend.NewPools(dialer{}, limits)
	s.Watch = backend.NewWatch(backend.WatchConfig{Dialer: dialer{}, User: as, Log: slog.New(slog.DiscardHandler)}, s.Map)
	s.Service = backend.NewService(dialer{}, s.Watch, limits, as)
	s.Watch.Steer(s.Sessions, s.Service.Pools)
	s.Run(s.Service.Run)
	t.Cleanup(func() { // no database with a prepared transaction can be dropped
		for i := range s.Databases {
			for _, gid := range s.Prepared(i) {
				s.Query(i, "ROLLBACK PREPARED '"+gid+"'")
			}
		}
	})
	return s
}

// Run runs f until the test ends.
func (s *Shards) Run(f func(ctx context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = f(ctx) })
	s.Cleanup(func() {
		cancel()
		wg.Wait()
	})
}

// Query gives the rows of a query that the superuser runs on a shard.
func (s *Shards) Query(shard int, sql string) (rows [][]string) {
	s.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node := topology.Node{Host: s.PG.Host, Port: s.PG.Port, Database: s.Databases[shard]}
	err := s.Service.OnNodeAs(ctx, postgres.Superuser, node, func(c *backend.Conn) (err error) {
		rows, err = c.Rows(ctx, sql)
		return err
	})
	if err != nil {
		s.Errorf("%s: %v", sql, err)
	}
	return rows
}

// Prepared gives the names of the prepared transactions of a shard.
func (s *Shards) Prepared(shard int) (gids []string) {
	s.Helper()
	for _, row := range s.Query(shard, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()") {
		gids = append(gids, row[0])
	}
	return gids
}

// Await waits until cond holds. It fails the test after the time most.
func (s *Shards) Await(what string, most time.Duration, cond func() bool) {
	s.Helper()
	for end := time.Now().Add(most); !cond(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatalf("waited in vain: %s", what)
		}
	}
}

// dialer connects without passwords.
type dialer struct{}

func (dialer) config(key backend.Key) *wire.ConnectConfig {
	return &wire.ConnectConfig{Network: "tcp", Address: key.Address, User: key.User, Database: key.Database}
}

func (d dialer) Dial(ctx context.Context, key backend.Key) (*wire.ServerConn, error) {
	return wire.Connect(ctx, d.config(key))
}

func (d dialer) Cancel(ctx context.Context, key backend.Key, cancel wire.CancelKey) error {
	return wire.SendCancel(ctx, d.config(key), cancel)
}
