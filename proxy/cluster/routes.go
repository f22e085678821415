package cluster

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// Routes holds one role's Route to each shard of one map.
type Routes struct {
	cluster    *Cluster
	role       string // the user on the shards
	Snap       *topology.Snapshot
	Replicated bool                    // any shard has replicas
	To         []atomic.Pointer[Route] // by shard; made on first use
}

// Route has the pools and nodes of a shard, as they were when it was made.
type Route struct {
	Shard    *backend.Shard
	View     *backend.View
	live     *Live
	Pool     *backend.Pool   // pool of the primary
	Replicas []*backend.Node // the near ones first
	near     int             // how many of them are near
	Written  *WrittenOn      // times of the last writes on the shard
	Stats    *ShardStats
	Pools    []atomic.Pointer[backend.Pool] // pools of the replicas, made on first use
}

// ToShard gives the route to a shard. It is made anew when the shard's nodes or the configuration have changed.
func (r *Routes) ToShard(shard topology.ShardID) *Route {
	to, live := r.To[shard].Load(), r.cluster.Live()
	if to != nil && to.Shard.View() == to.View && to.live == live {
		return to
	}
	of := r.cluster.Watch.Shard(&r.Snap.Shards[shard])
	view := of.View()
	to = &Route{Shard: of, View: view, live: live, Written: r.cluster.Written.On(of.Name), Pools: make([]atomic.Pointer[backend.Pool], len(view.Replicas))}
	to.Stats = r.cluster.StatsOf(of.Name)
	for _, n := range view.Replicas {
		weight := live.Reads.WeightOf(n.Host)
		if weight == 0 {
			continue
		}
		n.Weigh(weight)
		if live.Reads.Near == nil || live.Reads.Near(n.Host) {
			to.Replicas = slices.Insert(to.Replicas, to.near, n)
			to.near++
		} else {
			to.Replicas = append(to.Replicas, n)
		}
	}
	to.Pool = to.PoolOf(view.Primary, r.cluster.Pools, r.role)
	r.To[shard].Store(to)
	return to
}

// PoolOf gives the pool of a role on a node of the shard.
func (r *Route) PoolOf(n *backend.Node, pools *backend.Pools, role string) *backend.Pool {
	return pools.Get(backend.Key{Address: n.Address(), Database: n.Database, User: role}, r.Shard.Name)
}

// Pick gives the index of the replica that is likely to answer first, of those for which fits is true; -1 if there is
// none. A near replica goes before any other.
func (r *Route) Pick(now time.Time, fits func(*backend.Node) bool) int {
	if at := backend.Pick(r.Replicas[:r.near], now, fits); at >= 0 {
		return at
	}
	if at := backend.Pick(r.Replicas[r.near:], now, fits); at >= 0 {
		return r.near + at
	}
	return -1
}

// Outpaced reports whether a replica is far slower than another one, which is chosen at random. Replicas that are too
// far behind do not count: few sessions may read there, and an idle replica seems fast.
func (r *Route) Outpaced(at int, now time.Time) bool {
	candidates := r.Replicas
	if at < r.near {
		candidates = candidates[:r.near]
	}
	if len(candidates) == 1 {
		return false
	}
	other := candidates[(at+1+rand.IntN(len(candidates)-1))%len(candidates)]
	return other.Up() && other.Lag() <= NotFar && r.Replicas[at].Slower(other, now)
}

// RoutesFor gives the user's pools for the current shards.
func (s *Cluster) RoutesFor(u *User) *Routes {
	snap := s.Snapshot()
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.routes[u.ServerUser]
	if ok && r.Snap.Epoch == snap.Epoch {
		return r
	}
	next := &Routes{cluster: s, role: u.ServerUser, Snap: snap, Replicated: HasReplicas(snap)}
	if ok && &r.Snap.Shards[0] == &snap.Shards[0] {
		next.To = r.To
	} else {
		next.To = make([]atomic.Pointer[Route], len(snap.Shards))
	}
	s.routes[u.ServerUser] = next
	r = next
	return r
}

// HasReplicas reports whether any shard has replicas.
func HasReplicas(snap *topology.Snapshot) bool {
	return slices.ContainsFunc(snap.Shards, func(sh topology.Shard) bool { return len(sh.Nodes) > 1 })
}
