package heat

import (
	"cmp"
	"math"
	"slices"
	"time"

	"shardproxy/topology"
)

// samplesMin is how many samples a key needs to count as hot. Under even load, some keys get two or three by chance.
const samplesMin = 4

// Picture is the load of one moment on a map. Each load in it is a number of samples.
type Picture struct {
	Total  int
	Shards []int // by ShardID

	snap    *topology.Snapshot
	samples []sample // by hash
	covers  time.Duration
	coldest topology.ShardID // the active shard with the least load
}

// Picture places the recent samples on a map.
func (k *Keys) Picture(snap *topology.Snapshot, now time.Time) *Picture {
	p := &Picture{snap: snap, Shards: make([]int, len(snap.Shards)), coldest: NewShard}
	p.samples, p.covers = k.recent(now)
	p.Total = len(p.samples)
	slices.SortFunc(p.samples, func(a, b sample) int { return cmp.Compare(a.hash, b.hash) })
	for i := range p.samples {
		p.Shards[snap.Owner(p.samples[i].hash)]++
	}
	for i := range snap.Shards {
		if snap.Shards[i].State == topology.ShardActive && (p.coldest == NewShard || p.Shards[i] < p.Shards[p.coldest]) {
			p.coldest = topology.ShardID(i)
		}
	}
	return p
}

// PerSecond converts a load to statements per second.
func (p *Picture) PerSecond(load int) float64 { return float64(load) * Every / p.covers.Seconds() }

// Percent converts a load to its part of all statements with keys.
func (p *Picture) Percent(load int) float64 { return 100 * float64(load) / float64(max(p.Total, 1)) }

// NewShard stands for a shard that has to be added first.
const NewShard topology.ShardID = -1

// Relief is a move of load away from a shard.
type Relief struct {
	Load int // 0: no move is worth it
	To   topology.ShardID
}

// Key is a hot key.
type Key struct {
	Hash   topology.KeyHash
	Table  *topology.Table // nil: Text is not known
	Text   string
	Shard  topology.ShardID
	Load   int
	Relief Relief // the effect of moving this key alone
}

// Keys returns the hottest keys, the hottest first.
func (p *Picture) Keys(most int) []Key {
	var list []Key
	for rest := p.samples; len(rest) > 0; {
		key := Key{Hash: rest[0].hash, Shard: p.snap.Owner(rest[0].hash)}
		var named *sample
		for ; len(rest) > 0 && rest[0].hash == key.Hash; rest = rest[1:] {
			key.Load++
			if s := &rest[0]; s.table != nil && (named == nil || s.table.Name < named.table.Name) { // the same table each time
				named = s
			}
		}
		if key.Load < samplesMin {
			continue
		}
		if named != nil {
			key.Table, key.Text = named.table, string(named.text[:named.size])
		}
		key.Relief = p.relief(key.Shard, func(int) int { return key.Load })
		list = append(list, key)
	}
	slices.SortStableFunc(list, func(a, b Key) int { return b.Load - a.Load })
	return list[:min(len(list), most)]
}

// Range is a hot key range.
type Range struct {
	topology.KeyRange
	Load   int
	Relief Relief           // the effect of moving the part from Cut on
	Cut    topology.KeyHash // Start: all of the range moves
}

// Ranges returns the hottest key ranges, the hottest first.
func (p *Picture) Ranges(most int) []Range {
	var list []Range
	for rest := p.samples; len(rest) > 0; {
		at, _ := topology.RangeAt(p.snap.Ranges(), rest[0].hash)
		r := Range{KeyRange: p.snap.Ranges()[at]}
		for r.Load < len(rest) && (r.End == 0 || rest[r.Load].hash < r.End) {
			r.Load++
		}
		in := rest[:r.Load]
		rest = rest[r.Load:]
		r.Relief, r.Cut = p.relief(r.Shard, func(want int) int { return upperPart(in, want) }), r.Start
		if r.Relief.Load > 0 && r.Relief.Load < r.Load {
			r.Cut = in[r.Load-r.Relief.Load].hash
		}
		list = append(list, r)
	}
	slices.SortStableFunc(list, func(a, b Range) int { return b.Load - a.Load })
	return list[:min(len(list), most)]
}

// upperPart returns the length of the suffix of samples that is closest to want and does not split the samples of one key.
func upperPart(samples []sample, want int) int {
	best := len(samples)
	for i := 1; i < len(samples); i++ {
		if n := len(samples) - i; samples[i].hash != samples[i-1].hash && max(n-want, want-n) < max(best-want, want-best) {
			best = n
		}
	}
	return best
}

// relief finds a shard that can take load from the shard from: the coldest shard, or else a new one.
// movable returns how much load can really move, given the load want that would balance both shards.
// Afterwards the busier of the two must have at least a tenth less load than from has now, and the gain must exceed the sampling noise.
func (p *Picture) relief(from topology.ShardID, movable func(want int) int) Relief {
	own := p.Shards[from]
	least := max(float64(own)/10, 2*math.Sqrt(float64(own)))
	for _, to := range []topology.ShardID{p.coldest, NewShard} {
		other := 0
		if to != NewShard {
			other = p.Shards[to]
		}
		if load := movable((own - other) / 2); float64(own-max(own-load, other+load)) >= least {
			return Relief{load, to}
		}
	}
	return Relief{}
}
