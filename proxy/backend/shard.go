package backend

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/topology"
)

const (
	// lookAgain is the least time between two looks at a shard that sessions ask for.
	lookAgain = 25 * time.Millisecond
	// suspicion is how long this proxy looks at a shard itself after the shard gave trouble. Afterwards the health
	// items of peers count again.
	suspicion = 10 * time.Second
)

// View is what is known of a shard's nodes at one moment. It is immutable, except for the state inside its nodes.
type View struct {
	Primary  *Node   // the last known primary, never nil; Up reports whether it answers
	Replicas []*Node // all other nodes; reads may only use those that are Up
}

// Shard watches the nodes of one shard.
type Shard struct {
	Name  string
	watch *Watch
	view  atomic.Pointer[View]
	news  atomic.Pointer[chan struct{}]

	last    atomic.Int64                  // when the last look began, in nanoseconds since Watch.began
	trouble atomic.Int64                  // when the shard last gave trouble, in nanoseconds since Watch.began
	under   atomic.Bool                   // a look is under way
	again   atomic.Bool                   // another look must follow this one, which may miss the latest news
	mine    atomic.Bool                   // this proxy probes the shard on behalf of all proxies
	alone   atomic.Bool                   // the shard has one node; no connection to it is kept
	asleep  atomic.Pointer[chan struct{}] // closed by the next look; nil: the shard does not rest

	counted time.Time // when Watch.Run last checked whether the shard is in use; only Run uses this field and the next
	entered uint64    // how many sessions had entered its gate by then

	mu           sync.Mutex // guards the fields below, and the nodes' last answers
	nodes        []*Node    // in the order of the map; none: the map does not have the shard any more
	known        lineage
	past         history
	seen         reach  // how far the data of its primary was
	healthSent   []byte // the last health item that was sent to the peers
	healthSentAt time.Time
	promoted     time.Time // when the map was last asked to adopt the primary
	resting      bool      // this proxy does not look at the shard, a peer does
	byPeer       bool      // the View comes from a peer, so that the answers of the nodes to this proxy are older
}

func newShard(w *Watch, of *topology.Shard) *Shard {
	s := &Shard{Name: of.Name, watch: w}
	s.last.Store(-int64(time.Hour))
	s.trouble.Store(-int64(time.Hour))
	news := make(chan struct{})
	s.news.Store(&news)
	s.setNodes(of.Nodes)
	if s.alone.Load() {
		s.last.Store(int64(time.Since(w.began) - rand.N(lookAlone))) // spread over time, so that not all shards are asked at the same moment
	}
	return s
}

// View returns the nodes as they are known at this moment.
func (s *Shard) View() *View { return s.view.Load() }

// News is closed when the next View is in force. A new View also comes when a node goes down or is up again. A caller
// that waits for a change must take the channel first, and then look at the View.
func (s *Shard) News() <-chan struct{} { return *s.news.Load() }

// Look makes the Watch ask the nodes soon, so that Fresh becomes later than now for replicas that follow closely. It
// does not wait, and costs almost nothing if a look is under way or has just ended.
func (s *Shard) Look() { s.ask() }

// ask requests a look, and reports whether it will begin at once.
func (s *Shard) ask() bool {
	if s.under.Load() || time.Since(s.looked()) < lookAgain {
		return false
	}
	select {
	case s.watch.wanted <- s:
		return true
	default: // the queue is full, but a regular look comes anyway
		return false
	}
}

// Suspect says that a node has not worked as it should: it refused or broke a connection, or has another role than
// was known. The shard is looked at at once, or with the next tick if a look has just begun.
func (s *Shard) Suspect(n *Node) {
	n.suspect.Store(true)
	s.trouble.Store(int64(time.Since(s.watch.began)))
	if !s.ask() {
		s.again.Store(true)
		s.watch.hasten()
	}
}

// Wake makes the Watch ask the nodes of a shard at rest, and waits until they were asked, because another node may have
// become the primary meanwhile. It reports whether it has waited. If the shard does not rest, it returns at once.
func (s *Shard) Wake(ctx context.Context) bool {
	asleep := s.asleep.Load()
	if asleep == nil {
		return false
	}
	s.watch.use(s.Name)
	s.trouble.Store(int64(time.Since(s.watch.began))) // look ourselves at first: the peer that looks after the shard does not know of the use yet
	if s.alone.Load() {                               // with one node, no other can have taken over
		s.wakeWaiters()
		return false
	}
	limit := time.NewTimer(askTime)
	defer limit.Stop()
	again := time.NewTicker(lookAgain)
	defer again.Stop()
	for {
		s.Look()
		select {
		case <-*asleep:
			return true
		case <-again.C:
		case <-limit.C: // the nodes themselves may have to wake up
			return true
		case <-ctx.Done():
			return true
		}
	}
}

// looked returns when the last look began.
func (s *Shard) looked() time.Time { return s.watch.began.Add(time.Duration(s.last.Load())) }

// ours reports whether this proxy looks at the shard regularly.
func (s *Shard) ours(now time.Time) bool {
	return s.watch.cfg.Peers == nil || s.mine.Load() || now.Sub(s.watch.began) < time.Duration(s.trouble.Load())+suspicion
}

// setNodes takes the list of nodes from the map, and reports whether the list has changed. A node that was there
// before keeps its Node. Unless the Shard is new or the list is empty, the caller holds the Watch's mu.
func (s *Shard) setNodes(nodes []topology.Node) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := make([]*Node, len(nodes))
	for i, n := range nodes {
		at := slices.IndexFunc(s.nodes, func(old *Node) bool { return old.Same(n) })
		if at >= 0 {
			next[i] = s.nodes[at]
		} else {
			next[i] = &Node{Node: n, reach: s.watch.recalled[n.String()]}
			delete(s.watch.recalled, n.String()) // if the map drops the node and lists its address again later, that may be another server
		}
	}
	if slices.Equal(next, s.nodes) {
		return false
	}
	for _, old := range s.nodes {
		if !slices.Contains(next, old) {
			old.drop()
		}
	}
	before := s.nodes
	s.nodes = next
	s.alone.Store(len(next) == 1)
	if len(next) == 0 {
		if pools := s.watch.sessions; pools != nil {
			pools.gates.of(s.Name).setAway("", nil) // sessions do not wait for a shard that the map does not have
		}
		return true
	}
	if v := s.view.Load(); v != nil && (next[0] == v.Primary || next[0] == before[0] && slices.Contains(next, v.Primary)) {
		s.known.at = slices.Index(next, v.Primary)
	} else { // the map names another primary: an operator has decided
		s.known = lineage{}
	}
	if !s.byPeer {
		s.judge()
		return true
	}
	troubles := make([]Trouble, len(next))
	for i, n := range next {
		troubles[i] = n.Trouble()
	}
	s.enforce(s.known, troubles, true)
	return true
}

// forget drops what is known of the shard's primary and data, so that the next answers count as the first ones.
func (s *Shard) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known, s.seen = lineage{at: s.known.at}, reach{}
	for _, n := range s.nodes {
		n.reach, n.older = reach{}, nil
		n.sound.Store(nil)
	}
}
