package gain

import (
	"cmp"
	"sync"
	"time"

	"shardproxy/topology"
)

const (
	sampleEvery = 15 * time.Second
	gainSpan    = time.Minute // short, so that the effect of a change shows soon
	// WritesSpan is the time over which the writes of tables are counted.
	WritesSpan = 5 * time.Minute
)

// Counts are the counters of one proxy since its start: see cluster.Work.
type Counts struct {
	Statements int64
	Executed   map[string]int64
	Writes     map[topology.TableName]int64

	Cost         int64
	ExecutedCost map[string]int64
}

// Load is the recent work of one or more proxies. Peers exchange it as JSON.
type Load struct {
	Proxies    int                `json:"proxies"`
	Statements float64            `json:"statements"` // of clients, per second
	Executed   map[string]float64 `json:"executed"`   // statements per second, by shard
	Writes     map[string]int64   `json:"writes"`     // statements within WritesSpan, by TableName.SQL

	// Statements and Executed again, by package weight. ExecutedCost is nil if a proxy of an older release takes part.
	Cost         float64            `json:"cost"`
	ExecutedCost map[string]float64 `json:"executed_cost"`
}

// Busiest returns the shard that executes most statements, and how many per second.
func (l *Load) Busiest() (shard string, perSecond float64) {
	for name, n := range l.Executed {
		if cmp.Or(cmp.Compare(n, perSecond), cmp.Compare(shard, name)) > 0 {
			shard, perSecond = name, n
		}
	}
	return shard, perSecond
}

// Gain returns the statements of clients, divided by those of the busiest shard. ok is false while clients are idle.
func (l *Load) Gain() (gain float64, ok bool) {
	_, busiest := l.Busiest()
	if l.Statements == 0 || busiest == 0 {
		return 0, false
	}
	return l.Statements / busiest, true
}

// WeightedGain is Gain by the cost of statements. Its busiest shard may be another one. ok is also false if a proxy does not count costs.
func (l *Load) WeightedGain() (gain float64, ok bool) {
	return (&Load{Statements: l.Cost, Executed: l.ExecutedCost}).Gain()
}

// add adds the work of other proxies.
func (l *Load) add(other *Load) {
	l.Proxies += other.Proxies
	l.Statements += other.Statements
	for shard, n := range other.Executed {
		l.Executed[shard] += n
	}
	for table, n := range other.Writes {
		l.Writes[table] += n
	}
	if l.ExecutedCost == nil || other.ExecutedCost == nil {
		l.ExecutedCost = nil
		return
	}
	l.Cost += other.Cost
	for shard, n := range other.ExecutedCost {
		l.ExecutedCost[shard] += n
	}
}

type sample struct {
	at time.Time
	Counts
}

// window keeps earlier values of the counters.
type window struct {
	mu      sync.Mutex // guards samples
	samples []sample   // the oldest first; never empty
}

// add keeps a sample, and drops what no Load needs any more.
func (w *window) add(s sample) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples = append(w.samples, s)
	w.samples = w.samples[w.base(s.at, WritesSpan):]
	for i := range w.base(s.at, gainSpan) {
		w.samples[i].Executed, w.samples[i].ExecutedCost = nil, nil
	}
}

// base returns the index of the latest sample that is at least span old, 0 if there is none. The caller holds mu.
func (w *window) base(now time.Time, span time.Duration) (i int) {
	for i+1 < len(w.samples) && now.Sub(w.samples[i+1].at) >= span {
		i++
	}
	return i
}

// load returns the recent work, up to the counters that read returns. A counter that has begun anew counts from 0.
func (w *window) load(read func() Counts) *Load {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, l := sample{time.Now(), read()}, &Load{Writes: make(map[string]int64)}
	from := w.samples[w.base(now.at, gainSpan)]
	seconds := max(now.at.Sub(from.at), time.Second).Seconds()
	l.Proxies, l.Statements = 1, float64(now.Statements-from.Statements)/seconds
	l.Cost = float64(now.Cost-from.Cost) / seconds
	l.Executed, l.ExecutedCost = rates(from.Executed, now.Executed, seconds), rates(from.ExecutedCost, now.ExecutedCost, seconds)
	from = w.samples[w.base(now.at, WritesSpan)]
	for table, n := range now.Writes {
		if n = growth(from.Writes[table], n); n > 0 {
			l.Writes[table.SQL()] = n
		}
	}
	return l
}

func rates(before, now map[string]int64, seconds float64) map[string]float64 {
	byShard := make(map[string]float64)
	for shard, n := range now {
		if n = growth(before[shard], n); n > 0 {
			byShard[shard] = float64(n) / seconds
		}
	}
	return byShard
}

func growth(before, now int64) int64 {
	if now < before {
		return now
	}
	return now - before
}
