package proxy

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/backend"
	"shardproxy/topology"
	"shardproxy/transaction"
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
	*Cluster
	Console Console // nil: there is no console

	auth      atomic.Pointer[wire.Authenticator]
	mockKey   []byte // of auth: the same for all
	userQuery atomic.Pointer[userQuery]
	deadlocks *transaction.Deadlocks

	reloaded      chan struct{}   // has an element when the configuration is another; for watchTimeouts
	consoles      context.Context // ends logins and the sessions of the console
	closeConsoles context.CancelFunc

	backlogs wire.Backlogs // of slow clients

	draining        atomic.Bool
	hasty           atomic.Bool // draining, and no time left to wait for clients to be quiet
	unauthenticated atomic.Int32

	sessions *sessions
	wg       sync.WaitGroup

	alone sync.Mutex // held while setRuleAlone changes the map
}

// NewServer makes a Server that has connected to nothing yet: call Start.
func NewServer(cfg Config) (*Server, error) {
	s := &Server{mockKey: make([]byte, 32), reloaded: make(chan struct{}, 1), sessions: newSessions(cfg.Peers.Tag)}
	_, _ = rand.Read(s.mockKey) // never fails
	if cfg.SetRule == nil {
		cfg.SetRule = s.setRuleAlone
	}
	var err error
	if s.Cluster, err = newCluster(cfg); err != nil {
		return nil, err
	}
	s.Reload(&cfg.Live)
	s.consoles, s.closeConsoles = context.WithCancel(context.Background())
	s.deadlocks = transaction.NewDeadlocks(transaction.DeadlocksConfig{
		Sessions: s.sessions, Others: cfg.Peers.Ties, Service: s.service, Watch: s.watch, Snapshot: s.Snapshot, Log: cfg.Log,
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
	s.schema.publish(next)
	s.sessions.awaitInFlight(next, inFlightLooks)
}

// Ready gives the reasons why the server should get no clients, none where it should.
func (s *Server) Ready() []string {
	var reasons []string
	if s.defaults.Load() == nil {
		reasons = append(reasons, "no shard has answered yet")
		for _, n := range s.Nodes() {
			if n.Refuses != "" {
				reasons = append(reasons, fmt.Sprintf("node %v of shard %s %s", n.Node, n.Shard, n.Refuses))
			}
		}
	}
	if s.draining.Load() || s.sessions.closing.Load() {
		reasons = append(reasons, "shutting down")
	}
	if e := s.inForce.behindFences(); e != 0 {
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
	wg.Go(func() { s.sessions.leaveGone(ctx) })
	wg.Wait()
	return ctx.Err()
}

// Serve accepts clients until the listener is closed.
func (s *Server) Serve(ctx context.Context, listener net.Listener) error {
	for pause := time.Duration(0); ; {
		accepted, err := listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.cfg.Log.Warn("accept failed", "error", err, "pause", pause)
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(pause):
			}
			continue
		}
		pause = 0
		conn := wire.NewClientConn(accepted, &s.backlogs)
		s.wg.Go(func() {
			session := s.admit(ctx, conn)
			if session == nil {
				_ = conn.Close()
				return
			}
			s.wg.Go(func() { s.converse(ctx, session, conn) }) // on a stack that no login has grown
		})
	}
}

// farewellTime is for clients to be told that they are cut off.
const farewellTime = time.Second

// quietMax is how long a client is silent, at most, before a drain takes it for idle: one that works, or has just come, has its next
// statement on the way. Five times as long may take who is about to log in.
const quietMax = time.Second

// Shutdown lets sessions end their transactions, and ends them when their clients are quiet; in the last tenth of the time that it has,
// also between two transactions of a busy client. When ctx ends it cuts off the rest. The listeners must have been closed.
func (s *Server) Shutdown(ctx context.Context) error {
	s.draining.Store(true)
	defer s.closeConsoles()
	s.pools.Abandon(errShuttingDown()) // nobody could resume
	done := make(chan struct{})
	go func() {
		s.wg.Wait()
		close(done)
	}()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	end, timed := ctx.Deadline()
	begun, quiet := time.Now(), quietMax
	all := time.Until(end)
	last := end.Add(-max(all/10, min(all/2, time.Second))) // transactions must still be able to end
	if timed {
		quiet = min(quietMax, time.Until(end)/20)
	}
	for {
		now := time.Now()
		s.hasty.Store(timed && now.After(last))
		if since := now.Sub(begun); since > 5*quiet || since > quiet && s.unauthenticated.Load() == 0 || s.hasty.Load() {
			s.closeConsoles() // and logins
		}
		s.sessions.each(func(c *Session) {
			if since := c.presence.steadyFor(now); c.presence.seen.state() == idle && (s.hasty.Load() || since >= quiet) {
				c.presence.rouse(c.presence.seen.phase, errShuttingDown())
			}
		})
		select {
		case <-done:
			return nil
		case <-tick.C:
		case <-ctx.Done():
			var busy []*backend.Conn
			left := s.sessions.each(func(c *Session) { busy = append(busy, c.inUse.interrupt()...) })
			backend.CancelAll(context.WithoutCancel(ctx), busy)
			select {
			case <-done:
			case <-time.After(farewellTime):
				s.sessions.each(func(c *Session) { _ = c.client.Conn().Close() })
				<-done
			}
			return fmt.Errorf("%d sessions did not end in time", left)
		}
	}
}

// converse runs a session to its end. Its frame is small: it stays on the stack of an idle session.
func (s *Server) converse(ctx context.Context, session *Session, conn *wire.ClientConn) {
	defer conn.Finish(farewellTime)
	defer s.forget(session)
	if err := session.serve(ctx); err != nil && !errors.Is(err, errDrain) {
		session.logger().Debug("session ended", "error", err)
	}
}

func (s *Server) forget(c *Session) {
	s.sessions.remove(c)
	s.stats.received.Add(c.client.BytesRead)
	s.stats.sent.Add(c.client.BytesWritten)
}

func quote(s string) string { return backend.Literal(s) }

func parseUint(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}
