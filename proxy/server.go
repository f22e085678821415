package proxy

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"

	"shardproxy/changes"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/define"
	"shardproxy/proxy/session"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// ConsoleDatabase is the virtual database of the admin console.
const ConsoleDatabase = "shardproxy"

// PgBouncerDatabase is its name for tools that know PgBouncer, unless the database of the clients has that name.
const PgBouncerDatabase = "pgbouncer"

// Console serves clients of the database ConsoleDatabase, from behind their authentication on.
type Console interface {
	Serve(ctx context.Context, client *wire.Stream, startup *wire.Startup) error
	Cancel(key wire.CancelKey) // what one of its clients waits for, if it is one of its clients
}

// Server accepts clients and runs their sessions.
type Server struct {
	*cluster.Cluster
	Console Console // nil: there is no console

	auth      atomic.Pointer[wire.Authenticator]
	mockKey   []byte // of auth: the same for all
	userQuery atomic.Pointer[userQuery]
	deadlocks *transaction.Deadlocks
	changes   changes.Server

	reloaded      chan struct{}   // has an element when the configuration is another; for watchTimeouts
	consoles      context.Context // ends logins, the sessions of the console and streams of changes
	closeConsoles context.CancelFunc

	backlogs wire.Backlogs // of slow clients

	draining        atomic.Bool
	unauthenticated atomic.Int32

	sessions *session.Sessions
	wg       sync.WaitGroup

	alone sync.Mutex // held while setRuleAlone changes the map
}

// NewServer makes a Server that has connected to nothing yet: call Start.
func NewServer(cfg cluster.Config) (*Server, error) {
	s := &Server{mockKey: make([]byte, 32), reloaded: make(chan struct{}, 1)}
	_, _ = rand.Read(s.mockKey) // never fails
	if cfg.SetRule == nil {
		cfg.SetRule = s.setRuleAlone
	}
	var err error
	if s.Cluster, err = cluster.New(cfg); err != nil {
		return nil, err
	}
	s.changes.Cluster, s.changes.Dial = s.Cluster, s.dialAs
	s.sessions = &session.Sessions{Registry: clients.NewRegistry(s.Cluster), Define: define.Run, Streams: &s.changes}
	s.Reload(&cfg.Live)
	s.consoles, s.closeConsoles = context.WithCancel(context.Background())
	s.deadlocks = transaction.NewDeadlocks(transaction.DeadlocksConfig{
		Sessions: s.sessions, Others: cfg.Peers.Ties, Service: s.Service, Watch: s.Watch, Snapshot: s.Snapshot, Log: cfg.Log,
	})
	return s, nil
}

// setRuleAlone is Fixed.SetRule for a proxy without a catalog.
func (s *Server) setRuleAlone(_ context.Context, change func(*topology.KeyRules) topology.SetTable) error {
	s.alone.Lock()
	defer s.alone.Unlock()
	now := s.Snapshot()
	next, err := now.Apply(change(&now.Rules))
	if err != nil {
		return err
	}
	s.Publish(next)
	return nil
}

// Publish makes next the topology that statements are planned with. Transactions that are open go over to it where they can.
// Where the rules for tables have changed, the schema is read again first. A map with a hold has Publish wait for what was planned before.
func (s *Server) Publish(next *topology.Snapshot) {
	s.Schema.Publish(next)
	s.sessions.AwaitInFlight(next, clients.InFlightLooks)
}

// Ready gives the reasons why the server should get no clients, none where it should.
func (s *Server) Ready() []string {
	var reasons []string
	starting, refusal := s.Defaults.Load() == nil, s.Level.Refusal()
	switch obstacle := s.Level.Obstacle(); {
	case !starting:
	case obstacle != "":
		reasons = append(reasons, obstacle)
	case s.Snapshot().Schema.Origin != "":
		reasons, refusal = append(reasons, "the shards are getting their fences and global indexes"), nil
	default:
		reasons = append(reasons, "no shard has answered yet")
		for _, n := range s.Nodes() {
			if n.Refuses != "" {
				reasons = append(reasons, fmt.Sprintf("node %v of shard %s %s", n.Node, n.Shard, n.Refuses))
			}
		}
	}
	if s.draining.Load() || s.sessions.Closing() {
		reasons = append(reasons, "shutting down")
	}
	if refusal != nil {
		reasons = append(reasons, refusal.Message)
	}
	if e := s.InForce.BehindFences(); e != 0 {
		reasons = append(reasons, fmt.Sprintf("a shard is fenced for epoch %d of the topology, which has not come here", e))
	}
	return reasons
}

// Run does what must be done in the background until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { s.Maintain(ctx) })
	wg.Go(func() { _ = s.deadlocks.Run(ctx) })
	wg.Go(func() { s.watchTimeouts(ctx) })
	wg.Go(func() { s.sessions.Tend(ctx) })
	wg.Wait()
	return ctx.Err()
}

// Ties gives the sessions of this proxy that use some of these processes, with all that they use: another proxy looks for a deadlock.
func (s *Server) Ties(of []gossip.Process) []gossip.Tie { return s.sessions.Ties(of) }
