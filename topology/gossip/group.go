package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/topology"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"shardproxy/internal/sleep"
)

// MapState identifies a map: snapshots with the same epoch and checksum are equal. Epoch 0 means that there is no map.
type MapState struct {
	Epoch    topology.Epoch
	Checksum uint64
}

// behind reports whether o is a later map than s, or a different one with the same epoch.
func (s MapState) behind(o MapState) bool {
	return o.Epoch > s.Epoch || o.Epoch == s.Epoch && o.Checksum != s.Checksum
}

// Handler is what a Group needs from the rest of the proxy.
type Handler interface {
	// Local returns the map that this proxy uses. Any goroutine calls it, and often. So it must be quick, and
	// must not call the Group.
	Local() MapState

	// Deliver is called with a message that a peer has broadcast. at is the map that the peer used then. There is one
	// call at a time. Usually each message comes once, and in the order in which they were sent. But a message may be
	// missing, late or repeated, and that must do no harm. The handler may keep payload.
	Deliver(from string, at MapState, kind byte, payload []byte)

	// SchemaNews is called when a peer has changed tables. Usually that is at once. If the news did not reach this proxy, it is later, when any
	// message of a peer tells of the change. It may be called more than once for a change. It must be quick.
	SchemaNews()

	// CatchUp is called while a live peer has a later map, or a different one with the same epoch, and no Deliver has carried the change.
	// There is one call at a time, repeated with growing pauses. It may run at the same time as Deliver. It may call Fetch, or read the catalog.
	CatchUp(ctx context.Context, peer string, at MapState) error

	// WriteMap writes, for a peer with the map have, what it lacks of our map: the changes since then, or the whole map.
	WriteMap(have MapState, w io.Writer) error
}

// Group connects this proxy with the other proxies of its cluster. It carries news between them. It does not decide which map is right.
//
//	Broadcast ──► queue ──UDP──► peers: Deliver ──► their own queues …       (epidemic, at most 1 KB a message)
//	askLoop ◄────UDP────► answer: epoch and checksum of each peer            (acks, and who is behind)
//	CatchUp ──► Fetch ◄──TCP── WriteMap of a peer                            (maps, sealed with the same keys)
//	memberlist: who is alive; its full exchanges carry states, and digests of the health items
//
// Each proxy describes itself by a record with a stamp that only grows. So the latest record of a peer counts, whatever way it has come.
type Group struct {
	cfg     Config
	handler Handler
	log     *slog.Logger
	limited *limitedLog
	keys    *Keys
	health  *HealthMap
	peers   *peerTable
	tag     uint32 // a hash of the cluster's name, which is in each message of this package

	news    memberlist.TransmitLimitedQueue // broadcasts of this proxy and of others
	items   memberlist.TransmitLimitedQueue // health items
	seen    seenNews
	deliver chan delivery
	queued  chan struct{}   // wakes the send loop: there are new messages in news or items
	wake    chan struct{}   // wakes the catch-up loop: a peer may have a later map
	differ  chan healthDiff // for the health loop: a peer has other items
	urgent  atomic.Bool     // the last news had no payload, so it is no use to wait for the change itself
	serving servedMaps
	counts  counts
	cancels allowance     // limits the forwarded CancelRequests
	started chan struct{} // closed once peers can reach us

	list      atomic.Pointer[memberlist.Memberlist]
	transport *transport   // set before list
	conflict  atomic.Int64 // Unix nanoseconds when another address was last seen under our name
	ran       atomic.Bool
}

// delivery is a broadcast on its way to the handler.
type delivery struct {
	from    string
	at      MapState
	kind    byte
	payload []byte
}

const (
	deliveriesMax = 256  // messages that wait for the handler. If there are more, CatchUp brings the change
	queuedNews    = 512  // broadcasts that wait to be sent; a proxy without peers never sends them
	queuedItems   = 4096 // health items that wait to be sent; older ones only come with a full exchange
)

// New checks cfg and makes a Group. Run starts it.
func New(cfg Config, handler Handler) (*Group, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Timing == (Timing{}) {
		cfg.Timing = LAN
	}
	keys, err := newKeys(cfg.Keys)
	if err != nil {
		return nil, err
	}
	log := cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("peer", cfg.Node)
	g := &Group{
		cfg: cfg, handler: handler, log: log, limited: newLimitedLog(log), keys: keys,
		peers: newPeerTable(cfg.Node, handler.Local), tag: clusterTag(cfg.Cluster),
		deliver: make(chan delivery, deliveriesMax), queued: make(chan struct{}, 1), wake: make(chan struct{}, 1),
		differ: make(chan healthDiff, 1), started: make(chan struct{}),
	}
	g.health = newHealthMap(func(it topology.HealthItem) { g.queueItem(it) })
	g.news = memberlist.TransmitLimitedQueue{NumNodes: g.peers.size, RetransmitMult: 3}
	g.items = memberlist.TransmitLimitedQueue{NumNodes: g.peers.size, RetransmitMult: 4} // with 2, an item may fail to reach one of 1,000 peers
	return g, nil
}

// Run takes part in the gossip until ctx ends, and then tells the peers that this proxy leaves. It returns an error if the address
// cannot be bound, but not if a seed cannot be reached. It may only be called once.
func (g *Group) Run(ctx context.Context) error {
	if g.ran.Swap(true) {
		return errors.New("gossip: Run was called before")
	}
	if err := g.open(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	close(g.started)
	group, ctx := errgroup.WithContext(ctx)
	for _, loop := range []func(context.Context){g.deliverLoop, g.sendLoop, g.catchUpLoop, g.healthLoop, g.askLoop, g.joinLoop} {
		group.Go(func() error { loop(ctx); return nil })
	}
	stop := context.AfterFunc(ctx, g.transport.hangUp) // ends a join that waits for an answer
	_ = group.Wait()                                   // the loops only end when ctx does
	stop()
	g.leave()
	return nil
}

// open binds the address and starts memberlist.
func (g *Group) open() error {
	bind := g.cfg.network
	if bind == nil {
		bind = func() (network, error) { return listen(&g.cfg, g.memberlistLog()) }
	}
	inner, err := bind()
	if err != nil {
		return err
	}
	conf := g.cfg.memberlistConfig(g.keys.ring)
	if conf.AdvertiseAddr, conf.AdvertisePort, err = g.advertise(inner); err != nil {
		_ = inner.Shutdown()
		return err
	}
	g.transport = newTransport(inner, g.cfg.Timing.Stream, &g.counts, g.serveStream)
	d := &delegate{g}
	conf.Transport, conf.Logger = g.transport, g.memberlistLog()
	conf.Delegate, conf.Events, conf.Merge, conf.Alive, conf.Conflict = d, d, d, d, d
	list, err := memberlist.Create(conf)
	if err != nil {
		_ = g.transport.Shutdown()
		return err
	}
	g.list.Store(list)
	if len(g.cfg.Keys) == 0 {
		g.log.Warn("gossip runs without a key: whoever reaches its port can take part")
	}
	return nil
}

// leave tells the peers that this proxy leaves, and ends memberlist. Timers of memberlist may still call the delegates
// for a moment.
func (g *Group) leave() {
	list := g.list.Load()
	g.spread(newsMessage(g.tag, g.peers.leave(), 0, nil))
	left := make(chan struct{})
	go g.carryGoodbye(list, left)
	if err := list.Leave(5*g.cfg.Timing.Gossip + g.cfg.Timing.ProbeTimeout); err != nil {
		g.log.Debug("gossip: leave", "error", err)
	}
	close(left)
	if err := list.Shutdown(); err != nil {
		g.log.Warn("gossip: shutdown", "error", err)
	}
}

// Started returns a channel that is closed when peers can reach this proxy.
func (g *Group) Started() <-chan struct{} { return g.started }

// Address returns the address at which peers reach this proxy, "" before Started.
func (g *Group) Address() string {
	if list := g.list.Load(); list != nil {
		return list.LocalNode().Address()
	}
	return ""
}

// Keys returns the ring of keys of this proxy.
func (g *Group) Keys() *Keys { return g.keys }

// Health returns the health items of the cluster.
func (g *Group) Health() *HealthMap { return g.health }

// Broadcast sends a change of the map to all peers. kind must be below 128. If the payload is longer than PayloadMax, Broadcast leaves it out
// and returns false. Then the peers only learn the epoch of Handler.Local, and fetch the change.
func (g *Group) Broadcast(kind byte, payload []byte) (whole bool) {
	whole = len(payload) <= PayloadMax
	if !whole {
		kind, payload = 0, nil
	}
	rec := g.peers.news()
	g.seen.add(rec)
	g.spread(newsMessage(g.tag, rec, kind, payload))
	g.settle()
	return whole
}

// Announce must be called when Handler.Local has changed. It answers the peers that wait for the new epoch. After Broadcast, Deliver and
// CatchUp that is not necessary.
func (g *Group) Announce() { g.settle() }

// spread sends msg to a few peers at once. sendLoop sends it to more.
func (g *Group) spread(msg []byte) {
	for _, to := range g.peers.random(fanout) {
		g.send(to, msg)
	}
	g.news.QueueBroadcast(broadcast(msg))
	if g.news.NumQueued() > queuedNews {
		g.news.Prune(queuedNews)
	}
	sleep.Wake(g.queued)
}

// send sends one packet to one peer. The packet may get lost.
func (g *Group) send(to memberlist.Address, msg []byte) {
	list := g.list.Load()
	if list == nil {
		return
	}
	if err := list.SendToAddress(to, msg); err != nil {
		g.limited.warn("gossip: cannot send to "+to.Name, "error", err)
	}
}

// settle updates this proxy's record from Handler.Local, answers the peers that wait for the new epoch, and wakes the
// catch-up loop.
func (g *Group) settle() {
	rec, waiting := g.peers.settle()
	for _, to := range waiting {
		g.send(to, answerMessage(g.tag, rec, 0))
	}
	g.lookAhead()
}

// lookAhead wakes the catch-up loop, which looks whether a peer has a later map.
func (g *Group) lookAhead() {
	sleep.Wake(g.wake)
}

func (g *Group) deliverLoop(ctx context.Context) {
	for {
		select {
		case d := <-g.deliver:
			g.handler.Deliver(d.from, d.at, d.kind, d.payload)
			g.settle()
		case <-g.peers.schema:
			g.handler.SchemaNews()
		case <-ctx.Done():
			return
		}
	}
}

// broadcast is a queued message that no later message replaces.
type broadcast []byte

func (b broadcast) Message() []byte                         { return b }
func (b broadcast) Finished()                               {}
func (b broadcast) Invalidates(_ memberlist.Broadcast) bool { return false }
func (b broadcast) UniqueBroadcast()                        {}

// seenNews remembers the last broadcasts. It needs no more than ring holds, because a message is only passed on for a few seconds.
type seenNews struct {
	mu   sync.Mutex
	set  map[newsID]struct{}
	ring [4096]newsID
	next int
}

type newsID struct {
	from  string
	stamp uint64
}

// add returns true if the message is new.
func (s *seenNews) add(rec record) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := newsID{rec.name, rec.stamp}
	if _, ok := s.set[id]; ok {
		return false
	}
	if s.set == nil {
		s.set = make(map[newsID]struct{}, len(s.ring))
	}
	delete(s.set, s.ring[s.next])
	s.set[id], s.ring[s.next] = struct{}{}, id
	s.next = (s.next + 1) % len(s.ring)
	return true
}

// jitter returns d, up to a third longer or shorter, so that the peers do not all act at the same time.
func jitter(d time.Duration) time.Duration { return d*2/3 + randomUpTo(d*2/3) }
