package cluster

import (
	"sync"
	"sync/atomic"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster/drift"
	"shardproxy/proxy/cluster/heat"
	"shardproxy/proxy/entries"
	"shardproxy/proxy/replay"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
)

// Cluster is the shards as one proxy knows and uses them. All sessions of the proxy share it. Any goroutine may use it.
type Cluster struct {
	Config Fixed
	live   atomic.Pointer[Live]

	InForce     *InForce      // the map
	Level       *LevelGuard   // refuses clients while the cluster has another feature level than the proxy
	Schema      *SchemaKeeper // reads the schema that belongs to the map
	Router      *router.Router
	LookUpCache *router.LookUpCache // the shards on which look-ups have found rows
	Relocations Relocations
	Notified    atomic.Bool // a client has used NOTIFY or LISTEN
	drift       *drift.Checker

	Dialer     *Dialer
	Watch      *backend.Watch
	Pools      *backend.Pools   // for sessions
	Service    *backend.Service // for the proxy's own work
	Statements *backend.Statements
	Types      sync.Map // the descriptions of the types that come with PostgreSQL, by their uint32 OID
	OwnTypes   *OwnTypes

	Defaults atomic.Pointer[Defaults] // nil until Start has succeeded
	learned  chan struct{}            // closed when Start has succeeded
	Origins  *Origins
	Envs     Envs

	Numbers   *Numbers
	Entries   *entries.Store
	Decisions *transaction.Decisions
	Recovery  *transaction.Recovery
	Journal   *replay.Journal

	WideTurns    Turns[struct{}]
	ScatterTurns Turns[string] // by user, and AllScatters
	Shares       Shares
	Written      Written
	Stats        Stats
	Heat         heat.Heat
	byShard      shardStats

	mu     sync.Mutex         // guards routes
	routes map[string]*Routes // by server user
}

// Live gives the configuration that is in force. It must not be changed.
func (s *Cluster) Live() *Live { return s.live.Load() }

// Database is the name of the database that clients connect to.
func (s *Cluster) Database() string { return s.Config.Database }
