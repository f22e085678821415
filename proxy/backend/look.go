package backend

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// lookPatience is how long a look waits for its last node before it judges by the other answers. Even a busy
	// machine usually answers in this time.
	lookPatience = 200 * time.Millisecond
	// promoteAgain is how long the map may take to adopt the primary that was found. Then the change is requested again.
	promoteAgain = 5 * time.Second
)

// start begins a look, which is one probe of all nodes of the shard. It does nothing if a look is under way.
func (s *Shard) start(ctx context.Context, looks *sync.WaitGroup) {
	if !s.under.CompareAndSwap(false, true) {
		return
	}
	s.last.Store(int64(time.Since(s.watch.began)))
	looks.Go(func() {
		defer s.under.Store(false)
		s.look(ctx, looks)
	})
}

// look asks all nodes at once. A node that hangs does not hold up the others: it is not asked again before it has
// answered or its time is up.
func (s *Shard) look(ctx context.Context, looks *sync.WaitGroup) {
	s.mu.Lock()
	nodes := s.nodes
	s.resting = false
	s.mu.Unlock()
	late := false // the look has ended before the last answer; guarded by mu
	answers := make(chan struct{}, len(nodes))
	asked := 0
	for _, n := range nodes {
		if !n.asking.CompareAndSwap(false, true) {
			continue
		}
		asked++
		looks.Go(func() {
			said := n.ask(ctx, &s.watch.cfg)
			s.examine(ctx, n, &said)
			s.mu.Lock()
			n.noteAnswer(said)
			n.reach.advanceAging(time.Now(), s.watch.lossTime)
			s.logRefusal(n, said.refusal)
			if late && ctx.Err() == nil {
				s.judge()
			}
			s.mu.Unlock()
			if s.alone.Load() {
				n.hangUp()
			}
			n.asking.Store(false)
			answers <- struct{}{}
		})
	}
	patience := time.NewTimer(lookPatience)
	defer patience.Stop()
	for waits := true; waits && asked > 0; asked-- {
		select {
		case <-answers:
		case <-patience.C:
			waits = false
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	late = true
	defer s.wakeWaiters()
	if ctx.Err() != nil || len(s.nodes) == 0 {
		return
	}
	s.judge()
	s.tellPeers()
	s.tellMap(ctx, looks)
}

// leaveToPeers stops probing a shard for which another proxy is responsible. It closes the connections to the nodes, and applies the health item of the peers.
func (s *Shard) leaveToPeers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resting {
		return
	}
	s.resting = true
	s.hangUp()
	it, _ := s.watch.cfg.Peers.Get(healthPrefix + s.Name)
	s.takeHealth(it.Value)
}

// hangUp closes the connections by which the nodes are asked. The caller holds mu.
func (s *Shard) hangUp() {
	for _, n := range s.nodes {
		if n.asking.CompareAndSwap(false, true) {
			n.hangUp()
			n.asking.Store(false)
		}
	}
}

// judge determines the primary and each node's trouble from the last answers, and publishes the result. The caller holds mu.
func (s *Shard) judge() {
	if len(s.nodes) == 0 {
		return
	}
	s.byPeer = false
	next, troubles := judge(s.sights(), s.known, s.watch.cfg.Promoted != nil)
	if next != s.known {
		s.past = s.past[:0] // WAL positions of different timelines cannot be compared
	}
	if p := s.nodes[next.at]; troubles[next.at] == Fine && p.System != 0 {
		s.past.add(walSample{p.asked, p.Position})
		s.seen = p.reach
	}
	for i, n := range s.nodes {
		if troubles[i] == Fine && n.System != 0 {
			n.lag, n.behind = s.past.lag(n.Position)
			n.fresh.Store(&freshness{s.past.upTo(n.Position), n.asked, n.since, n.lag, next.timeline})
		} else if !n.silent { // the node's data is not known to be the shard's
			n.fresh.Store(nil)
		}
	}
	if s.enforce(next, troubles, false) && slices.ContainsFunc(troubles, func(t Trouble) bool { return t != Fine }) {
		s.trouble.Store(int64(time.Since(s.watch.began)))
	}
}

func (s *Shard) sights() []sight {
	sights := make([]sight, len(s.nodes))
	for i, n := range s.nodes {
		sights[i] = n.sight
	}
	return sights
}

// enforce publishes a View with this primary and these troubles, and reports whether it differs from the last View.
// heard says that the findings come from a peer. The caller holds mu.
func (s *Shard) enforce(next lineage, troubles []Trouble, heard bool) bool {
	defer s.steer(s.view.Load())
	s.known = next
	primary := s.nodes[next.at]
	old, view := s.view.Load(), &View{Primary: primary}
	changed := false
	for i, n := range s.nodes {
		if n != primary {
			view.Replicas = append(view.Replicas, n)
		}
		if troubles[i] == Silent && n != primary {
			s.leaveReplica(n, heard)
		}
		if was := Trouble(n.trouble.Swap(uint32(troubles[i]))); was != troubles[i] {
			changed = true
			s.log(n, was, heard)
		}
	}
	if old != nil && old.Primary == primary && slices.Equal(old.Replicas, view.Replicas) && !changed {
		return false
	}
	if old != nil && old.Primary != primary {
		s.watch.cfg.Log.Warn("a shard has another primary", "shard", s.Name, "primary", primary.Node, "timeline", next.timeline, "before", old.Primary.Node)
	}
	s.view.Store(view)
	news := make(chan struct{})
	close(*s.news.Swap(&news))
	return true
}

// log logs the new state of a node. What a peer has found (heard) is only logged as information, because the peer
// raises the alarm.
func (s *Shard) log(n *Node, was Trouble, heard bool) {
	log := s.watch.cfg.Log.With("shard", s.Name, "node", n.Node)
	switch is := n.Trouble(); {
	case heard:
		log.Info("a peer has looked at a node", "trouble", is, "before", was)
	case is == Restored:
		log.Error("a node is not used: it "+is.String(), "reason", n.err, "hint", "shardctl shard restore "+s.Name)
	case is.Alarm():
		log.Error("a node is not used: it "+is.String(), "timeline", n.Timeline, "system", n.System)
	case is == Fine:
		log.Info("a node is used again", "before", was)
	default:
		log.Warn("a node is not used: it "+is.String(), "error", n.err)
	}
}

// tellMap asks the map to adopt the primary that was found, if the map has another one. The proxy that looks after
// the shard does so at once. Others do so only if the map has not changed after promoteAgain, because a proxy that
// has just started may not know enough. The caller holds mu.
func (s *Shard) tellMap(ctx context.Context, looks *sync.WaitGroup) {
	tell := s.watch.cfg.Promoted
	if tell == nil || !surely(s.sights(), s.known) {
		s.promoted = time.Time{}
		return
	}
	first := s.promoted.IsZero()
	if !first && time.Since(s.promoted) < promoteAgain {
		return
	}
	s.promoted = time.Now()
	if first && s.watch.cfg.Peers != nil && !s.mine.Load() {
		return
	}
	primary := s.nodes[s.known.at].Node
	looks.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, promoteAgain)
		defer cancel()
		tell(ctx, s.Name, primary)
	})
}
