package admin

import (
	"cmp"
	"context"
	"slices"

	"shardproxy/proxy"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/cluster/drift"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Source is what the console and the metrics read: a *proxy.Server, or a fixed state in tests.
type Source interface {
	Counters() cluster.Counters
	Clients() []proxy.ClientInfo
	PoolStats() []backend.Stats
	Backends() []backend.ConnInfo
	Snapshot() *topology.Snapshot
	PlanCache() (hits, misses uint64)
	Caches() []cluster.CacheInfo
	Database() string // the name that clients use
	Live() *cluster.Live
	Leases() []cluster.LeaseInfo
	Paused(shard string) bool
	Explain(sql string) ([]string, *wire.Error)
	Drift() []drift.Finding
	Nodes() []backend.NodeInfo // the nodes of the map, in its order
	Scatters() cluster.Scatters
	Limits() []cluster.LimitInfo
	Usage() []cluster.Usage
	ShardStats() []*cluster.ShardStats // the most important first
	PreparedSeen() transaction.Seen
	PreparedTransactions(ctx context.Context) []transaction.Prepared
}

// pool is a pool with its place in the topology.
type pool struct {
	backend.Stats
	place
	active, connecting int // active and connecting add up to Used
}

// place is a node and its shard. Both are empty for a node that is not in the topology any more.
type place struct {
	shard string
	index int // of the shard in the map; larger than all others if there is none
}

// pools returns the pools, sorted by shard, node, database and user.
func pools(src Source) []pool {
	active := make(map[backend.Key]int)
	for _, b := range src.Backends() {
		if b.Active {
			active[b.Key]++
		}
	}
	at := placesOf(src.Snapshot())
	var list []pool
	for _, s := range src.PoolStats() {
		n := min(active[s.Key], s.Used) // the two lists were not made at the same moment
		list = append(list, pool{Stats: s, place: at.of(s.Key), active: n, connecting: s.Used - n})
	}
	slices.SortFunc(list, func(a, b pool) int { return comparePlaces(a.place, b.place, a.Key, b.Key) })
	return list
}

func comparePlaces(a, b place, ak, bk backend.Key) int {
	return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(ak.Address, bk.Address),
		cmp.Compare(ak.Database, bk.Database), cmp.Compare(ak.User, bk.User))
}

// places finds the place of a node by address and database. The user in its keys is empty.
type places map[backend.Key]place

func placesOf(snap *topology.Snapshot) places {
	p := make(places)
	for i, shard := range snap.Shards {
		for _, n := range shard.Nodes {
			p[backend.Key{Address: n.Address(), Database: n.Database}] = place{shard: shard.Name, index: i}
		}
	}
	return p
}

func (p places) of(key backend.Key) place {
	key.User = ""
	if at, ok := p[key]; ok {
		return at
	}
	return place{index: len(p)}
}

// picture is the state of a Source at one moment.
type picture struct {
	cluster.Counters
	clients      int
	pools        []pool
	snapshot     *topology.Snapshot
	hits, misses uint64
	paused       int // shards that are paused
	drift        []drift.Finding
	nodes        []backend.NodeInfo
	scatters     cluster.Scatters
	limits       []cluster.LimitInfo
	usage        []cluster.Usage
	shards       []*cluster.ShardStats
	prepared     transaction.Seen
	live         *cluster.Live
	alarms       int // nodes that somebody must look after
	leftOut      leftOut
}

func pictureOf(src Source) *picture {
	p := &picture{
		Counters: src.Counters(), clients: len(src.Clients()), pools: pools(src), snapshot: src.Snapshot(),
		drift: src.Drift(), nodes: src.Nodes(), scatters: src.Scatters(), limits: src.Limits(),
	}
	p.usage, p.shards, p.prepared, p.live = src.Usage(), src.ShardStats(), src.PreparedSeen(), src.Live()
	p.hits, p.misses = src.PlanCache()
	for _, s := range p.snapshot.Shards {
		if src.Paused(s.Name) {
			p.paused++
		}
	}
	for _, n := range p.nodes {
		if n.Trouble.Alarm() {
			p.alarms++
		}
	}
	return p
}
