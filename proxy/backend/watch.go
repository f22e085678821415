package backend

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

const (
	// lookEvery is how often the nodes of a shard are probed for their role and WAL position. One such probe of all nodes is called a look.
	lookEvery = time.Second
	// lookAlone is the same for a shard with one node. No other node can take its role, and sessions notice by
	// themselves whether it answers.
	lookAlone = 30 * time.Second
	// looksAloneMost is about how many of such shards are looked at in that time, chosen at random. Each look needs a new connection.
	looksAloneMost = 64
	// looksMost is how many regular looks begin per second at most. If there are more shards, each is looked at less
	// often. Looks that sessions ask for do not count. A look costs a busy node about 0.3 ms of one core
	// (BenchmarkLook).
	looksMost = 200
	// looksWaiting is how many looks may have been asked for without having begun.
	looksWaiting = 1024

	watchTick = 100 * time.Millisecond // the least time between two turns
	// claimEvery is how often a part of the map's shards is checked for whether this proxy has to look after them.
	// The part is a fifth, so that all shards are checked within 5 s, but at least claimLeast shards.
	claimEvery = time.Second
	claimLeast = 50
)

// Watch knows what the nodes of each shard are at this moment: which one is the primary, which replicas can be read,
// and up to which time each replica has all commits. It finds out by asking the nodes; the map only lists them.
//
//	Run ──each second──┐
//	Shard.Look ────────┼──► ask all nodes at once ──► judge ──► View ──► News
//	Shard.Suspect ─────┘    (inspect.Standing)                  ▲ │
//	                                               peers: Hear ──┘ └──► peers: Set
//
// Where there are peers, one proxy looks at each shard regularly and reports to the others what differs from the map.
// The others look by themselves only when their sessions ask for it.
type Watch struct {
	cfg    WatchConfig
	began  time.Time
	wanted chan *Shard   // shards to be looked at now
	hurry  chan struct{} // has an element when the next turn must come before the next look is due

	written  []byte        // the last content of the file that remember writes
	lossTime time.Duration // the constant lossTime, except in tests

	sessions  *Pools // see Steer
	others    []*Pools
	failovers atomic.Int64

	mu     sync.Mutex // guards the fields below
	snap   *topology.Snapshot
	shards map[string]*Shard
	order  []*Shard       // the values of shards; nil: to be made again
	uses   map[string]use // by name of the shard

	recalled map[string]reach // from an earlier process, by node: the nodes that this process has not watched yet; see remember
}

// WatchConfig says how a Watch asks the nodes, and whom it tells what it finds.
type WatchConfig struct {
	Dialer Dialer
	User   func() string // the role that asks the nodes
	Peers  WatchPeers    // nil: there are none

	// Prove compares a database with the map: see restored.go. It may be nil.
	Prove func(ctx context.Context, shard string, query inspect.Query) (Proof, error)

	Seen string // the file that keeps how far the data of the shards was, for the next process; "": none

	// Promoted is called, again and again, while a shard's primary is a replica in the map. It may block until ctx
	// ends. It may be nil.
	Promoted func(ctx context.Context, shard string, primary topology.Node)

	Log *slog.Logger
}

// WatchPeers is how a Watch talks with the other proxies: a gossip.Group with its HealthMap.
type WatchPeers interface {
	Mine(work string) bool
	Set(key string, value []byte) error
	Get(key string) (topology.HealthItem, bool)
}

// NewWatch returns a Watch that has not asked any node yet. Until Run has done so, the roles are those of the map.
func NewWatch(cfg WatchConfig, snap *topology.Snapshot) *Watch {
	w := &Watch{
		cfg: cfg, lossTime: lossTime, began: time.Now(), snap: snap, wanted: make(chan *Shard, looksWaiting),
		hurry: make(chan struct{}, 1), shards: make(map[string]*Shard), uses: make(map[string]use),
	}
	w.recall()
	return w
}

// Shard returns the Shard for a shard of the map, and has it watched from then on. The caller may keep it for as long
// as it uses that map.
func (w *Watch) Shard(of *topology.Shard) *Shard {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, ok := w.shards[of.Name]
	if !ok {
		if id, there := w.snap.ShardByName(of.Name); there {
			of = &w.snap.Shards[id]
		}
		s = w.add(of)
		if !w.inUse(of.Name) { // no proxy has asked the nodes for a long time
			s.sleep()
		}
		if !s.alone.Load() || len(w.snap.Shards) <= looksAloneMost { // else a read of all shards would log in twice to each
			s.Look()
		}
	}
	return s
}

// add makes the Watch watch a shard. The caller holds mu.
func (w *Watch) add(of *topology.Shard) *Shard {
	s := newShard(w, of)
	w.shards[of.Name] = s
	w.order = nil
	if w.cfg.Peers != nil {
		if it, found := w.cfg.Peers.Get(healthPrefix + of.Name); found {
			s.hear(it.Value)
		}
	}
	return s
}

// Primary returns the last known primary of a shard. It does not make the Watch watch the shard.
func (w *Watch) Primary(of *topology.Shard) topology.Node {
	if s := w.known(of.Name); s != nil {
		return s.View().Primary.Node
	}
	return of.Nodes[0]
}

// known returns a shard that is watched, nil for any other.
func (w *Watch) known(shard string) *Shard {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.shards[shard]
}

// Follow takes the list of nodes from a new map.
func (w *Watch) Follow(snap *topology.Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if &snap.Shards[0] == &w.snap.Shards[0] {
		return
	}
	// A session that has run LISTEN on the former first shard would get no more notifications.
	if first := w.snap.Shards[0].Name; first != snap.Shards[0].Name && w.sessions != nil {
		w.sessions.cutOff(func(p *Pool) bool { return p.Shard() == first })
	}
	w.snap = snap
	for name, s := range w.shards {
		id, there := snap.ShardByName(name)
		if !there {
			delete(w.shards, name)
			delete(w.uses, name)
			w.order = nil
			s.setNodes(nil)
		} else if s.setNodes(snap.Shards[id].Nodes) {
			s.Look()
		}
	}
}

// Forget drops what is known of the primary and the data of a shard, with "" of all shards. It is for servers that
// were replaced on purpose: their next answers hold.
func (w *Watch) Forget(shard string) {
	w.mu.Lock()
	if id, there := w.snap.ShardByName(shard); there {
		for _, n := range w.snap.Shards[id].Nodes {
			delete(w.recalled, n.String())
		}
	} else if shard == "" {
		clear(w.recalled)
	}
	w.mu.Unlock()
	for _, s := range w.all() {
		if shard == "" || shard == s.Name {
			s.forget()
			s.Look()
		}
	}
}

// Run looks at the shards until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	var looks sync.WaitGroup
	turn, at := time.NewTimer(watchTick), time.Now().Add(watchTick)
	defer turn.Stop()
	keep := time.NewTicker(rememberEvery)
	defer keep.Stop()
	next, claimed := 0, 0 // where in the lists of shards the next turn and the next claim begin
	var claimedAt time.Time
	for {
		select {
		case <-ctx.Done():
			looks.Wait()
			w.remember()
			for _, s := range w.all() {
				s.setNodes(nil)
			}
			return ctx.Err()
		case <-keep.C:
			looks.Go(w.remember)
		case s := <-w.wanted:
			s.start(ctx, &looks)
		case <-w.hurry:
			if time.Until(at) > watchTick {
				turn.Reset(watchTick)
				at = time.Now().Add(watchTick)
			}
		case now := <-turn.C:
			if w.cfg.Peers != nil && now.Sub(claimedAt) > claimEvery-watchTick {
				claimed, claimedAt = w.claim(claimed), now
			}
			var pause time.Duration
			next, pause = w.turn(ctx, &looks, now, next)
			turn.Reset(pause)
			at = now.Add(pause)
		}
	}
}

// hasten makes the next turn come soon, because a shard must be looked at earlier than the last turn knew.
func (w *Watch) hasten() {
	sleep.Wake(w.hurry)
}

// turn begins the looks that are due, from the place next in the order on. It returns the place for the next turn,
// and how long to wait until then.
func (w *Watch) turn(ctx context.Context, looks *sync.WaitGroup, now time.Time, next int) (int, time.Duration) {
	all := w.all()
	left := int(looksMost * watchTick / time.Second)
	pause := lookEvery
	for range all {
		next = (next + 1) % len(all)
		s := all[next]
		switch since := now.Sub(s.looked()); {
		case since > lookAgain && !s.under.Load() && s.again.Swap(false):
			s.start(ctx, looks)
		case s.rests():
		case s.due() > now.Sub(w.began):
			pause = min(pause, s.due()-now.Sub(w.began))
		case !s.away() && !s.checkUse(now):
			s.sleep()
		case s.every() == lookAlone && s.View().Primary.Trouble() == Fine && rand.N(len(all)) >= looksAloneMost:
			s.last.Store(int64(now.Sub(w.began)))
		case s.ours(now) || s.away():
			s.start(ctx, looks)
			left--
		case since > suspicion:
			s.leaveToPeers()
		}
		if s.again.Load() || s.away() || left == 0 {
			pause = watchTick
		}
		if left == 0 {
			break
		}
	}
	return next, max(pause, watchTick)
}

// claim checks the next part of the map's shards for whether this proxy has to look after them.
func (w *Watch) claim(next int) int {
	w.mu.Lock()
	shards := w.snap.Shards
	w.mu.Unlock()
	for range min(len(shards), max(claimLeast, len(shards)/5+1)) {
		next = (next + 1) % len(shards)
		name := shards[next].Name
		mine := w.cfg.Peers.Mine(healthPrefix + name)
		w.mu.Lock()
		s := w.shards[name]
		if id, there := w.snap.ShardByName(name); s == nil && mine && there {
			s = w.add(&w.snap.Shards[id])
		}
		w.mu.Unlock()
		if s != nil && s.mine.Swap(mine) != mine && mine {
			w.noteUse(name, takenOver)
		}
	}
	return next
}

func (w *Watch) all() []*Shard {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.order == nil {
		w.order = slices.AppendSeq(make([]*Shard, 0, len(w.shards)), maps.Values(w.shards))
	}
	return slices.Clip(w.order)
}
