package proxy

import (
	"context"
	"errors"
	"net"
	"time"

	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/wire"
	"shardproxy/wire/loop"
)

const (
	// restAfter is how long a client is silent, at least, until its Session is dropped.
	restAfter = time.Second

	// While many clients log in, they rest sooner, and every so many logins: Go never frees all of the memory that goroutines have needed at the same time.
	crowdRestAfter = 20 * time.Millisecond
	crowdLogins    = 256
)

// connection belongs to a client that has logged in. While the client is silent, and holds no backend, it has neither a Session nor a goroutine.
//
//	        silent for restAfter: sessions.lull, then sessions.rest
//	awake ───────────────────────────────────────────────────────────► resting
//	  ▲       a message, an operator, a timeout: sessions.wakeLocked      │
//	  └───────────────────────────────────────────────────────────────────┘
type connection struct {
	server *Server
	socket *wire.ClientConn // below TLS
	task   *loop.Task

	// One of these two is set. sessions.mu guards them.
	awake   *Session
	resting *resting
}

// resting is all that a Session keeps between two transactions.
type resting struct {
	session.Lasting
	drawn dispatch.Drawn
	conn  net.Conn
	since time.Time // when the client's silence began
}

// start runs the session of a client that has just logged in.
func (s *Server) start(ctx context.Context, c *Session, socket *wire.ClientConn) {
	cl := &connection{server: s, socket: socket, awake: c}
	cl.task = s.Pools.Loop.NewTask(func() bool { return cl.run(ctx) })
	c.belongTo(cl)
	s.wg.Add(1)
	cl.task.Wake()
	if s.sessions.started.Add(1)%crowdLogins == 0 {
		s.sessions.lull(time.Now(), crowdRestAfter)
	}
}

// belongTo has the task of a client run the session.
func (s *Session) belongTo(cl *connection) {
	s.conn, s.Presence.Waiter.Task = cl.socket, cl.task
	s.Client.Lend(cl.task)
	for _, l := range s.Lanes {
		l.Conn.Lend(cl.task)
	}
}

// run serves the client until it rests, and then reports true, or until its session has ended.
func (cl *connection) run(ctx context.Context) (rests bool) {
	s := cl.server
	c := s.sessions.wake(cl)
	err := c.serve(ctx)
	if err == session.ErrRest {
		if s.sessions.rest(cl) {
			return true
		}
		err = c.goodbye(errDrain)
	}
	if err != nil && !errors.Is(err, errDrain) {
		c.Logger().Debug("session ended", "error", err)
	}
	s.forget(c)
	if cl.socket.Slow() {
		cl.task.StepAside()
	}
	cl.socket.Finish(session.FarewellTime)
	s.wg.Done()
	return false
}

// lull has the sessions rest whose clients have been silent for some time, as far as earlier calls can tell.
func (s *sessions) lull(now time.Time, silence time.Duration) {
	s.each(func(c *Session) {
		seen := &c.Presence.Seen
		if c.Presence.SteadyFor(now) >= silence && seen.State() == session.Idle && seen.Phase&session.Roused == 0 && c.mayRest.Load() {
			c.Presence.Rouse(seen.Phase, nil)
		}
	})
}

// rest drops the Session of a client, whose serve has returned session.ErrRest. It is false if the session is to end.
func (s *sessions) rest(cl *connection) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := cl.awake
	if c.Killed.Load() != nil || c.Presence.Cut.Load() {
		return false
	}
	cl.awake, cl.resting = nil, &resting{c.Lasting(), c.across.Sequences.Drawn, c.Client.Conn(), c.Presence.Seen.Since}
	delete(s.byPID, c.Key.PID)
	s.resting[c.Key.PID] = cl
	cl.server.countBytes(c)
	c.Client.WakeOnData()
	return true
}

// wake returns the Session of a client, and makes it if the client rests.
func (s *sessions) wake(cl *connection) *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wakeLocked(cl)
}

func (s *sessions) wakeLocked(cl *connection) *Session {
	if r := cl.resting; r != nil {
		c := cl.server.blankSession()
		c.Resume(&r.Lasting, r.since)
		c.Client, c.across.Sequences.Drawn = wire.NewStream(r.conn), r.drawn
		c.belongTo(cl)
		c.mayRest.Store(true)
		cl.awake, cl.resting = c, nil
		delete(s.resting, c.Key.PID)
		s.byPID[c.Key.PID] = c
	}
	return cl.awake
}

// eachWoken is each for all clients, also those that rest.
func (s *sessions) eachWoken(do func(*Session)) int {
	return s.eachOf(func(*resting) bool { return true }, do)
}

// eachOf is each, after the resting clients have been woken for which wakes holds, if it is not nil. It returns the number of sessions.
func (s *sessions) eachOf(wakes func(*resting) bool, do func(*Session)) int {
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
