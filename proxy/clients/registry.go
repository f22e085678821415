package clients

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// The process id in a cancel key says which proxy has made it, because a load balancer may send a CancelRequest to any proxy:
//
//	0 | console | 10 bits: the proxy's tag, 0 if it has no peers | 20 bits: the session
const (
	// TagShift is the position of the tag.
	TagShift    = 20
	sessionsMax = 1<<TagShift - 1
)

// Registry runs the sessions of a proxy, and finds them by the process ids of their cancel keys. It is the Sessions of package transaction.
// Any goroutine may use it.
type Registry struct {
	cluster *cluster.Cluster
	running sync.WaitGroup
	hasty   atomic.Bool // the proxy drains, and has no time left to wait for clients to be quiet

	tag     uint32        // this proxy's, a part of each process id
	closing atomic.Bool   // no more are let in; changed under the lock
	started atomic.Uint32 // counts logins

	mu      sync.Mutex // guards the fields below
	byPID   map[uint32]*Client
	resting map[uint32]*connection // the clients that have no session at the moment
	byUser  map[string]int         // the number of clients of each user
	peopled chan struct{}          // closed while there are sessions
	emptied chan struct{}          // closed when the last session has gone; nil: nobody waits for that
	lastPID uint32
}

// NewRegistry returns a Registry without sessions.
func NewRegistry(shared *cluster.Cluster) *Registry {
	return &Registry{
		cluster: shared, tag: shared.Config.Peers.Tag,
		byPID: make(map[uint32]*Client), resting: make(map[uint32]*connection), byUser: make(map[string]int), peopled: make(chan struct{}),
	}
}

// nextPID gives a new session its number. mu is held, and there are fewer than sessionsMax.
func (s *Registry) nextPID() uint32 {
	for {
		s.lastPID = (s.lastPID + 1) & sessionsMax
		pid := s.tag<<TagShift | s.lastPID
		if _, taken := s.byPID[pid]; s.lastPID != 0 && !taken && s.resting[pid] == nil {
			return pid
		}
	}
}

func (s *Registry) countLocked() int { return len(s.byPID) + len(s.resting) }

// add registers a session and gives it its process id. most is the limit on the proxy's clients.
func (s *Registry) add(c *Client, most int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing.Load() || s.hasty.Load() {
		return errClosing()
	}
	if s.countLocked() >= min(most, sessionsMax) {
		return wire.Fatalf(wire.CodeTooManyConnections, "sorry, too many clients already")
	}
	if most := c.User.MaxConnections; most > 0 && s.byUser[c.User.Name] >= most {
		return wire.Fatalf(wire.CodeTooManyConnections, "too many connections for role \"%s\"", c.User.Name)
	}
	c.Key.PID = s.nextPID()
	c.ID = uint64(s.lastPID)
	s.byPID[c.Key.PID] = c
	if s.countLocked() == 1 {
		close(s.peopled)
	}
	s.byUser[c.User.Name]++
	return nil
}

// remove takes out a session that has ended.
func (s *Registry) remove(c *Client) {
	c.countBytes()
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, there := s.byPID[c.Key.PID]; !there {
		return
	}
	delete(s.byPID, c.Key.PID)
	if s.byUser[c.User.Name]--; s.byUser[c.User.Name] == 0 {
		delete(s.byUser, c.User.Name)
	}
	if k := c.killed.Load(); k != nil {
		close(k.gone)
	}
	if s.countLocked() == 0 {
		s.peopled = make(chan struct{})
		if s.emptied != nil {
			close(s.emptied)
			s.emptied = nil
		}
	}
}

// find gives the session of a process id, nil where there is none. It wakes a client that rests.
func (s *Registry) find(pid uint32) *Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.findLocked(pid)
}

func (s *Registry) findLocked(pid uint32) *Client {
	if cl := s.resting[pid]; cl != nil {
		return s.wakeLocked(cl)
	}
	return s.byPID[pid]
}

// each calls do with all sessions of clients that do not rest. None comes or goes meanwhile, so do must be quick.
func (s *Registry) each(do func(*Client)) { s.eachOf(nil, do) }

// Await waits until there are sessions, so that background loops can sleep while there are none. It gives false when ctx ends.
func (s *Registry) Await(ctx context.Context) bool {
	s.mu.Lock()
	peopled := s.peopled
	s.mu.Unlock()
	select {
	case <-peopled:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// AtSeveral gives the sessions that wait for more than one shard's backend, with their rounds.
func (s *Registry) AtSeveral() map[uint32]uint64 {
	list := map[uint32]uint64{}
	s.each(func(c *Client) {
		round := c.round.Load()
		if c.state() != active {
			return
		}
		c.mu.Lock()
		if len(c.conns) > 1 {
			list[c.Key.PID] = round
		}
		c.mu.Unlock()
	})
	return list
}

// Ties gives the sessions that use some of these processes, with all that they use.
func (s *Registry) Ties(of []gossip.Process) (ties []gossip.Tie) {
	asked := make(map[gossip.Process]bool, len(of))
	for _, p := range of {
		asked[p] = true
	}
	s.each(func(c *Client) {
		if t := c.tie(); slices.ContainsFunc(t.Processes, func(p gossip.Process) bool { return asked[p] }) {
			ties = append(ties, t)
		}
	})
	return ties
}

// Tie gives the processes that a session uses.
func (s *Registry) Tie(pid uint32) gossip.Tie {
	if c := s.find(pid); c != nil {
		return c.tie()
	}
	return gossip.Tie{Session: pid}
}

// GiveWay cancels a session's statement to end a deadlock, if the session is still in that round.
func (s *Registry) GiveWay(ctx context.Context, pid uint32, round uint64) {
	if c := s.find(pid); c != nil && c.round.Load() == round {
		c.victim.Store(round + 1)
		c.cancel(ctx)
	}
}

// goneAfter is the interval at which Tend checks whether the client of a running statement is still connected.
const goneAfter = time.Second

// Tend has silent clients rest, and ends the sessions whose clients have gone in the middle of a statement, until ctx ends.
// Their backends are closed, not cancelled: the server does with the statement what it would do for a client of its own, by client_connection_check_interval.
func (s *Registry) Tend(ctx context.Context) {
	tick := time.NewTicker(goneAfter)
	defer tick.Stop()
	var working map[*Client]uint64 // the round of each active session at the last check
	for s.Await(ctx) {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			s.Lull(now, restAfter*9/10) // ticks are not exact
		}
		var gone []*Client
		working, gone = s.findGone(working)
		for _, c := range gone {
			if c.killed.CompareAndSwap(nil, &killing{gone: make(chan struct{})}) {
				c.interrupt()
			}
		}
	}
}

func (s *Registry) findGone(before map[*Client]uint64) (working map[*Client]uint64, gone []*Client) {
	working = make(map[*Client]uint64)
	s.each(func(c *Client) {
		if c.state() != active {
			return
		}
		working[c] = c.round.Load()
		if round, was := before[c]; was && round == working[c] && c.HungUp() {
			gone = append(gone, c)
		}
	})
	return working, gone
}

const (
	// InFlightLooks is how often AwaitInFlight looks for statements that were planned before a hold: for some 50 ms. A statement that takes longer
	// has its locks by then, and the fence waits for these; or it only reads, and the fence allows that. Looks are counted, not time, because on a
	// busy machine both the looks and the statements take longer. inFlightMax ends the wait in any case.
	InFlightLooks = 200
	inFlightAgain = 200 * time.Microsecond
	inFlightMax   = 500 * time.Millisecond
)

// AwaitInFlight waits for statements that were planned before the current map, and run on a shard that is about to lose
// keys or have them held. The fence would refuse what they still send. If a shard is joining, or a table is held, every shard
// counts, because the rows may come from any of them. most is how often it looks.
func (s *Registry) AwaitInFlight(snap *topology.Snapshot, most int) {
	joining := snap.Rules.Holds() || slices.ContainsFunc(snap.Shards, func(shard topology.Shard) bool { return shard.State == topology.ShardJoining })
	if !joining && !snap.AnyHeld() {
		return
	}
	type work struct {
		session *Client
		round   uint64
	}
	var left []work
	s.each(func(c *Client) {
		if round := c.round.Load(); c.worksOn(snap, joining) {
			left = append(left, work{c, round})
		}
	})
	end := time.Now().Add(inFlightMax)
	for looks := 0; len(left) > 0 && looks < most && time.Now().Before(end); looks++ {
		time.Sleep(inFlightAgain)
		left = slices.DeleteFunc(left, func(w work) bool {
			return w.session.round.Load() != w.round || w.session.state() != active
		})
	}
}

// errClosing refuses a client that has come too late.
func errClosing() *wire.Error {
	return wire.Fatalf(wire.CodeCannotConnectNow, "the database system is shutting down")
}

// worksOn reports whether the session is running something on a shard that is in a cutover, or on any shard if anyOne is set.
// It is called from other goroutines.
func (c *Client) worksOn(snap *topology.Snapshot, anyOne bool) bool {
	if c.state() != active {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.conns, func(be *backend.Conn) bool { return anyOne || snap.InCutover(be.Pool().Shard()) })
}
