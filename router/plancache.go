package router

import (
	"math"
	"reflect"
	"sync/atomic"
	"unsafe"

	"github.com/maypok86/otter/v2"

	"shardproxy/router/deepsize"
	"shardproxy/topology"
)

const (
	entryBytes = 2 << 10 // the least that a plan weighs; that of a short statement for one shard is smaller
	nodeBytes  = 128     // the cache's own overhead for an entry
)

// planCache holds the Templates of normal forms. It is shared by all sessions; a hit takes no
// lock and allocates nothing. It is bounded by the memory that the Templates keep alive.
type planCache struct {
	entries      *otter.Cache[string, *Template]
	hits, misses atomic.Uint64
}

// cached is what the plan cache notes in a Template before it shares it.
type cached struct {
	key    string
	schema uint64 // its Version
	bytes  int    // without across.pieces
}

func newPlanCache(entries int) (*planCache, error) {
	c, err := otter.New(&otter.Options[string, *Template]{
		MaximumWeight: uint64(entries) * entryBytes,
		Weigher: func(_ string, t *Template) uint32 {
			return uint32(min(max(t.cached.bytes+t.finishBytes(t.across.pieces.Load(), 2), entryBytes), math.MaxUint32))
		},
	})
	if err != nil {
		return nil, err
	}
	return &planCache{entries: c}, nil
}

// get does not keep key.
func (c *planCache) get(key []byte) (*Template, bool) {
	t, ok := c.entries.GetIfPresent(unsafe.String(unsafe.SliceData(key), len(key)))
	if ok {
		c.hits.Add(1)
	}
	return t, ok
}

// put keeps t, which was made from text with this version of the schema.
func (c *planCache) put(key []byte, t *Template, text string, schema uint64) {
	c.misses.Add(1)
	t.cached = cached{key: string(key), schema: schema}
	size := deepsize.Counter{Text: text, Shared: t.shares}
	size.Add(t)
	t.cached.bytes = nodeBytes + size.Bytes + t.finishBytes(t.across.gather, 1)
	c.entries.Set(t.cached.key, t)
}

// weighAgain is for a Template that has grown.
func (c *planCache) weighAgain(t *Template) {
	c.entries.ComputeIfPresent(t.cached.key, func(held *Template) (*Template, otter.ComputeOp) { return held, otter.WriteOp })
}

// finishBytes is the size of some copies of f. One copy stands for what a shard describes later: see Described.
func (t *Template) finishBytes(f *Gather, copies int) int {
	if f == nil {
		return 0
	}
	size := deepsize.Counter{Text: f.sql, Shared: t.shares}
	size.Add(f)
	return copies * size.Bytes
}

// shares reports whether a pointer leads into the schema, which lives without the plan. Temporary tables do not.
func (t *Template) shares(pointer reflect.Type) bool {
	return pointer == reflect.TypeFor[*topology.Table]() && !t.Traits.Temporary
}

// CacheStats counts the statements that were found in the plan cache, and those that were put there.
func (r *Router) CacheStats() (hits, misses uint64) {
	return r.cache.hits.Load(), r.cache.misses.Load()
}

// CacheSize is about how many of Config.CacheEntries are in use. A large plan uses several.
func (r *Router) CacheSize() int {
	r.cache.entries.CleanUp() // counts the latest changes
	return int((r.cache.entries.WeightedSize() + entryBytes - 1) / entryBytes)
}

// ForgetBefore drops the plans for schemas older than this version. New statements cannot find them, and they keep old tables alive.
func (r *Router) ForgetBefore(schema uint64) {
	for key, t := range r.cache.entries.All() {
		if t.cached.schema < schema {
			r.cache.entries.Invalidate(key)
		}
	}
	r.cache.entries.CleanUp() // the cache's buffers let go of them
}
