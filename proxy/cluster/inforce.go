package cluster

import (
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// InForce is the snapshot that statements are planned with, and what shards have said of later ones.
type InForce struct {
	watch  *backend.Watch       // follows the snapshot
	behind func(topology.Epoch) // see Fixed; may be nil

	snap    atomic.Pointer[topology.Snapshot]
	Adopted atomic.Pointer[time.Time]     // when the epoch of snap came
	Changed atomic.Pointer[time.Time]     // when snap came, with its schema
	news    atomic.Pointer[chan struct{}] // closed and replaced when snap changes
	fenced  atomic.Uint64                 // the highest epoch that a shard was found fenced for
}

func newInForce(snap *topology.Snapshot, watch *backend.Watch, behind func(topology.Epoch)) *InForce {
	f := &InForce{watch: watch, behind: behind}
	news, now := make(chan struct{}), time.Now()
	f.snap.Store(snap)
	f.Adopted.Store(&now)
	f.Changed.Store(&now)
	f.news.Store(&news)
	return f
}

// Load gives the snapshot.
func (f *InForce) Load() *topology.Snapshot { return f.snap.Load() }

// adopt puts another snapshot in force.
func (f *InForce) adopt(snap *topology.Snapshot) {
	now := time.Now()
	if snap.Epoch != f.Load().Epoch {
		f.Adopted.Store(&now)
	}
	f.Changed.Store(&now)
	f.snap.Store(snap)
	f.watch.Follow(snap)
	next := make(chan struct{})
	close(*f.news.Swap(&next))
}

// Published is closed when the next snapshot is in force.
func (f *InForce) Published() <-chan struct{} { return *f.news.Load() }

// Age is how long the epoch has been in force.
func (f *InForce) Age() time.Duration { return time.Since(*f.Adopted.Load()) }

// StampOf is the epoch that work planned with a snapshot is stamped with. Once a hold has lasted for too long, and work goes past the hold, that is
// no longer the epoch of the map to come: what that map has moved is not to be read where it was.
func (f *InForce) StampOf(snap *topology.Snapshot) topology.Epoch {
	if snap.AnyHeld() && snap.Epoch == f.Load().Epoch && f.Age() >= topology.HoldTime {
		return snap.Epoch
	}
	return snap.Stamp()
}

// Heard notes that a shard is fenced for epoch. Where that is later than our map, news has not come through.
func (f *InForce) Heard(epoch topology.Epoch) {
	for {
		known := f.fenced.Load()
		if uint64(epoch) <= known || f.fenced.CompareAndSwap(known, uint64(epoch)) {
			break
		}
	}
	if f.behind != nil && epoch > f.StampOf(f.Load()) {
		f.behind(epoch)
	}
}

// BehindFences is the epoch that a shard is fenced for and that our map has not reached, 0 for none.
func (f *InForce) BehindFences() topology.Epoch {
	if e := topology.Epoch(f.fenced.Load()); e > f.StampOf(f.Load()) {
		return e
	}
	return 0
}

// Snapshot is the topology that new statements are planned with.
func (s *Cluster) Snapshot() *topology.Snapshot { return s.InForce.Load() }
