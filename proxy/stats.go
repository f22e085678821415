package proxy

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
)

// kinds is the number of statement kinds, 0 included.
const kinds = int(router.Explain) + 1

// codesMax bounds the SQLSTATEs that are counted apart: functions can raise any.
const codesMax = 200

// Stats counts what a Server has done. All counters only grow.
type Stats struct {
	started  time.Time
	clients  atomic.Int64
	panics   atomic.Int64
	queries  atomic.Int64
	received atomic.Int64 // bytes, of sessions that have ended
	sent     atomic.Int64
	byKind   [kinds]atomic.Int64
	rerun    atomic.Int64 // rounds that were run again because a server was lost
	reads    [readWays]atomic.Int64
	held     atomic.Int64 // statements that waited because their keys were held
	latency  Histogram    // from the client's message to ReadyForQuery

	transactions atomic.Int64 // rounds that left no transaction open

	mu      sync.Mutex // guards the fields below
	errors  map[string]int64
	limited map[limit]int64
}

func (t *Stats) failed(code string) {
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

// refused counts what a limit has refused or ended.
func (t *Stats) refused(by limit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limited == nil {
		t.limited = make(map[limit]int64)
	}
	t.limited[by]++
}

// limits gives how often each limit has refused or ended something.
func (t *Stats) limits() map[limit]int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.limited)
}

// Counters is a copy of a Server's counters.
type Counters struct {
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
	Away         int              // shards without a primary that answers
	Awaiting     int              // sessions that wait for one
	Reads        map[string]int64 // that replicas may answer, on one shard each, by who did: "replica", or why it was the primary
	Errors       map[string]int64 // by SQLSTATE
	Latency      []int64          // rounds by class: see Histogram
	LatencySum   time.Duration
	Waited       time.Duration // of sessions for backends
}

// Counters gives the counters.
func (s *Cluster) Counters() Counters {
	t := &s.stats
	c := Counters{
		Started: t.started, Clients: t.clients.Load(), Panics: t.panics.Load(), Rounds: t.queries.Load(),
		Transactions: t.transactions.Load(), Received: t.received.Load(), Sent: t.sent.Load(),
		ByKind: make(map[string]int64, kinds), Reads: make(map[string]int64, readWays), Errors: make(map[string]int64),
		Latency: make([]int64, len(t.latency.Classes)), LatencySum: time.Duration(t.latency.Nanos.Load()),
	}
	c.Failovers, c.Reruns = s.watch.Failovers(), t.rerun.Load()
	c.Away, c.Awaiting = s.pools.Awaited()
	for k := 1; k < kinds; k++ {
		c.ByKind[router.Kind(k).String()] = t.byKind[k].Load()
	}
	for i, name := range readNames {
		c.Reads[name] = t.reads[i].Load()
	}
	for i := range t.latency.Classes {
		c.Latency[i] = t.latency.Classes[i].Load()
	}
	t.mu.Lock()
	maps.Copy(c.Errors, t.errors)
	t.mu.Unlock()
	for _, p := range s.pools.All() {
		c.Waited += p.Stats().Waited
	}
	return c
}

// ClientInfo is one session as SHOW CLIENTS gives it.
type ClientInfo struct {
	ID          uint32
	User        string
	Database    string
	Application string
	State       string
	Keeps       string // why it keeps a backend after its transactions, "" if it does not
	Address     string
	Connected   time.Time
	Requested   time.Time // when its last statement came, or else when it connected
	TLS         bool
}

// Clients lists the sessions.
func (s *Server) Clients() []ClientInfo {
	list := []ClientInfo{}
	s.sessions.each(func(c *Session) {
		requested := c.started
		if at := c.requested.Load(); at != 0 {
			requested = time.Unix(0, at)
		}
		list = append(list, ClientInfo{
			ID: c.key.PID, User: c.user.Name, Database: s.cfg.Database, Application: c.startup.Params["application_name"],
			State: c.presence.state().String(), Keeps: kept(c.presence.keeps.Load()).String(), Address: c.client.Conn().RemoteAddr().String(),
			Connected: c.started, Requested: requested, TLS: c.startup.TLS,
		})
	})
	return list
}

// PoolStats gives the state of every pool of sessions.
func (s *Cluster) PoolStats() []backend.Stats {
	var list []backend.Stats
	for _, p := range s.pools.All() {
		list = append(list, p.Stats())
	}
	return list
}

// Backends lists the connections of every pool, and those of the proxy's own work.
func (s *Cluster) Backends() []backend.ConnInfo {
	var list []backend.ConnInfo
	for _, p := range s.pools.All() {
		list = append(list, p.Conns()...)
	}
	for _, p := range s.service.All() {
		for _, c := range p.Conns() {
			c.Service = true
			list = append(list, c)
		}
	}
	return list
}

// CacheInfo is how full something is that the server keeps.
type CacheInfo struct {
	Name       string
	Held, Most int // Most is 0 where there is no limit
}

// Caches lists what the server keeps for sessions.
func (s *Server) Caches() []CacheInfo {
	live := s.Live()
	sessions := s.sessions.each(func(*Session) {})
	s.envs.mu.Lock()
	envs := len(s.envs.byID)
	s.envs.mu.Unlock()
	logins := s.origins.logins()
	return []CacheInfo{
		{"sessions", sessions, live.MaxClients},
		{"backends", s.pools.Open(), live.Pools.Total},
		{"service_backends", s.service.Open(), backend.ServiceMax},
		{"plan_cache", s.router.CacheSize(), s.cfg.Router.CacheEntries},
		{"prepared_statements", s.statements.Len(), s.cfg.Router.CacheEntries},
		{"settings", envs, envsMax},
		{"startups", logins, loginsMax},
	}
}

// Snapshot is the topology that new statements are planned with.
func (s *Cluster) Snapshot() *topology.Snapshot { return s.inForce.Load() }

// PlanCache gives the hits and misses of the plan cache.
func (s *Cluster) PlanCache() (hits, misses uint64) { return s.router.CacheStats() }
