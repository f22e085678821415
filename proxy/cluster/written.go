package cluster

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/router"
	"shardproxy/topology"
)

// Written holds the times at which this proxy last acknowledged a committed write to a client. A replica answers a session only if it is fresher than the
// writes which the read may concern, those of other sessions included: an application with a pool of connections reads by one session what it wrote by another.
//
//	write by key ──► its key, and any of the shard      read by key ──────────► its keys, and the unkeyed of the shard
//	other write ───► unkeyed, and any                   read of all keys ─────► any
//	                                                    of reference tables ──► unkeyed
type Written struct {
	// keys: by the last 16 bits of the key hash. A write to one key sends reads of others with the same bits to the
	// primary for a moment
	keys   [1 << 16]Latest
	shards sync.Map // *WrittenOn by the shard's name
}

// WrittenOn holds the times of the last writes on one shard.
type WrittenOn struct {
	Any            Latest
	Unkeyed        Latest // writes whose shard keys are not known, or that have none
	End            WALEnd // position of the primary's WAL, which covers the writes of all proxies: see proxy/branch/exact.go
	EndedCrossings EndedCrossings
	ParentAges     ParentAges
}

// Latest is the latest of the moments that it was given.
type Latest struct{ atomic.Int64 }

func (l *Latest) note(now Moment) {
	for was := l.Load(); was < int64(now) && !l.CompareAndSwap(was, int64(now)); was = l.Load() {
	}
}

// Key returns the time of the last write of a shard key.
func (w *Written) Key(key topology.KeyHash) *Latest {
	return &w.keys[key%topology.KeyHash(len(w.keys))]
}

// On returns the times of the last writes on a shard.
func (w *Written) On(shard string) *WrittenOn {
	if on, ok := w.shards.Load(shard); ok {
		return on.(*WrittenOn)
	}
	on, _ := w.shards.LoadOrStore(shard, new(WrittenOn))
	return on.(*WrittenOn)
}

// Note notes a write that is committed on a shard. It is called before the client gets the acknowledgement.
func (w *Written) Note(on *WrittenOn, keys *router.Keys, now Moment) {
	on.Any.note(now)
	if !keys.Known() {
		on.Unkeyed.note(now)
		return
	}
	for _, key := range keys.List {
		w.Key(key).note(now)
	}
}

// WroteLate notes a write that was found to be committed, or was committed by recovery, after its session had gone on.
func (s *Cluster) WroteLate(shard string) {
	s.Written.Note(s.Written.On(shard), &router.Keys{}, s.MomentOf(time.Now()))
}

// Moment is a time, counted from the start of the proxy.
type Moment time.Duration

const (
	LooksMax = 64 // 2 KB
	// ThisRound is later than any other time: what was seen in the current round may be too new for every other node.
	ThisRound Moment = math.MaxInt64

	// NotFar is how far a replica may be behind and still answer after the primary has.
	NotFar = 250 * time.Millisecond
)

// MomentOf returns the Moment of a time.
func (s *Cluster) MomentOf(t time.Time) Moment { return Moment(t.Sub(s.Stats.started)) }
