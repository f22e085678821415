package proxy

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// sessions are those of a Server, by the process ids of their cancel keys. It is the Sessions of package transaction.
type sessions struct {
	tag     uint32        // this proxy's, a part of each process id
	closing atomic.Bool   // no more are let in; changed under the lock
	started atomic.Uint32 // counts logins

	mu      sync.Mutex // guards the fields below
	byPID   map[uint32]*Session
	resting map[uint32]*connection // the clients that have no Session at the moment
	byUser  map[string]int         // their number by the name of the user
	peopled chan struct{}          // closed while there are sessions
	emptied chan struct{}          // closed when the last session has gone; nil: nobody waits for that
	lastPID uint32
}

func newSessions(tag uint32) *sessions {
	return &sessions{tag: tag, byPID: make(map[uint32]*Session), resting: make(map[uint32]*connection), byUser: make(map[string]int), peopled: make(chan struct{})}
}

// nextPID gives a new session its number. mu is held, and there are fewer than sessionsMax.
func (s *sessions) nextPID() uint32 {
	for {
		s.lastPID = (s.lastPID + 1) & sessionsMax
		pid := s.tag<<sessionBits | s.lastPID
		if _, taken := s.byPID[pid]; s.lastPID != 0 && !taken && s.resting[pid] == nil {
			return pid
		}
	}
}

// count gives the number of clients.
func (s *sessions) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.countLocked()
}

func (s *sessions) countLocked() int { return len(s.byPID) + len(s.resting) }

// add gives a session its number, unless there are most sessions already.
func (s *sessions) add(c *Session, most int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing.Load() {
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
func (s *sessions) remove(c *Session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, there := s.byPID[c.Key.PID]; !there {
		return
	}
	delete(s.byPID, c.Key.PID)
	if s.byUser[c.User.Name]--; s.byUser[c.User.Name] == 0 {
		delete(s.byUser, c.User.Name)
	}
	if k := c.Killed.Load(); k != nil {
		close(k.Gone)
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
func (s *sessions) find(pid uint32) *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.findLocked(pid)
}

func (s *sessions) findLocked(pid uint32) *Session {
	if cl := s.resting[pid]; cl != nil {
		return s.wakeLocked(cl)
	}
	return s.byPID[pid]
}

// each calls do with all sessions of clients that do not rest. None comes or goes meanwhile, so do must be quick.
func (s *sessions) each(do func(*Session)) { s.eachOf(nil, do) }

// awaitNone lets no more sessions in, and waits until all have ended, or until ctx ends.
func (s *sessions) awaitNone(ctx context.Context) {
	s.mu.Lock()
	s.closing.Store(true)
	if s.countLocked() == 0 {
		s.mu.Unlock()
		return
	}
	if s.emptied == nil {
		s.emptied = make(chan struct{})
	}
	emptied := s.emptied
	s.mu.Unlock()
	select {
	case <-emptied:
	case <-ctx.Done():
	}
}

// Await waits until there are sessions, for loops that look after those. It gives false when ctx ends.
func (s *sessions) Await(ctx context.Context) bool {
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
func (s *sessions) AtSeveral() map[uint32]uint64 {
	list := map[uint32]uint64{}
	s.each(func(c *Session) {
		round := c.Round.Load()
		if c.Presence.State() != session.Active {
			return
		}
		c.Presence.Mu.Lock()
		if len(c.Lanes) > 1 {
			list[c.Key.PID] = round
		}
		c.Presence.Mu.Unlock()
	})
	return list
}

// Ties gives the sessions that use some of these processes, with all that they use.
func (s *sessions) Ties(of []gossip.Process) (ties []gossip.Tie) {
	asked := make(map[gossip.Process]bool, len(of))
	for _, p := range of {
		asked[p] = true
	}
	s.each(func(c *Session) {
		if t := c.InUse.Tie(); slices.ContainsFunc(t.Processes, func(p gossip.Process) bool { return asked[p] }) {
			ties = append(ties, t)
		}
	})
	return ties
}

// Tie gives the processes that a session uses.
func (s *sessions) Tie(pid uint32) gossip.Tie {
	if c := s.find(pid); c != nil {
		return c.InUse.Tie()
	}
	return gossip.Tie{Session: pid}
}

// GiveWay cancels what a session still waits for in a round, as a deadlock is to end with it.
func (s *sessions) GiveWay(ctx context.Context, pid uint32, round uint64) {
	if c := s.find(pid); c != nil && c.Round.Load() == round {
		c.Presence.Victim.Store(round + 1)
		c.InUse.Cancel(ctx)
	}
}

// kill ends sessions and waits until they have gone: their clients have FarewellTime to take the message, and as much again
// is given to those that wait for a node which does not answer. It returns how many sessions there were.
func (s *sessions) kill(ctx context.Context, pids ...uint32) int {
	var ending []*session.Killing
	var killed []*Session
	s.mu.Lock()
	for _, pid := range pids {
		c := s.findLocked(pid)
		if c == nil {
			continue
		}
		k := &session.Killing{Gone: make(chan struct{})}
		if !c.Killed.CompareAndSwap(nil, k) {
			k = c.Killed.Load() // another operator kills it too
		}
		ending, killed = append(ending, k), append(killed, c)
	}
	s.mu.Unlock()
	for _, last := range []bool{false, true} {
		var busy []*backend.Conn
		for i, c := range killed {
			if last && ending[i].Over() {
				continue
			}
			busy = append(busy, c.InUse.Interrupt()...)
			if last {
				_ = c.Client.Conn().Close()
			}
		}
		backend.CancelAll(ctx, busy)
		if awaitAll(ctx, ending) {
			break
		}
	}
	return len(killed)
}

// awaitAll waits up to FarewellTime, and reports whether all have gone.
func awaitAll(ctx context.Context, list []*session.Killing) bool {
	ctx, cancel := context.WithTimeout(ctx, session.FarewellTime)
	defer cancel()
	for _, k := range list {
		select {
		case <-k.Gone:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// goneAfter is how long a statement may run before it is looked whether its client is still there, and how often.
const goneAfter = time.Second

// tend has silent clients rest, and ends the sessions whose clients have gone in the middle of a statement, until ctx ends. Their backends are closed, not cancelled: the
// server does with the statement what it would do for a client of its own, by client_connection_check_interval.
func (s *sessions) tend(ctx context.Context) {
	tick := time.NewTicker(goneAfter)
	defer tick.Stop()
	var working map[*Session]uint64 // by the round, when they were looked at last
	for s.Await(ctx) {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			s.lull(now, restAfter*9/10) // ticks are not exact
		}
		var gone []*Session
		working, gone = s.findGone(working)
		for _, c := range gone {
			if c.Killed.CompareAndSwap(nil, &session.Killing{Gone: make(chan struct{})}) {
				c.InUse.Interrupt()
			}
		}
	}
}

func (s *sessions) findGone(before map[*Session]uint64) (working map[*Session]uint64, gone []*Session) {
	working = make(map[*Session]uint64)
	s.each(func(c *Session) {
		if c.Presence.State() != session.Active {
			return
		}
		working[c] = c.Round.Load()
		if round, was := before[c]; was && round == working[c] && c.Presence.HungUp() {
			gone = append(gone, c)
		}
	})
	return working, gone
}

const (
	// inFlightLooks is how often awaitInFlight looks for statements that were planned before a hold: for some 50 ms. A statement that takes longer
	// has its locks by then, and the fence waits for these; or it only reads, and the fence allows that. Looks are counted, not time, because on a
	// busy machine both the looks and the statements take longer. inFlightMax ends the wait in any case.
	inFlightLooks = 200
	inFlightAgain = 200 * time.Microsecond
	inFlightMax   = 500 * time.Millisecond
)

// awaitInFlight waits for statements that were planned before the current map, and run on a shard that is about to lose
// keys or have them held. The fence would refuse what they still send. If a shard is joining, or a table is held, every shard
// counts, because the rows may come from any of them. most is how often it looks.
func (s *sessions) awaitInFlight(snap *topology.Snapshot, most int) {
	joining := snap.Rules.Holds() || slices.ContainsFunc(snap.Shards, func(shard topology.Shard) bool { return shard.State == topology.ShardJoining })
	if !joining && !snap.AnyHeld() {
		return
	}
	type work struct {
		session *Session
		round   uint64
	}
	var left []work
	s.each(func(c *Session) {
		if round := c.Round.Load(); c.worksOn(snap, joining) {
			left = append(left, work{c, round})
		}
	})
	end := time.Now().Add(inFlightMax)
	for looks := 0; len(left) > 0 && looks < most && time.Now().Before(end); looks++ {
		time.Sleep(inFlightAgain)
		left = slices.DeleteFunc(left, func(w work) bool {
			return w.session.Round.Load() != w.round || w.session.Presence.State() != session.Active
		})
	}
}

// errClosing refuses a client that has come too late.
func errClosing() *wire.Error {
	return wire.Fatalf(wire.CodeCannotConnectNow, "the database system is shutting down")
}

// worksOn reports whether the session is running something on a shard that is in a cutover, or on any shard if anyOne
// is set. It is called from other goroutines.
func (s *Session) worksOn(snap *topology.Snapshot, anyOne bool) bool {
	if s.Presence.State() != session.Active {
		return false
	}
	s.Presence.Mu.Lock()
	defer s.Presence.Mu.Unlock()
	return slices.ContainsFunc(s.Lanes, func(l *session.Lane) bool { return anyOne || snap.InCutover(l.Conn.Pool().Shard()) })
}
