package backend

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/internal/plot"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// simDocs makes TestWatchSimulation write its results into the documentation.
var simDocs = flag.String("watchsim", "", "folder of figures.md: simulate up to 1,000 proxies before 10,000 nodes and write the results there")

const (
	simNodes = 4  // nodes of each shard
	simUsed  = 25 // shards that the clients of each proxy use, beside the first one, which all proxies use
	simTick  = 100 * time.Millisecond
	simHead  = 70 // bytes of a packet beside its items: headers of IP and UDP, encryption
)

// simWorld has proxies and nodes in virtual time. The Watch of each proxy is real. Its gossip is simulated by the
// rules of memberlist with the settings of gossip.LAN: every 100 ms a proxy sends its items to 4 others,
// until it has sent each item often enough.
type simWorld struct {
	snap    *topology.Snapshot
	servers map[string]*simServer // by address
	proxies []*simProxy
	rand    *rand.Rand
	looks   atomic.Int64
	sent    atomic.Int64
}

// simServer is a PostgreSQL server that only answers what it is.
type simServer struct {
	world *simWorld
	asked atomic.Int64

	mu    sync.Mutex // guards the fields below
	is    inspect.Standing
	ended bool
}

type simConn struct {
	net.Conn // nil, so that a method that the test does not need panics
	of       *simServer
	unread   []byte
}

var errSimEnded = errors.New("connection refused")

func (c *simConn) Write(b []byte) (int, error) {
	if b[0] == 'X' {
		return len(b), nil
	}
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	if c.of.ended {
		return 0, errSimEnded
	}
	c.of.world.looks.Add(1)
	c.of.asked.Add(1)
	is := c.of.is
	row := []string{
		fmt.Sprint(is.System), fmt.Sprint(is.Replica)[:1], fmt.Sprint(is.Timeline), fmt.Sprint(is.Streams)[:1],
		fmt.Sprint(uint64(is.Position)), "8192", "16777216", fmt.Sprint(uint64(is.Flushed)),
	}
	c.unread = wire.AppendDataRow(c.unread, row...)
	c.unread = append(c.unread, 'Z', 0, 0, 0, 5, 'I')
	return len(b), nil
}

func (c *simConn) Read(b []byte) (int, error) {
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

func (c *simConn) Close() error                     { return nil }
func (c *simConn) SetDeadline(time.Time) error      { return nil }
func (c *simConn) SetWriteDeadline(time.Time) error { return nil }

func (w *simWorld) Dial(_ context.Context, key Key) (*wire.ServerConn, error) {
	s := w.servers[key.Address]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return nil, errSimEnded
	}
	return &wire.ServerConn{Conn: &simConn{of: s}}, nil
}

func (w *simWorld) Cancel(context.Context, Key, wire.CancelKey) error { return nil }

// simProxy is a Watch with simulated gossip.
type simProxy struct {
	world *simWorld
	at    int
	watch *Watch

	mu    sync.Mutex // guards the fields below
	items map[string]topology.HealthItem
	queue map[string]int // how often each item still has to be sent
}

func (p *simProxy) Mine(work string) bool {
	return int(uint64(topology.HashText(work))%uint64(len(p.world.proxies))) == p.at
}

func (p *simProxy) Get(key string) (topology.HealthItem, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	it, ok := p.items[key]
	return it, ok
}

func (p *simProxy) Set(key string, value []byte) error {
	p.take(topology.HealthItem{Key: key, Value: value, Version: uint64(time.Now().UnixMicro())})
	return nil
}

// take keeps an item that is newer than the one before, passes it on, and reports whether it was.
func (p *simProxy) take(it topology.HealthItem) (news bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if news = it.Version > p.items[it.Key].Version; news {
		p.items[it.Key] = it
		p.queue[it.Key] = 4 * int(math.Ceil(math.Log10(float64(len(p.world.proxies)+1))))
	}
	return news
}

// packet returns the items of the next packet, and counts them as sent once more.
func (p *simProxy) packet() (items []topology.HealthItem) {
	p.mu.Lock()
	defer p.mu.Unlock()
	size := simHead
	for key, left := range p.queue {
		it := p.items[key]
		if size += len(key) + len(it.Value) + 16; size > 1400 {
			break
		}
		items = append(items, it)
		if p.queue[key] = left - 1; left == 1 {
			delete(p.queue, key)
		}
		p.world.sent.Add(int64(len(key) + len(it.Value) + 16))
	}
	if len(items) > 0 {
		p.world.sent.Add(simHead)
	}
	return items
}

// gossip has each proxy send its packets of one tick.
func (w *simWorld) gossip(random *rand.Rand) {
	for _, p := range w.proxies {
		for i := range 4 {
			to := w.proxies[random.IntN(len(w.proxies))]
			if len(w.proxies) <= 4 { // memberlist chooses different members, so among few none is left out
				to = w.proxies[i%len(w.proxies)]
			}
			for _, it := range p.packet() {
				if to.take(it) {
					to.watch.Hear(it)
				}
			}
		}
	}
}

func newSimWorld(t *testing.T, seed uint64, proxies, nodes int) *simWorld {
	t.Helper()
	w := &simWorld{servers: make(map[string]*simServer), rand: rand.New(rand.NewPCG(seed, 0))}
	shards := make([]topology.Shard, nodes/simNodes)
	for i := range shards {
		shards[i].Name = fmt.Sprintf("s%06d", i)
		for n := range simNodes {
			node := topology.Node{Host: fmt.Sprintf("pg-%06d-%c", i, 'a'+n), Port: 5432, Database: "app", Role: topology.Role(min(n, 1))}
			shards[i].Nodes = append(shards[i].Nodes, node)
			w.servers[node.Address()] = &simServer{
				world: w, is: inspect.Standing{System: uint64(i + 1), Timeline: 1, Replica: n > 0, Streams: n > 0, Position: 1 << 20},
			}
		}
	}
	var err error
	if w.snap, err = topology.NewSnapshot(1, shards, topology.EqualRanges(len(shards)), nil); err != nil {
		t.Fatal(err)
	}
	for i := range proxies {
		p := &simProxy{world: w, at: i, items: make(map[string]topology.HealthItem), queue: make(map[string]int)}
		p.watch = NewWatch(WatchConfig{Dialer: w, User: func() string { return "app" }, Peers: p, Log: slog.New(slog.DiscardHandler)}, w.snap)
		w.proxies = append(w.proxies, p)
	}
	return w
}

// simFigures has the results of a simulation.
type simFigures struct {
	proxies, nodes int
	perProxy, most float64       // looks per second: by one proxy, and at the node that is asked most
	idle, failing  float64       // bytes per second that a proxy sends: while all is well, and in the second after a failover
	median, all    time.Duration // from the promotion until half of the proxies, and all of them, know the new primary
	suspected      time.Duration // the same for a proxy whose client had trouble with the old primary
}

// knowAfter waits until every proxy takes the host primary for the primary of the first shard. It returns how long
// each has taken, shortest first.
func (w *simWorld) knowAfter(t *testing.T, primary string) (took []time.Duration) {
	t.Helper()
	begin := time.Now()
	known := make([]bool, len(w.proxies))
	for left := len(known); left > 0; time.Sleep(10 * time.Millisecond) {
		for i, p := range w.proxies {
			if !known[i] && p.watch.Primary(&w.snap.Shards[0]).Host == primary {
				known[i] = true
				took = append(took, time.Since(begin))
				left--
			}
		}
		if time.Since(begin) > time.Minute {
			t.Fatalf("after a minute %d of %d proxies do not know the primary %s: %+v", left, len(known), primary, w.proxies[0].watch.Nodes(w.snap)[:4])
		}
	}
	return took
}

// promote ends the server from, the primary of the first shard, and makes the server to its primary.
func (w *simWorld) promote(from, to int) {
	for i, n := range w.snap.Shards[0].Nodes {
		s := w.servers[n.Address()]
		s.mu.Lock()
		s.is.Timeline++
		s.ended, s.is.Replica = i == from, i != to
		s.mu.Unlock()
	}
}

// simulate runs that many proxies and nodes, and measures their looks, their gossip and two failovers.
func simulate(t *testing.T, seed uint64, proxies, nodes int) (f simFigures) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimWorld(t, seed, proxies, nodes)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		for _, p := range w.proxies {
			p.watch.Shard(&w.snap.Shards[0])
			for range simUsed {
				p.watch.Shard(&w.snap.Shards[w.rand.IntN(len(w.snap.Shards))])
			}
			running.Go(func() { _ = p.watch.Run(ctx) })
			time.Sleep(simTick / time.Duration(proxies)) // so that the proxies do not act in step
		}
		running.Go(func() {
			random := rand.New(rand.NewPCG(seed, 1)) // a source of its own: w.rand belongs to the goroutine of the test
			for ctx.Err() == nil {
				time.Sleep(simTick)
				w.gossip(random)
			}
		})
		time.Sleep(15 * time.Second) // until each proxy knows which shards it has to look after

		f = simFigures{proxies: proxies, nodes: nodes}
		for _, s := range w.servers {
			s.asked.Store(0)
		}
		looks, sent := w.looks.Load(), w.sent.Load()
		const window = 10
		time.Sleep(window * time.Second)
		f.perProxy = float64(w.looks.Load()-looks) / window / float64(proxies)
		f.idle = float64(w.sent.Load()-sent) / window / float64(proxies)
		for _, s := range w.servers {
			f.most = max(f.most, float64(s.asked.Load())/window)
		}

		sent = w.sent.Load()
		w.promote(0, 1)
		known := w.knowAfter(t, w.snap.Shards[0].Nodes[1].Host)
		f.median, f.all = known[len(known)/2], known[len(known)-1]
		time.Sleep(time.Second)
		f.failing = float64(w.sent.Load()-sent) / float64(proxies)

		time.Sleep(2 * suspicion)
		w.promote(1, 2)
		troubled := w.proxies[w.rand.IntN(proxies)].watch.Shard(&w.snap.Shards[0])
		troubled.Suspect(troubled.View().Primary)
		f.suspected = max(10*time.Millisecond, w.knowAfter(t, w.snap.Shards[0].Nodes[2].Host)[0]) // knowAfter checks every 10 ms
	})
	return f
}

// TestWatchSimulation: the proxies share the looks at the nodes, and all of them soon know of a failover
// nevertheless.
func TestWatchSimulation(t *testing.T) {
	sizes := [][2]int{{100, 1_000}}
	if *simDocs != "" {
		sizes = [][2]int{{1, 100}, {10, 1_000}, {100, 10_000}, {1_000, 10_000}}
	}
	table := "| proxies | nodes | looks a second: of a proxy | at the busiest node | gossip of a proxy while all is well |" +
		" for a failover | half know of it after | all after | who has trouble |\n|---|---|---|---|---|---|---|---|---|\n"
	for i, size := range sizes {
		begin := time.Now()
		f := simulate(t, uint64(i), size[0], size[1])
		table += fmt.Sprintf("| %d | %d | %.1f | %.1f | %.0f B/s | %.0f bytes | %v | %v | %v |\n",
			f.proxies, f.nodes, f.perProxy, f.most, f.idle, f.failing, f.median, f.all, f.suspected)
		t.Logf("%+v in %v", f, time.Since(begin))
		if shared := float64(f.nodes) / float64(f.proxies); f.perProxy > 1.2*shared+1 || f.most > 2.5 {
			t.Errorf("%d proxies, %d nodes: %.1f looks per second by a proxy, %.1f at the busiest node, want at most %.1f, 2.5",
				f.proxies, f.nodes, f.perProxy, f.most, 1.2*shared+1)
		}
		if f.all > 3*time.Second || f.idle > 10 || f.suspected > 2*watchTick {
			t.Errorf("%d proxies, %d nodes: all knew of a failover after %v, want 3s; the one with trouble after %v, want %v; idle gossip %.0f B/s, want 10",
				f.proxies, f.nodes, f.all, f.suspected, 2*watchTick, f.idle)
		}
	}
	if *simDocs != "" {
		if err := plot.Replace(filepath.Join(*simDocs, "figures.md"), "<!-- written by TestWatchSimulation: begin -->",
			"<!-- end -->", strings.TrimSpace(table)+"\n"); err != nil {
			t.Fatal(err)
		}
	}
}
