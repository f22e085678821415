package cluster

import (
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// InForce holds the snapshot with which statements are planned, and the highest epoch that the fence of any shard has reported.
type InForce struct {
	watch  *backend.Watch       // follows the snapshot
	behind func(topology.Epoch) // see Fixed; may be nil

	snap    atomic.Pointer[topology.Snapshot]
	Adopted atomic.Pointer[time.Time]     // when the epoch last changed
	Changed atomic.Pointer[time.Time]     // when snap was last replaced, also for a new schema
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

// StampOf returns the epoch that backends get for work planned with snap. During a hold that is the epoch of the next map.
// After topology.HoldTime work ignores the hold, and gets the epoch of snap itself: it must not read rows on a shard from which the next map has moved them.
func (f *InForce) StampOf(snap *topology.Snapshot) topology.Epoch {
	if snap.AnyHeld() && snap.Epoch == f.Load().Epoch && f.Age() >= topology.HoldTime {
		return snap.Epoch
	}
	return snap.Stamp()
}

// Heard records that the fence of a shard has this epoch. If the epoch is later than our map, this proxy has missed a change, and Heard calls Fixed.Behind.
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

// BehindFences returns the highest epoch of any fence if our map has not reached that epoch, else 0.
func (f *InForce) BehindFences() topology.Epoch {
	if e := topology.Epoch(f.fenced.Load()); e > f.StampOf(f.Load()) {
		return e
	}
	return 0
}

// Snapshot is the topology that new statements are planned with.
func (s *Cluster) Snapshot() *topology.Snapshot { return s.InForce.Load() }
