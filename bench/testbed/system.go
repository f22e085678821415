package testbed

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
	"shardproxy/internal/postgres"
	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

const (
	serversMax = 64 // the limit of shardproxy dev
	poll       = 20 * time.Millisecond
)

// System is one PostgreSQL, or a cluster with the default settings and without a rule for its tables. Its servers begin without fsync.
type System struct {
	DSN string // for clients
	database
	cluster *harness.Cluster // nil for one PostgreSQL
	nodes   []string         // the DSN of each shard, without proxy and relay
	spent   func() (usage.Spent, error)
	relay   Relay
}

type database interface {
	LogStatements(ctx context.Context) (*harness.StatementLog, error)
	Stop() error
}

// StartPlain starts one PostgreSQL. It counts as a single shard without a proxy.
func StartPlain(ctx context.Context) (*System, error) {
	p, err := harness.StartPlain(ctx)
	if err != nil {
		return nil, err
	}
	return &System{DSN: p.DSN(), database: p, nodes: []string{p.DSN()}, spent: func() (usage.Spent, error) {
		all, err := usage.ReadProcesses()
		return usage.Spent{Shards: []time.Duration{all.Server(p.PID())}}, err
	}}, nil
}

// StartCluster starts a cluster. Up to 64 shards have a server each, so that the kernel tells their CPU times apart.
func StartCluster(ctx context.Context, binary string, shards int) (*System, error) {
	c, err := harness.StartCluster(ctx, harness.Options{Binary: binary, Shards: shards, Args: []string{"--servers", strconv.Itoa(min(shards, serversMax))}})
	if err != nil {
		return nil, err
	}
	s := &System{DSN: c.DSN(), database: c, cluster: c, spent: func() (usage.Spent, error) { return usage.SpentBy(c.Dev) }}
	for _, shard := range c.Shards {
		s.nodes = append(s.nodes, shard.Primary().DSN)
	}
	return s, nil
}

// Stop ends all processes, and removes their data.
func (s *System) Stop() error {
	defer s.relay.stop()
	return s.database.Stop()
}

// Shards returns the number of shards.
func (s *System) Shards() int { return len(s.nodes) }

// CPU returns the CPU time that the system uses while work runs, its background work included.
func (s *System) CPU(work func() error) (usage.Spent, error) {
	before, err := s.spent()
	if err != nil {
		return usage.Spent{}, err
	}
	if err := work(); err != nil {
		return usage.Spent{}, err
	}
	after, err := s.spent()
	return after.Since(before), err
}

// Vacuum vacuums and analyses all shards, so that autovacuum does not clean up after the set-up during a measurement.
func (s *System) Vacuum(ctx context.Context) error { return s.execOnNodes(ctx, "VACUUM ANALYZE") }

// Set gives settings one value on all servers of shards, also in their running sessions.
func (s *System) Set(ctx context.Context, value string, names ...string) error {
	var statements []string
	for _, name := range names {
		statements = append(statements, "ALTER SYSTEM SET "+name+" = "+value)
	}
	return s.execOnNodes(ctx, append(statements, "SELECT pg_reload_conf()")...)
}

// InsertRelay puts a relay in front of the servers. A proxy keeps its caches, but opens new connections. One PostgreSQL gets a new DSN.
func (s *System) InsertRelay(ctx context.Context) (*Relay, error) {
	if s.cluster != nil {
		return &s.relay, s.redirectNodes(ctx)
	}
	dsn, err := url.Parse(s.DSN)
	if err != nil {
		return nil, err
	}
	address, err := s.relay.listen(dsn.Host)
	if err != nil {
		return nil, err
	}
	dsn.Host = address.String()
	s.DSN = dsn.String()
	return &s.relay, nil
}

// redirectNodes writes addresses of the relay into the map.
func (s *System) redirectNodes(ctx context.Context) error {
	store, err := catalog.Open(s.cluster.Catalog)
	if err != nil {
		return err
	}
	snap, err := store.Load(ctx)
	if err != nil {
		return err
	}
	var changes topology.Batch
	for _, shard := range snap.Shards {
		direct := shard.Nodes[0]
		address, err := s.relay.listen(direct.Address())
		if err != nil {
			return err
		}
		relayed := topology.Node{Host: address.IP.String(), Port: address.Port, Database: direct.Database, Role: topology.Replica}
		changes = append(changes, topology.AddNode{Shard: shard.Name, Node: relayed}, topology.SetPrimary{Shard: shard.Name, Node: relayed},
			topology.RemoveNode{Shard: shard.Name, Node: direct})
	}
	if snap, err = store.Commit(ctx, snap, changes, catalog.Actor{User: "bench", From: "bench/testbed"}); err != nil {
		return fmt.Errorf("write the relay into the map: %w", err)
	}
	return s.awaitEpoch(ctx, snap.Epoch)
}

func (s *System) awaitEpoch(ctx context.Context, want topology.Epoch) error {
	ctx, cancel := context.WithTimeout(ctx, harness.SetUpTime)
	defer cancel()
	console, err := pgx.Connect(ctx, s.cluster.Proxies[0].Admin)
	if err != nil {
		return err
	}
	defer console.Close(ctx)
	for ; err == nil; err = sleep.For(ctx, poll) {
		var epoch topology.Epoch
		if err := console.QueryRow(ctx, "SHOW EPOCH").Scan(&epoch, nil, nil); err != nil || epoch >= want {
			return err
		}
	}
	return fmt.Errorf("wait for epoch %d: %w", want, err)
}

func (s *System) execOnNodes(ctx context.Context, statements ...string) error {
	for _, dsn := range s.nodes {
		if err := execAsSuperuser(ctx, dsn, statements); err != nil {
			return err
		}
	}
	return nil
}

func execAsSuperuser(ctx context.Context, dsn string, statements []string) error {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return err
	}
	config.User = postgres.Superuser
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}
