package gain

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// How old the answers of others may be. They bound the questions that any number of open pages cause.
const (
	peersAge        = 5 * time.Second
	sizesAge        = 15 * time.Second
	watchEvery      = time.Minute
	watchedSizesAge = 5 * time.Minute // while nobody looks
)

// Topic is the name under which peers ask for Monitor.Answer.
const Topic = "load"

// Config is the configuration of a Monitor. Its functions must be safe for concurrent use.
type Config struct {
	Snapshot  func() *topology.Snapshot
	Counts    func() Counts
	Limits    func() Limits
	OnPrimary func(ctx context.Context, shard *topology.Shard, f func(inspect.Query) error) error
	// Gather returns what Answer returns at each of the other proxies, and how many have not answered; nil: there is no gossip.
	Gather func(ctx context.Context, topic string) (answers [][]byte, missing int)
	Mine   func() bool // reports whether this proxy is the one that watches for alarms
	Log    *slog.Logger
}

// Report is the state of the cluster.
type Report struct {
	*Load
	Missing int     // proxies whose work is not included
	Tables  []Table // the most urgent first
}

// peers is what the other proxies have answered.
type peers struct {
	loads   []*Load
	missing int
}

// Monitor makes Reports. Any goroutine may use it, while Run runs.
type Monitor struct {
	cfg    Config
	window window
	peers  *cache[peers]
	sizes  *cache[sizes]
}

// NewMonitor returns a Monitor of a proxy whose counters are still 0.
func NewMonitor(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, window: window{samples: []sample{{at: time.Now()}}}}
	m.peers, m.sizes = newCache(m.askPeers), newCache(m.measure)
	return m
}

// Run takes samples, asks peers and shards when somebody wants their figures, and logs alarms, until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { m.peers.run(ctx) })
	wg.Go(func() { m.sizes.run(ctx) })
	wg.Go(func() { m.watch(ctx) })
	for range sleep.Ticks(ctx, sampleEvery) {
		m.window.add(sample{time.Now(), m.cfg.Counts()})
	}
	wg.Wait()
	return ctx.Err()
}

// Own returns the load of this proxy alone.
func (m *Monitor) Own() *Load { return m.window.load(m.cfg.Counts) }

// Answer returns Own for a peer.
func (m *Monitor) Answer() []byte {
	data, _ := json.Marshal(m.Own()) // all numbers are finite
	return data
}

// Gain returns a Report without tables. It asks no shard. If ctx ends first, the figures of the peers are older.
func (m *Monitor) Gain(ctx context.Context) Report {
	m.peers.refresh(ctx, peersAge)
	return m.sum()
}

// Report returns a whole Report. If ctx ends first, the figures of peers and shards are older.
func (m *Monitor) Report(ctx context.Context) Report {
	m.peers.refresh(ctx, peersAge)
	m.sizes.refresh(ctx, sizesAge)
	return m.report()
}

// Watched returns a Report without asking anybody. ok is false if another proxy watches.
func (m *Monitor) Watched() (r Report, ok bool) {
	if !m.cfg.Mine() {
		return r, false
	}
	return m.report(), true
}

func (m *Monitor) sum() Report {
	others := m.peers.last()
	r := Report{Load: m.Own(), Missing: others.missing}
	for _, l := range others.loads {
		r.add(l)
	}
	return r
}

func (m *Monitor) report() Report {
	r := m.sum()
	r.Tables = tablesOf(m.cfg.Snapshot(), r.Load, m.sizes.last(), m.cfg.Limits())
	return r
}

func (m *Monitor) askPeers(ctx context.Context, _ peers) (p peers) {
	if m.cfg.Gather == nil {
		return p
	}
	answers, missing := m.cfg.Gather(ctx, Topic)
	for _, data := range answers {
		if l := new(Load); json.Unmarshal(data, l) == nil {
			p.loads = append(p.loads, l)
		}
	}
	p.missing = missing + len(answers) - len(p.loads)
	return p
}

// watch keeps the figures of Watched recent, and logs each alarm when it begins.
func (m *Monitor) watch(ctx context.Context) {
	type alarm struct {
		table  topology.TableName
		reason string
	}
	var before map[alarm]bool
	for range sleep.Ticks(ctx, watchEvery) {
		if !m.cfg.Mine() {
			continue
		}
		if r := m.Gain(ctx); r.Statements > 0 || len(r.Writes) > 0 { // an idle cluster keeps its sizes, and its servers may sleep
			m.sizes.refresh(ctx, watchedSizesAge)
		}
		now := make(map[alarm]bool)
		for _, t := range m.report().Tables {
			for _, a := range t.Alarms {
				key := alarm{t.TableName, a.Reason}
				if now[key] = true; !before[key] {
					m.cfg.Log.Warn("a reference table needs another placement", "table", t.String(), "reason", a.Text, "hint", Hint)
				}
			}
		}
		before = now
	}
}
