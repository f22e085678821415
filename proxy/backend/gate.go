package backend

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/weight"
	"shardproxy/wire"
)

// errHeldBack sends a session that waits for a backend back to the gate, which has closed since the session passed
// it.
var errHeldBack = errors.New("the gate has been closed")

// gatePatience is how long a session that holds a backend of another shard waits at the gate of a shard that is being
// paused. Most transactions of that shard end in this time. A transaction that still runs then is likely to wait for
// a lock of the waiting session, so the pause could never end: the gate lets the session in.
const gatePatience = time.Second

// gate keeps new work away from the pools of one shard while an operator has paused it, or while its primary is away.
// A session is inside from the beginning of Acquire to the end of Release.
//
//	            pause                  nobody is inside
//	gateOpen ──────────► gateDraining ──────────────────► gateShut
//	   ▲       resume         │              resume          │
//	   └──────────────────────┴──────────────────────────────┘
//
// A gate has two such states: one for the pause of all shards, one for the pause of its own shard. It is open when
// both are gateOpen. Only a session that holds no backend at all brings new work: a transaction that has begun must
// be able to end, or the pause would wait for it for ever. No session passes a gate that is shut.
type gate struct {
	gates  *gates
	shard  string
	closed atomic.Bool // the gate is not open, or the primary is away; lets readers avoid the lock

	completed wire.Tally // statements completed on connections that were acquired through this gate: see wire.Stream.Completed
	shared    wire.Tally // takes the place of completed for pools with Key.Shared

	mu      sync.Mutex // guards the fields below
	states  [2]gateState
	away    string    // address of the shard's primary while it does not answer, see Pools.Away; "" otherwise
	since   time.Time // when the primary was found to be away
	doubted time.Time // when a session last failed to work with the primary; zero: none has since it is away
	why     error
	inside  int
	entered uint64    // counts sessions that went in
	queue   []*Waiter // oldest first
}

type gateState uint8

const (
	gateOpen gateState = iota
	gateDraining
	gateShut
)

// The two pauses that close a gate: indices into gate.states.
const (
	withAll = iota
	byItself
)

// countIn counts a session that goes in. The caller holds mu.
func (g *gate) countIn() {
	g.inside++
	g.entered++
	if g.closed.Load() {
		g.gates.passed.Add(1)
	}
}

// usage returns how many sessions have gone in so far, and whether a session is inside or waits.
func (g *gate) usage() (entered uint64, inside bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.entered, g.inside > 0 || len(g.queue) > 0
}

// holds reports whether w has to wait. The caller holds mu.
func (g *gate) holds(w *Waiter, now time.Time) bool {
	all, own := g.states[withAll], g.states[byItself]
	switch {
	case g.awaitedLocked(w.pool):
		return true
	case all == gateOpen && own == gateOpen:
		return false
	case all == gateShut || own == gateShut || !w.Inside:
		return true
	}
	return own == gateDraining && now.Sub(w.since) < gatePatience
}

// admit lets in all sessions of the queue that need not wait any more. The caller holds mu.
func (g *gate) admit(now time.Time) {
	var held []*Waiter
	for _, w := range g.queue {
		if g.holds(w, now) {
			held = append(held, w)
			continue
		}
		if !w.awaits.IsZero() {
			w.end(grant{err: ErrBack})
			continue
		}
		g.countIn()
		w.end(grant{})
	}
	g.queue = held
}

// set changes one of the two states, and lets in the sessions that may pass now.
func (g *gate) set(way int, state gateState) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.states[way] = state
	// Servers are often restarted during a pause: forget that the primary was away, the first session that dials finds out.
	if g.states == [2]gateState{} && g.away != "" {
		for _, w := range g.queue {
			w.awaits = time.Time{}
		}
		g.away = ""
		g.gates.missing.Add(-1)
	}
	g.measure()
	g.admit(time.Now())
}

// measure updates closed. The caller holds mu.
func (g *gate) measure() { g.closed.Store(g.states != [2]gateState{} || g.away != "") }

// waiting returns how many sessions that want a connection of p are in the queue, and when the first of them began to
// wait.
func (g *gate) waiting(p *Pool) (n int, since time.Time) {
	if !g.closed.Load() {
		return 0, since
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, w := range g.queue {
		if w.pool != p {
			continue
		}
		if n == 0 {
			since = w.since
		}
		n++
	}
	return n, since
}

// gates holds the gates of all shards, made on first use, and the pauses that are in force.
type gates struct {
	limits   *atomic.Pointer[Limits]
	missing  atomic.Int64 // shards whose primary is away
	awaiting atomic.Int64 // sessions that wait for the primary of some shard

	passed atomic.Int64 // counts sessions that a closed gate has let in
	some   atomic.Bool  // at least one pause is in force; changed under the lock

	mu      sync.Mutex // guards the fields below; taken before a gate's own
	byShard map[string]*gate
	pauses  map[string]*pause // by shard; "": the pause of all shards
}

// Awaited counts the shards whose primary is away, and the sessions that wait for a primary.
func (s *Pools) Awaited() (shards, sessions int) {
	return int(s.gates.missing.Load()), int(s.gates.awaiting.Load())
}

// EachCompleted calls f with the statements that each shard has executed on connections of these pools, and their cost.
func (s *Pools) EachCompleted(f func(shard string, statements, cost int64)) {
	s.gates.mu.Lock()
	defer s.gates.mu.Unlock()
	for shard, g := range s.gates.byShard {
		shared := g.shared.Statements.Load()
		f(shard, g.completed.Statements.Load()+shared, g.completed.Cost.Load()+shared*weight.Service)
	}
}

// HeldBack reports whether new work for a shard has to wait, because an operator has paused it or because its primary
// is away. It takes no lock while no shard is paused or without a primary.
func (s *Pools) HeldBack(shard string) bool {
	return s.Paused(shard) || s.AnyAway() && s.gates.of(shard).closed.Load()
}

// of returns the gate of a shard.
func (s *gates) of(shard string) *gate {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ofLocked(shard)
}

func (s *gates) ofLocked(shard string) *gate {
	g := s.byShard[shard]
	if g == nil {
		g = &gate{gates: s, shard: shard}
		if p := s.pauses[""]; p != nil {
			g.states[withAll] = p.state
			g.closed.Store(true)
		}
		if s.byShard == nil {
			s.byShard = make(map[string]*gate)
		}
		s.byShard[shard] = g
	}
	return g
}

// sweep ends waits that have taken too long, lets in the sessions that may pass now, and reports whether others still
// wait.
func (s *gates) sweep(now time.Time) (waits bool) {
	for _, g := range s.all() {
		if !g.closed.Load() {
			continue
		}
		g.mu.Lock()
		g.expel(now)
		g.admit(now)
		waits = waits || len(g.queue) > 0
		g.mu.Unlock()
	}
	return waits
}

func (s *gates) all() []*gate {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.byShard))
}
