package doctor

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"shardproxy/changes/consumers"
	"shardproxy/operate/gain"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
	"shardproxy/topology/inspect"
)

// How much is examined at the same time, and how long the doctor waits.
const (
	parallel    = 16               // shards at the same time: enough for 100,000 in some minutes, and too few to disturb
	shardTime   = 10 * time.Second // default of Config.ShardTime
	catalogTime = 10 * time.Second
	gainTime    = time.Minute
	deepTime    = 6 * time.Hour // for the whole tables of one shard, and for the global indexes
)

// ErrBusy says that the doctor is at work on another examination.
var ErrBusy = errors.New("the doctor is at work already")

// Config says how a Doctor examines the cluster. Its functions must be safe for concurrent use.
type Config struct {
	Cluster string
	// Snapshot returns the map that the proxy uses, with the schema.
	Snapshot func() *topology.Snapshot
	// OnNode runs f with a connection to a node. A statement must end when its context does.
	OnNode func(ctx context.Context, node topology.Node, f func(query inspect.Query) error) error
	// Peers returns the other proxies; nil: there is no gossip.
	Peers func() []gossip.Peer
	// Connections returns how many connections one proxy may open to a server that has this many of the shards; nil:
	// unknown.
	Connections func(shards int) int
	// KeptOut returns an error if the proxies keep clients away from a shard because it was restored from an older
	// backup; nil: unknown.
	KeptOut func(shard string) error
	// StreamLimits returns the limits on the log that consumers of changes retain; nil: none.
	StreamLimits func() consumers.Limits
	// Gain returns the gain and the alarms of tables; nil: they are not looked at.
	Gain func(context.Context) gain.Report
	// Entries compares the global indexes with the rows; nil: they are not looked at.
	Entries    func(context.Context) ([]globalindex.Difference, error)
	Catalog    *Catalog      // nil: the map is in the configuration file
	ShardTime  time.Duration // time limit for one shard; 0: 10 s
	SecondLook time.Duration // a difference of schemas counts if it is still there after this time; 0: 2 s
}

// Catalog is the source of the map.
type Catalog struct {
	Load    func(ctx context.Context) (*topology.Snapshot, error)
	Trouble func() string // returns why the map may be out of date, "" if nothing is known to be wrong
	// Moves returns the moves under way.
	Moves func(ctx context.Context) ([]topology.MoveRecord, error)
	// Stalls returns why moves make no progress, by their numbers; nil: unknown.
	Stalls func(ctx context.Context) (map[int64]string, error)
	// AutoPlacements returns the journal of the placements that coordinators change by themselves; nil: it is not looked at.
	AutoPlacements func(ctx context.Context) ([]catalog.AutoPlacement, error)
}

// Doctor examines a cluster.
type Doctor struct {
	cfg  Config
	busy atomic.Bool
}

// New returns a Doctor.
func New(cfg Config) *Doctor {
	cfg.ShardTime, cfg.SecondLook = cmp.Or(cfg.ShardTime, shardTime), cmp.Or(cfg.SecondLook, secondLook)
	return &Doctor{cfg: cfg}
}

// examination is the state of one examination.
type examination struct {
	*Config
	snap  *topology.Snapshot
	moves moves
	notes notes
}

// Care says what an examination does beside its usual checks.
type Care uint8

const (
	Look  Care = iota
	Deep       // also reads all rows of all tables on all shards
	Clean      // also removes what moves have left behind, unless they are under way; also those of a cluster that has vanished
)

// Examine examines the cluster once. It returns ErrBusy while another examination is under way.
func (d *Doctor) Examine(ctx context.Context, care Care) ([]Finding, error) {
	if d.busy.Swap(true) {
		return nil, ErrBusy
	}
	defer d.busy.Store(false)
	x := &examination{Config: &d.cfg, snap: d.cfg.Snapshot()}
	x.lookAtCatalog(ctx)
	x.lookAtPeers()
	shards := x.visitAll(ctx)
	x.judgePrimaries(shards)
	x.judgeReplicas(shards)
	x.judgeSettings(shards)
	x.judgeSchemas(ctx, shards)
	x.lookAtFences(ctx, shards)
	x.judgeLevels(shards)
	x.judgeTables(ctx, shards)
	x.judgeGain(ctx)
	x.judgeAutoPlacements(ctx)
	x.judgeCommits(shards)
	x.judgeMoves(ctx, shards, care == Clean)
	x.judgePublications(shards)
	x.judgeConsumers(shards)
	if care == Deep {
		x.lookAtRows(ctx, shards)
		x.lookAtEntries(ctx)
	}
	return x.notes.findings(), ctx.Err()
}
