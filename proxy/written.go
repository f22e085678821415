package proxy

import (
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/router"
	"shardproxy/topology"
)

// written holds the times at which clients of this proxy were last told that a write is committed. A replica answers a
// session only if it is fresher than the writes which the read may concern, those of other sessions included: an
// application with a pool of connections reads by one session what it wrote by another.
//
//	write by key ──► its key, and any of the shard      read by key ──────────► its keys, and the unkeyed of the shard
//	other write ───► unkeyed, and any                   read of all keys ─────► any
//	                                                    of reference tables ──► unkeyed
type written struct {
	// keys: by the last 16 bits of the key hash. A write to one key sends reads of others with the same bits to the
	// primary for a moment
	keys   [1 << 16]latest
	shards sync.Map // *writtenOn by the shard's name
}

// writtenOn holds the times of the last writes on one shard.
type writtenOn struct {
	any     latest
	unkeyed latest // writes whose shard keys are not known, or that have none
	end     logEnd // position of the primary's log, which covers the writes of all proxies: see exact.go
}

// latest is the latest of the moments that it was given.
type latest struct{ atomic.Int64 }

func (l *latest) note(now moment) {
	for was := l.Load(); was < int64(now) && !l.CompareAndSwap(was, int64(now)); was = l.Load() {
	}
}

func (w *written) key(key topology.KeyHash) *latest {
	return &w.keys[key%topology.KeyHash(len(w.keys))]
}

func (w *written) on(shard string) *writtenOn {
	if on, ok := w.shards.Load(shard); ok {
		return on.(*writtenOn)
	}
	on, _ := w.shards.LoadOrStore(shard, new(writtenOn))
	return on.(*writtenOn)
}

// note notes a write that is committed on a shard. It is called before the client is told.
func (w *written) note(on *writtenOn, keys *router.Keys, now moment) {
	on.any.note(now)
	if !keys.Known() {
		on.unkeyed.note(now)
		return
	}
	for _, key := range keys.List {
		w.key(key).note(now)
	}
}

// wroteLate notes a write that was found to be committed, or was committed by recovery, after its session had gone on.
func (s *Cluster) wroteLate(shard string) {
	s.written.note(s.written.on(shard), &router.Keys{}, s.momentOf(time.Now()))
}
