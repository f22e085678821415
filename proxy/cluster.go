package proxy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/backend"
	"shardproxy/proxy/drift"
	"shardproxy/router"
	"shardproxy/topology/inspect"
	"shardproxy/transaction"
)

// Cluster is the shards as one proxy knows and uses them. All sessions of the proxy share it. Any goroutine may use it.
type Cluster struct {
	cfg  Fixed
	live atomic.Pointer[Live]

	inForce *inForce      // the map
	schema  *schemaKeeper // reads the schema that belongs to the map
	router  *router.Router
	homes   *router.Homes // the shards on which look-ups have found rows
	drift   *drift.Checker

	dialer     *dialer
	watch      *backend.Watch
	pools      *backend.Pools   // for sessions
	service    *backend.Service // for the proxy's own work
	statements *backend.Statements
	types      sync.Map // the descriptions of the types that come with PostgreSQL, by their uint32 OID
	ownTypes   *ownTypes

	defaults atomic.Pointer[defaults] // nil until Start has succeeded
	learned  chan struct{}            // closed when Start has succeeded
	origins  *origins
	envs     envs

	decisions *transaction.Decisions
	recovery  *transaction.Recovery

	scatterTurns turns[string] // by user, and allScatters
	shares       shares
	written      written
	stats        Stats

	mu     sync.Mutex         // guards routes
	routes map[string]*routes // by server user
}

// newCluster makes a Cluster that has connected to nothing yet: call Start and Maintain.
func newCluster(cfg Config) (*Cluster, error) {
	r, err := router.New(cfg.Router)
	if err != nil {
		return nil, err
	}
	d := &dialer{}
	s := &Cluster{
		cfg: cfg.Fixed, router: r, homes: router.NewHomes(homesMax), dialer: d, pools: backend.NewPools(d, cfg.Pools),
		statements: backend.NewStatements(cfg.Router.CacheEntries), learned: make(chan struct{}), routes: make(map[string]*routes),
	}
	role := func() string { return s.Live().Service.ServerUser }
	s.watch = backend.NewWatch(backend.WatchConfig{
		Dialer: d, User: role, Peers: cfg.Watchers, Promoted: cfg.Promoted, Prove: func(ctx context.Context, shard string, query inspect.Query) (backend.Proof, error) {
			return s.inForce.proveShard(ctx, shard, query)
		}, Seen: cfg.Seen, Log: cfg.Log,
	}, cfg.Topology)
	s.service = backend.NewService(d, s.watch, cfg.Pools, role)
	s.watch.Steer(s.pools, s.service.Pools)
	s.Configure(&cfg.Live)
	s.inForce = newInForce(cfg.Topology, s.watch, cfg.Behind)
	s.ownTypes = &ownTypes{service: s.service}
	s.origins = &origins{service: s.service, watch: s.watch, log: cfg.Log}
	s.schema = newSchemaKeeper(s.service, s.pools, s.inForce, cfg.Log)
	s.stats.started = time.Now()
	s.decisions = transaction.NewDecisions(s.service)
	s.recovery = transaction.NewRecovery(transaction.RecoveryConfig{
		Cluster: cfg.Cluster, Decisions: s.decisions, Service: s.service, Watch: s.watch, Sessions: s.pools, Snapshot: s.Snapshot,
		Known: d.knows, Committed: s.wroteLate, Log: cfg.Log,
	})
	s.drift = drift.NewChecker(drift.Config{Service: s.service, Watch: s.watch, Snapshot: s.Snapshot, Mine: cfg.Checks, Log: cfg.Log})
	return s, nil
}

// Configure puts another configuration in force. Connections whose password has changed are closed as by Reconnect.
func (s *Cluster) Configure(live *Live) {
	s.live.Store(live)
	now := meansOf(live)
	before := s.dialer.means.Swap(now)
	s.pools.SetLimits(live.Pools)
	s.service.SetLimits(live.Pools)
	s.regrant(live)
	if before == nil {
		return
	}
	changed := func(p *backend.Pool) bool {
		user := p.Key().User
		return before.passwords[user] != now.passwords[user]
	}
	s.pools.Reconnect(changed)
	s.service.Reconnect(changed)
}

// Start learns from a shard what a fresh backend reports, and reads the schema. It waits for a shard to answer
// as long as ctx lets it.
func (s *Cluster) Start(ctx context.Context) error {
	var fresh *defaults
	for {
		err := s.schema.learn(ctx, func(c *backend.Conn) (err error) {
			fresh, err = s.origins.readDefaults(ctx, c, c.Pool().Key().User)
			return err
		})
		if err == nil {
			s.defaults.Store(fresh)
			close(s.learned)
			return nil
		}
		s.cfg.Log.Warn("no shard answers yet", "error", err)
		select {
		case <-ctx.Done():
			return fmt.Errorf("reading the schema: %w", err)
		case <-time.After(time.Second):
		}
	}
}

// Maintain looks after connections, nodes, the schema and prepared transactions until ctx ends.
func (s *Cluster) Maintain(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.pools.Run(ctx) })
	wg.Go(func() { _ = s.service.Run(ctx) })
	wg.Go(func() { _ = s.watch.Run(ctx) })
	wg.Go(func() { _ = s.recovery.Run(ctx) })
	wg.Go(func() { s.schema.run(ctx) })
	wg.Go(func() { (&holdWatch{cluster: s}).run(ctx) })
	wg.Go(func() {
		select {
		case <-s.learned:
			_ = s.drift.Run(ctx)
		case <-ctx.Done():
		}
	})
	wg.Wait()
}

// SchemaChanged reads the schema again, soon: another proxy has changed it.
func (s *Cluster) SchemaChanged() {
	s.pools.SchemaChanged()
	s.schema.changed()
}

// routesFor gives the user's pools for the current shards.
func (s *Cluster) routesFor(u *User) *routes {
	snap := s.Snapshot()
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.routes[u.ServerUser]
	if ok && r.snap.Epoch == snap.Epoch {
		return r
	}
	next := &routes{cluster: s, role: u.ServerUser, snap: snap, replicated: hasReplicas(snap)}
	if ok && &r.snap.Shards[0] == &snap.Shards[0] {
		next.to = r.to
	} else {
		next.to = make([]atomic.Pointer[route], len(snap.Shards))
	}
	s.routes[u.ServerUser] = next
	r = next
	return r
}
