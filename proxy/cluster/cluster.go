package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster/drift"
	"shardproxy/proxy/entries"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology/inspect"
	"shardproxy/wire/loop"
)

// New makes a Cluster that has connected to nothing yet: call Start and Maintain.
func New(cfg Config) (*Cluster, error) {
	r, err := router.New(cfg.Router)
	if err != nil {
		return nil, err
	}
	d := &Dialer{database: cfg.Database, log: cfg.Log}
	s := &Cluster{
		Config: cfg.Fixed, Router: r, LookUpCache: router.NewLookUpCache(lookUpCacheMax), Dialer: d, Pools: backend.NewPools(d, cfg.Pools),
		Statements: backend.NewStatements(cfg.Router.CacheEntries), learned: make(chan struct{}), routes: make(map[string]*Routes),
	}
	s.Pools.Loop = new(loop.Loop)
	role := func() string { return s.Live().Service.ServerUser }
	s.Watch = backend.NewWatch(backend.WatchConfig{
		Dialer: d, User: role, Peers: cfg.Watchers, Promoted: cfg.Promoted,
		Prove: func(ctx context.Context, shard string, query inspect.Query) (backend.Proof, error) {
			return s.InForce.proveShard(ctx, shard, query)
		}, Seen: cfg.Seen, Log: cfg.Log,
	}, cfg.Topology)
	s.Service = backend.NewService(d, s.Watch, cfg.Pools, role)
	s.Service.Blocks = s.Pools.Loop
	s.Watch.Steer(s.Pools, s.Service.Pools)
	s.Configure(&cfg.Live)
	s.InForce = newInForce(cfg.Topology, s.Watch, cfg.Behind)
	s.OwnTypes = &OwnTypes{service: s.Service}
	s.Origins = &Origins{service: s.Service, watch: s.Watch, log: cfg.Log}
	s.Level = newLevelGuard(s.InForce, cfg.Log)
	s.Schema = newSchemaKeeper(s.Service, s.Pools, s.InForce, s.Level, cfg.Log)
	s.Stats.started = time.Now()
	s.Numbers = newNumbers(s)
	s.Entries = entries.New(entries.Config{
		Pools: s.Pools, Watch: s.Watch, Role: role, Secret: s.Schema.Secret, Snapshot: s.Snapshot, Stamp: s.InForce.StampOf, Lease: s.Level.ReadLease,
		Log: cfg.Log,
	})
	s.Decisions = transaction.NewDecisions(s.Service)
	s.Recovery = transaction.NewRecovery(transaction.RecoveryConfig{
		Cluster: cfg.Cluster, Decisions: s.Decisions, Service: s.Service, Watch: s.Watch, Sessions: s.Pools, Snapshot: s.Snapshot,
		Known: d.knows, Committed: s.WroteLate, Log: cfg.Log,
	})
	s.Journal = s.newJournal(role)
	s.drift = drift.NewChecker(drift.Config{Service: s.Service, Watch: s.Watch, Snapshot: s.Snapshot, Mine: cfg.Checks, Log: cfg.Log})
	return s, nil
}

// Configure puts another configuration in force. Connections whose password has changed are closed as by Reconnect.
func (s *Cluster) Configure(live *Live) {
	s.live.Store(live)
	now := meansOf(live)
	before := s.Dialer.means.Swap(now)
	s.Pools.SetLimits(live.Pools)
	s.Service.SetLimits(live.Pools)
	s.regrant(live)
	if before == nil {
		return
	}
	if !live.ProxyBlocks { // they would miss a setval from now on
		s.Numbers.Blocks.EndAll()
	}
	changed := func(p *backend.Pool) bool {
		user := p.Key().User
		return before.passwords[user] != now.passwords[user]
	}
	s.Pools.Reconnect(changed)
	s.Service.Reconnect(changed)
}

// Start learns from a shard what a fresh backend reports, reads the schema, and calls Config.Prepare. It waits for a shard to answer
// as long as ctx lets it.
func (s *Cluster) Start(ctx context.Context) error {
	var fresh *Defaults
	for {
		err := s.Schema.learn(ctx, func(c *backend.Conn) (err error) {
			fresh, err = s.Origins.readDefaults(ctx, c, c.Pool().Key().User)
			return err
		})
		if err == nil && s.Config.Prepare != nil {
			if err := s.Config.Prepare(ctx); err != nil {
				return err
			}
		}
		if err == nil {
			s.readJournal(ctx)
			s.Defaults.Store(fresh)
			close(s.learned)
			return nil
		}
		s.Config.Log.Warn("no shard answers yet", "error", err)
		if sleep.For(ctx, time.Second) != nil {
			return fmt.Errorf("reading the schema: %w", err)
		}
	}
}

// Maintain looks after connections, nodes, the schema and prepared transactions until ctx ends.
func (s *Cluster) Maintain(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Pools.Run(ctx) })
	wg.Go(func() { _ = s.Service.Run(ctx) })
	wg.Go(func() { _ = s.Watch.Run(ctx) })
	wg.Go(func() { _ = s.Recovery.Run(ctx) })
	wg.Go(func() { _ = s.Entries.Run(ctx) })
	wg.Go(func() { _ = s.Journal.Run(ctx) })
	wg.Go(func() { s.Schema.run(ctx) })
	wg.Go(func() { s.NewHoldWatch().run(ctx) })
	wg.Go(func() {
		select {
		case <-s.learned:
			_ = s.drift.Run(ctx)
		case <-ctx.Done():
		}
	})
	wg.Wait()
}

// SchemaChanged reads the schema again, soon: another proxy has changed it. The same news comes after setval, so the proxy's blocks end.
func (s *Cluster) SchemaChanged() {
	s.Numbers.Blocks.EndAll()
	s.Pools.SchemaChanged()
	s.Journal.Changed()
	s.Schema.Changed()
}

// lookUpCacheMax is for how many unique values the proxy remembers the shard keys of their rows: at most 16 MB.
const lookUpCacheMax = 1 << 20

// AwaitStart waits for the server to be able to serve.
func (s *Cluster) AwaitStart(ctx context.Context) bool {
	if s.Defaults.Load() != nil {
		return true
	}
	patience := time.NewTimer(startPatience)
	defer patience.Stop()
	select {
	case <-s.learned:
		return true
	case <-ctx.Done():
	case <-patience.C:
	}
	return false
}

// startPatience is how long a client waits that connects before any shard has answered.
const startPatience = 3 * time.Second
