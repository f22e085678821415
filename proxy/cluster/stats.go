package cluster

import (
	"maps"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
)

// kinds is the number of statement kinds, 0 included.
const kinds = int(router.Explain) + 1

// codesMax bounds the SQLSTATEs that are counted apart: functions can raise any.
const codesMax = 200

// Stats counts what a Server has done. All counters only grow.
type Stats struct {
	started  time.Time
	Clients  atomic.Int64
	Panics   atomic.Int64
	Queries  atomic.Int64
	Received atomic.Int64 // bytes, of sessions that have ended
	Sent     atomic.Int64
	ByKind   [kinds]atomic.Int64
	Rerun    atomic.Int64 // rounds that were run again because a server was lost

	NumberRequests   atomic.Int64 // how often sessions have asked Numbers
	NumberStatements atomic.Int64 // the statements by which Numbers has drawn for them
	Reads            [readWays]atomic.Int64
	Cuts             [CutOutcomes]atomic.Int64
	Held             atomic.Int64 // statements that waited because their keys were held
	Latency          Histogram    // from the client's message to ReadyForQuery

	Transactions atomic.Int64 // rounds that left no transaction open
	Statements   atomic.Int64 // see Work
	Cost         atomic.Int64 // likewise
	Writes       TableWrites

	mu      sync.Mutex // guards the fields below
	errors  map[string]int64
	limited map[Limit]int64
}

// Failed counts an error that a client was sent, by its SQLSTATE.
func (t *Stats) Failed(code string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.errors == nil {
		t.errors = make(map[string]int64)
	}
	if _, ok := t.errors[code]; !ok && len(t.errors) >= codesMax {
		code = "other"
	}
	t.errors[code]++
}

// Refused counts what a limit has refused or ended.
func (t *Stats) Refused(by Limit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limited == nil {
		t.limited = make(map[Limit]int64)
	}
	t.limited[by]++
}

// Limits gives how often each limit has refused or ended something.
func (t *Stats) Limits() map[Limit]int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.limited)
}

// Counters is a copy of a Server's counters.
type Counters struct {
	Work
	Started      time.Time
	Clients      int64            // logged in since the start
	Panics       int64            //
	Rounds       int64            // answered with ReadyForQuery
	Transactions int64            // of them: those that left no transaction open
	Received     int64            // bytes from clients
	Sent         int64            // bytes to clients
	ByKind       map[string]int64 // statements, by the plan's kind
	Failovers    int64            // shards that were found to have another primary
	Reruns       int64            // rounds that were run again because a server was lost

	NumberRequests, NumberStatements int64            // see Stats
	Away                             int              // shards without a primary that answers
	Awaiting                         int              // sessions that wait for one
	Reads                            map[string]int64 // reads of one shard that a replica may answer, by outcome: "replica", or why the primary answered
	Cuts                             map[string]int64 // by CutOutcome
	Errors                           map[string]int64 // by SQLSTATE
	Latency                          []int64          // rounds by class: see Histogram
	LatencySum                       time.Duration
	Waited                           time.Duration // of sessions for backends
}

// Counters gives the counters.
func (s *Cluster) Counters() Counters {
	t := &s.Stats
	c := Counters{
		Work: s.Work(), Started: t.started, Clients: t.Clients.Load(), Panics: t.Panics.Load(), Rounds: t.Queries.Load(),
		Transactions: t.Transactions.Load(), Received: t.Received.Load(), Sent: t.Sent.Load(),
		ByKind: make(map[string]int64, kinds), Reads: make(map[string]int64, readWays), Errors: make(map[string]int64),
		Cuts:    make(map[string]int64, CutOutcomes),
		Latency: t.Latency.Counts(), LatencySum: time.Duration(t.Latency.Nanos.Load()),
	}
	c.Failovers, c.Reruns = s.Watch.Failovers(), t.Rerun.Load()
	c.NumberRequests, c.NumberStatements = t.NumberRequests.Load(), t.NumberStatements.Load()
	c.Away, c.Awaiting = s.Pools.Awaited()
	for k := 1; k < kinds; k++ {
		c.ByKind[router.Kind(k).String()] = t.ByKind[k].Load()
	}
	for i, name := range readNames {
		c.Reads[name] = t.Reads[i].Load()
	}
	for o := range CutOutcomes {
		c.Cuts[o.String()] = t.Cuts[o].Load()
	}
	t.mu.Lock()
	maps.Copy(c.Errors, t.errors)
	t.mu.Unlock()
	for _, p := range s.Pools.All() {
		c.Waited += p.Stats().Waited
	}
	return c
}

// PoolStats gives the state of every pool of sessions.
func (s *Cluster) PoolStats() []backend.Stats {
	var list []backend.Stats
	for _, p := range s.Pools.All() {
		if !p.Key().Shared {
			list = append(list, p.Stats())
		}
	}
	return list
}

// Backends lists the connections of every pool, and those of the proxy's own work.
func (s *Cluster) Backends() []backend.ConnInfo {
	var list []backend.ConnInfo
	for _, p := range s.Pools.All() {
		list = append(list, p.Conns()...)
	}
	for _, p := range s.Service.All() {
		for _, c := range p.Conns() {
			c.Service = true
			list = append(list, c)
		}
	}
	return list
}

// CacheInfo is the size and the limit of one shared cache or set of connections.
type CacheInfo struct {
	Name       string
	Held, Most int // Most is 0 where there is no limit
}

// Caches lists what all sessions share.
func (s *Cluster) Caches() []CacheInfo {
	live := s.Live()
	s.Envs.mu.Lock()
	envs := len(s.Envs.byID.of)
	s.Envs.mu.Unlock()
	logins := s.Origins.logins()
	return []CacheInfo{
		{"backends", s.Pools.Open(), live.Pools.Total},
		{"service_backends", s.Service.Open(), backend.ServiceMax},
		{"plan_cache", s.Router.CacheSize(), s.Config.Router.CacheEntries},
		{"prepared_statements", s.Statements.Len(), s.Config.Router.CacheEntries},
		{"settings", envs, memoMax},
		{"startups", logins, memoMax},
	}
}

// PreparedSeen gives the prepared transactions that recovery has seen last.
func (s *Cluster) PreparedSeen() transaction.Seen { return s.Recovery.Seen() }

// PlanCache gives the hits and misses of the plan cache.
func (s *Cluster) PlanCache() (hits, misses uint64) { return s.Router.CacheStats() }

// Histogram counts how long rounds took, in classes that double: class i holds those below 2^i microseconds.
type Histogram struct {
	Classes [32]atomic.Int64
	Nanos   atomic.Int64
}

// Observe counts one duration.
func (h *Histogram) Observe(d time.Duration) {
	h.Classes[min(bits.Len64(uint64(d/time.Microsecond)), len(h.Classes)-1)].Add(1)
	h.Nanos.Add(int64(d))
}

// Counts returns a copy of the classes.
func (h *Histogram) Counts() []int64 {
	counts := make([]int64, len(h.Classes))
	for i := range counts {
		counts[i] = h.Classes[i].Load()
	}
	return counts
}

// What became of statements that a replica might have answered. All but the first ran on the primary.
const (
	ReadReplica = iota
	ReadLease   // the primary had not confirmed the map
	ReadStale   // no replica was fresh enough
	ReadDown    // no replica was up
	ReadFailed  // a replica failed to answer
	readWays
)

// readNames are the names of these cases in the metrics.
var readNames = [readWays]string{"replica", "lease", "stale", "down", "failed"}
