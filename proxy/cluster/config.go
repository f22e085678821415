package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/tracing"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// PoolMode says when a session gives its backends back.
type PoolMode uint8

const (
	TransactionPooling PoolMode = iota // at the end of each transaction
	SessionPooling                     // at the end of the session
)

func (m PoolMode) String() string {
	if m == SessionPooling {
		return "session"
	}
	return "transaction"
}

// User is a client that may log in, with the role that it has on the shards.
type User struct {
	Name           string
	Secret         wire.Secret
	ServerUser     string // its role on the shards
	ServerPassword string
	Pooling        PoolMode
	MaxConnections int               // 0: only the limits for all users
	Read           topology.ReadMode // ReadUnset: as Live.Reads.Mode says

	MaxTransactions int // at the same time on one shard; 0: as Live.UserTransactions says
	Rate            int // transactions that may begin per second; 0: no limit
	Burst           int // how many of them may begin at once after a pause; 0: as many as Rate
	Timeouts        Timeouts

	// Limits of statements over several shards; 0: the values in ScatterLimits and Live apply.
	MaxShards   int
	MaxScatters int // at the same time, within ScatterLimits.Running
	FinishBytes int
	FinishRows  int
}

// Config of a Server. cmd fills it from the configuration file.
type Config struct {
	Fixed
	Live
}

// Fixed is the part of the configuration that cannot change while the server runs.
type Fixed struct {
	Cluster  string // part of the names of prepared transactions
	Database string // the one database that clients see

	SchemaChanged func() // called after a session here has changed the schema, or set a sequence that has ProxyBlocks; may be nil

	// Prepare is called when Start has read the schema, before the first client is served. Its error ends Start. It may be nil.
	Prepare func(context.Context) error

	Peers Peers // zero value: the proxy has no peers

	Elder func(wire.CancelKey) // passes a CancelRequest on to the process that this one has replaced; nil: there is none

	Checks func(shard string) bool // reports whether this proxy, and not a peer, has to compare the schema of a shard; nil: all shards

	Watchers backend.WatchPeers                                             // peers that share what they see of the nodes; nil: none
	Promoted func(ctx context.Context, shard string, primary topology.Node) // see backend.WatchConfig

	Seen string // path of a file that only this proxy uses: see backend.WatchConfig; "" for none

	// SetRule changes the rule for a table, and returns when all proxies go by it; nil for NewServer: this proxy is alone.
	SetRule func(ctx context.Context, change func(*topology.KeyRules) topology.SetTable) error

	Moves func(context.Context) (underWay bool, err error) // reports whether a move of key ranges has not ended; nil: there are none

	Behind func(topology.Epoch) // called when a shard is fenced for a later epoch than that of our map; must return quickly; may be nil

	Topology *topology.Snapshot // the first map, without a schema: see Server.Publish
	Router   router.Config

	Log    *slog.Logger
	Tracer *tracing.Tracer // nil: no traces
}

// Live is the part of the configuration that Server.Reload replaces while the server runs. It must not be changed after
// it was passed on.
type Live struct {
	Service *User // the role that reads the schema and recovers transactions
	Waves   WaveLimits
	Wide    WideLimits

	Accept             wire.AcceptConfig // its Timeout holds for the startup packet, and again for the rest of the login
	Access             wire.Rules
	MaxClients         int
	MaxUnauthenticated int
	Users              map[string]*User
	Pooling            PoolMode // for users that have no mode of their own
	UserQuery          string   // SQL that finds users who are not in Users; "" for none: see userQuery
	UserQueryAs        *User    // the role that runs UserQuery

	ServerTLS      *wire.ClientTLS
	ConnectTimeout time.Duration
	Pools          backend.Limits

	MessageBytes       int // longest message of a client
	QueryBytes         int // longest text of a statement
	PreparedStatements int // of one session
	PrepareThreshold   int // a simple Query that has come so often is prepared on the shards; 0: never
	FinishBytes        int // how many bytes of rows a statement may collect from several shards; 0: no limit
	FinishRows         int // how many rows it may collect; 0: no limit
	FinishMemory       int // how many bytes of one subplan's rows it keeps in memory
	Scatters           ScatterLimits
	UserTransactions   int  // transactions of one user at the same time on one shard; 0: no limit
	KeyTransactions    int  // transactions of one shard key at the same time; 0: no limit
	ProxyBlocks        bool // sessions share the blocks of sequences with CACHE
	Reads              Reads
	Timeouts           Timeouts

	SlowClientBytes  int           // how many bytes of results are kept for a client that reads slowly; 0: none, so that it blocks its backend
	SlowClientsBytes int           // the same for all clients together
	TakingTimeout    time.Duration // a client that reads nothing for so long, while it holds a backend, is disconnected; 0: never
}

// Reads says how sessions read from replicas, unless they or their user have a mode of their own.
type Reads struct {
	Mode   topology.ReadMode
	LagMax time.Duration          // a replica that is further behind answers no reads
	Near   func(host string) bool // reports whether replicas on a host are used before others; nil: all are equal
	Weight func(host string) int  // how many reads a replica gets for 100 of another's, 0 to 100; nil: 100 for all
}

// WeightOf gives the weight of a host.
func (r *Reads) WeightOf(host string) int {
	if r.Weight == nil {
		return 100
	}
	return r.Weight(host)
}

// MostOf is how many transactions a user may have on one shard.
func (l *Live) MostOf(u *User) int { return cmp.Or(u.MaxTransactions, l.UserTransactions) }

// Peers says how to reach the other proxies of the cluster.
type Peers struct {
	Tag     uint32                                                    // tag of this proxy, from 1 to 1023
	Forward func(ctx context.Context, tag, pid uint32, secret string) // passes a CancelRequest on to the proxies with a tag

	// Ties asks the others for those of their sessions that use some server processes; nil where there are none.
	Ties func(ctx context.Context, of []gossip.Process) []gossip.Tie
}
