package clients

import (
	"context"
	"errors"
	"net"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/wire"
	"shardproxy/wire/loop"
)

const (
	// restAfter is how long a client is silent, at least, until its session is dropped.
	restAfter = time.Second

	// While many clients log in, they rest sooner, and every so many logins: Go never frees all of the memory that goroutines have needed at the same time.
	crowdRestAfter = 20 * time.Millisecond
	crowdLogins    = 256
)

// connection belongs to a client that has logged in. While the client is silent, and holds no backend, it has neither a session nor a goroutine.
//
//	        silent for restAfter: Registry.Lull, then Registry.rest
//	awake ───────────────────────────────────────────────────────────► resting
//	  ▲       a message, an operator, a timeout: Registry.wakeLocked      │
//	  └───────────────────────────────────────────────────────────────────┘
type connection struct {
	registry *Registry
	socket   *wire.ClientConn // below TLS
	task     *loop.Task

	// One of these two is set. Registry.mu guards them.
	awake   *Client
	resting *resting
}

// resting is all that a session keeps between two transactions.
type resting struct {
	identity
	session   RestingSession
	routes    *cluster.Routes
	messages  string
	round     uint64
	requested int64
	conn      net.Conn
	since     time.Time // when the client's silence began
}

// start runs the session of a client that has just logged in.
func (s *Registry) start(ctx context.Context, c *Client, socket *wire.ClientConn) {
	cl := &connection{registry: s, socket: socket, awake: c}
	cl.task = s.cluster.Pools.Loop.NewTask(func() bool { return cl.run(ctx) })
	c.belongTo(cl)
	s.running.Add(1)
	cl.task.Wake()
	if s.started.Add(1)%crowdLogins == 0 {
		s.Lull(time.Now(), crowdRestAfter)
	}
}

// belongTo has the task of a client run the session.
func (c *Client) belongTo(cl *connection) {
	c.registry, c.socket, c.Waiter.Task = cl.registry, cl.socket, cl.task
	c.In.Lend(cl.task)
	for _, be := range c.conns {
		be.Lend(cl.task)
	}
}

// run serves the client until it rests, and then reports true, or until its session has ended.
func (cl *connection) run(ctx context.Context) (rests bool) {
	s := cl.registry
	c := s.wake(cl)
	err := c.serve(ctx)
	if err == errRest {
		if s.rest(cl) {
			return true
		}
		err = c.goodbye(errDrain)
	}
	if err != nil && !errors.Is(err, errDrain) {
		c.Logger().Debug("session ended", "error", err)
	}
	s.remove(c)
	if cl.socket.Slow() {
		cl.task.AnnounceBlocking()
	}
	cl.socket.Finish(farewellTime)
	s.running.Done()
	return false
}

// Lull has the sessions rest whose clients have been silent for some time, as far as earlier calls can tell.
func (s *Registry) Lull(now time.Time, silence time.Duration) {
	s.each(func(c *Client) {
		seen := &c.seen
		if c.steadyFor(now) >= silence && seen.state() == idle && seen.phase&roused == 0 && c.mayRest.Load() {
			c.rouse(seen.phase, nil)
		}
	})
}

// rest drops the session of a client, whose serve has returned errRest. It is false if the session is to end.
func (s *Registry) rest(cl *connection) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := cl.awake
	if c.killed.Load() != nil || c.cut.Load() {
		return false
	}
	cl.awake, cl.resting = nil, &resting{c.identity, c.session.Rest(), c.Routes, c.MinMessages, c.round.Load(), c.requested.Load(), c.In.Conn(), c.seen.since}
	delete(s.byPID, c.Key.PID)
	s.resting[c.Key.PID] = cl
	c.countBytes()
	c.In.WakeOnData()
	return true
}

// wake returns the session of a client, and makes it if the client rests.
func (s *Registry) wake(cl *connection) *Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wakeLocked(cl)
}

func (s *Registry) wakeLocked(cl *connection) *Client {
	if r := cl.resting; r != nil {
		c := New(s.cluster, r.conn, r.User)
		c.identity, c.Routes, c.MinMessages, c.seen = r.identity, r.routes, r.messages, sight{round: r.round, since: r.since}
		c.round.Store(r.round)
		c.requested.Store(r.requested)
		c.session = r.session.Resume(c)
		c.belongTo(cl)
		c.mayRest.Store(true)
		cl.awake, cl.resting = c, nil
		delete(s.resting, c.Key.PID)
		s.byPID[c.Key.PID] = c
	}
	return cl.awake
}

// eachWoken is each for all clients, also those that rest.
func (s *Registry) eachWoken(do func(*Client)) int {
	return s.eachOf(func(*resting) bool { return true }, do)
}

// eachOf first wakes the resting clients that satisfy wakes, which may be nil, and then works as each does. It returns the number of sessions.
func (s *Registry) eachOf(wakes func(*resting) bool, do func(*Client)) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if wakes != nil {
		for _, cl := range s.resting {
			if wakes(cl.resting) {
				s.wakeLocked(cl)
			}
		}
	}
	for _, c := range s.byPID {
		do(c)
	}
	return len(s.byPID)
}
