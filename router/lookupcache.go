package router

import (
	"hash/maphash"
	"sync"
	"sync/atomic"

	"shardproxy/topology"
)

// LookUpCache remembers the shard keys of rows by their entries. It takes no lock, and has no pointer for the garbage collector to follow. Its answer may be
// outdated, so the shard must prove it: by the row itself (Try), or by a foreign key (routeByParent).
type LookUpCache struct {
	seed  maphash.Seed
	slots func() []cacheSlot
}

// cacheSlot has one row. check is the hash of the entry XOR key, so a slot that is read between its two writes matches no entry.
type cacheSlot struct{ check, key atomic.Uint64 }

// cacheWays is the number of slots in which an entry may be: those of one cache line.
const cacheWays = 4

// NewLookUpCache makes a LookUpCache for so many rows. It takes its memory at the first use.
func NewLookUpCache(most int) *LookUpCache {
	return &LookUpCache{maphash.MakeSeed(), sync.OnceValue(func() []cacheSlot { return make([]cacheSlot, max(most, cacheWays)) })}
}

// slotsOf returns the hash of an entry, which is not 0, and its slots.
func (c *LookUpCache) slotsOf(entries string, place int64) (uint64, []cacheSlot) {
	hash := maphash.String(c.seed, entries) ^ maphash.Comparable(c.seed, place)
	all := c.slots()
	first := hash % uint64(len(all)/cacheWays) * cacheWays
	return hash | 1, all[first : first+cacheWays]
}

func (s *cacheSlot) hash() uint64 { return s.check.Load() ^ s.key.Load() }

// Find returns the remembered shard key of the row that has an entry. The row may have another one by now.
func (c *LookUpCache) Find(e Entry) (topology.KeyHash, bool) {
	hash, slots := c.slotsOf(e.Entries.Name, e.Place)
	for i := range slots {
		if key := slots[i].key.Load(); slots[i].check.Load()^key == hash {
			return topology.KeyHash(key), true
		}
	}
	return 0, false
}

// Note remembers the shard key of the row that has an entry. If all its slots are in use, another row is forgotten.
func (c *LookUpCache) Note(entries string, place int64, key topology.KeyHash) {
	hash, slots := c.slotsOf(entries, place)
	slot := &slots[(hash^slots[0].check.Load())>>32%cacheWays]
	for i := range slots {
		if has := slots[i].hash(); has == hash {
			slot = &slots[i]
			break
		} else if has == 0 {
			slot = &slots[i]
		}
	}
	slot.key.Store(uint64(key))
	slot.check.Store(hash ^ uint64(key))
}

// Forget says that the shard key may be another one.
func (c *LookUpCache) Forget(entries string, place int64) {
	hash, slots := c.slotsOf(entries, place)
	for i := range slots {
		if slots[i].hash() == hash {
			slots[i].check.Store(0)
			slots[i].key.Store(0)
		}
	}
}
