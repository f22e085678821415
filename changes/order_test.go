package changes

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"shardproxy/changes/slots"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// history is the logs of some shards, written by transactions that lock keys and commit in two phases, while keys move.
type history struct {
	random  *rand.Rand
	sources []*source
	logs    [][]*transaction
	ends    []wal.LSN
	owner   []int // the shard of each key
	locked  []bool
	version []int
	writes  map[*transaction][2]int // the key that a part writes, and the version that it gives the key
	open    [][]*transaction        // of each transaction under way, the parts that have not committed, in their order
	count   int
}

func newHistory(seed uint64) *history {
	const shards, keys = 4, 12
	h := &history{
		random: rand.New(rand.NewPCG(seed, 0)), logs: make([][]*transaction, shards), ends: make([]wal.LSN, shards),
		locked: make([]bool, keys), version: make([]int, keys), writes: make(map[*transaction][2]int),
	}
	for i := range shards {
		name := fmt.Sprint(i)
		h.sources = append(h.sources, &source{link: &link{shard: topology.Shard{Name: name}}, start: slots.Start{WAL: name}})
	}
	for key := range keys {
		h.owner = append(h.owner, key%shards)
	}
	for step := 0; step < 300 || len(h.open) > 0; step++ {
		switch dice := h.random.IntN(20); {
		case step < 300 && dice == 0:
			h.move()
		case step < 300 && dice < 8:
			h.begin()
		case len(h.open) > 0:
			h.commitPart(h.random.IntN(len(h.open)))
		}
	}
	return h
}

func (h *history) record(shard int) wal.LSN {
	h.ends[shard] += wal.LSN(1 + h.random.IntN(9))
	return h.ends[shard]
}

func (h *history) commit(t *transaction) {
	shard := slices.Index(h.sources, t.source)
	t.commit, t.end = h.record(shard), h.record(shard)
	h.logs[shard] = append(h.logs[shard], t)
}

func (h *history) begin() {
	var parts []*transaction
	var names []string
	for _, key := range h.random.Perm(len(h.owner))[:1+h.random.IntN(3)] {
		s := h.sources[h.owner[key]]
		if h.locked[key] || slices.Contains(names, s.shard.Name) {
			continue
		}
		h.locked[key] = true
		h.version[key]++
		t := &transaction{source: s, last: h.record(h.owner[key]), xid: uint32(h.count)}
		h.writes[t] = [2]int{key, h.version[key]}
		parts, names = append(parts, t), append(names, s.shard.Name)
	}
	if h.count++; len(parts) > 1 {
		for _, t := range parts {
			t.part = marker.Marker{Kind: marker.Part, GID: fmt.Sprint(h.count), Shards: names[:1]}
		}
		parts[0].part.Kind, parts[0].part.Shards = marker.Decides, names[1:]
	}
	if len(parts) > 0 {
		h.open = append(h.open, parts)
	}
}

func (h *history) commitPart(i int) {
	t := h.open[i][0]
	h.commit(t)
	h.locked[h.writes[t][0]] = false
	if h.open[i] = h.open[i][1:]; len(h.open[i]) == 0 {
		h.open = slices.Delete(h.open, i, i+1)
	}
}

func (h *history) move() {
	key, to := h.random.IntN(len(h.owner)), h.random.IntN(len(h.sources))
	if from := h.owner[key]; !h.locked[key] && from != to {
		h.commit(&transaction{source: h.sources[to], after: marker.Marker{Kind: marker.After, LSN: h.record(from), Shards: []string{fmt.Sprint(from)}}})
		h.owner[key] = to
	}
}

// arrive lets some more of each log come into its queue. It reports whether all has come.
func (h *history) arrive(o *order) (all bool) {
	all = true
	for i, s := range h.sources {
		for n := h.random.IntN(6); n > 0 && len(h.logs[i]) > 0; n-- {
			t := h.logs[i][0]
			h.logs[i], s.queue, s.reached = h.logs[i][1:], append(s.queue, t), t.end
			o.arrive(t)
		}
		if len(h.logs[i]) == 0 {
			s.reached = h.ends[i]
		}
		all = all && len(h.logs[i]) == 0
	}
	return all
}

// TestOrder checks with random histories that each transaction comes once and whole, that the versions of each key come in their order, and that no shard
// waits for ever. A stream that begins again at a checkpoint must find all parts of the transactions that are still to come.
func TestOrder(t *testing.T) {
	for seed := range uint64(300) {
		h, o := newHistory(seed), newOrder()
		for _, s := range h.sources {
			o.add(s)
		}
		cut, seen, sent := slots.Cut{WALs: map[string]wal.LSN{}}, make([]int, len(h.owner)), make(map[uint32]bool)
		decidedAt := make(map[*transaction]wal.LSN) // of parts that were sent and not passed yet: the beginning of that Round
		for {
			all := h.arrive(&o)
			pieces, busy := o.plan(cut, false)
			if all && !busy {
				break
			}
			next := slots.Cut{At: cut.At, WALs: maps.Clone(cut.WALs)}
			for _, p := range pieces {
				next.At += wal.LSN(p.Length)
				next.WALs[p.WAL] += wal.LSN(p.Length)
				for s := o.byWAL[p.WAL]; len(s.queue) > 0 && s.queue[0].end <= next.WALs[p.WAL]; s.pop() {
					head := s.queue[0]
					delete(decidedAt, head)
					parts := o.pass(head, cut)
					if len(parts) == 0 || head.after.Kind != "" {
						continue
					}
					if sent[head.xid] {
						t.Fatalf("seed %d: transaction %d comes in two halves", seed, head.xid)
					}
					sent[head.xid] = true
					for _, part := range parts {
						key, version := h.writes[part][0], h.writes[part][1]
						if seen[key]++; seen[key] != version {
							t.Fatalf("seed %d: key %d gets version %d, want %d", seed, key, version, seen[key])
						}
						if part != head {
							decidedAt[part] = cut.At
						}
					}
				}
			}
			cut = next
			for _, at := range decidedAt {
				if restart := o.restart(cut); restart.At > at {
					t.Fatalf("seed %d: the restart at %s lies behind a transaction at %s whose part is still to come", seed, restart.At, at)
				}
			}
		}
		if !slices.Equal(seen, h.version) || len(o.joints) > 0 {
			t.Fatalf("seed %d: the stream stands still at the versions %v with %d open transactions, want %v", seed, seen, len(o.joints), h.version)
		}
	}
}

// TestPartBeforeSlot checks that a part goes alone once it is certain that the other one does not come, and not earlier.
func TestPartBeforeSlot(t *testing.T) {
	for _, kind := range []marker.Kind{marker.Decides, marker.Part} {
		o := newOrder()
		a, b := &source{link: &link{shard: topology.Shard{Name: "a"}}, start: slots.Start{WAL: "a"}},
			&source{link: &link{shard: topology.Shard{Name: "b"}}, start: slots.Start{WAL: "b"}}
		o.add(a)
		o.add(b)
		a.queue = []*transaction{{source: a, commit: 10, end: 20, part: marker.Marker{Kind: kind, GID: "g", Shards: []string{"b"}}}}
		o.arrive(a.queue[0])
		for _, step := range []struct {
			what string
			do   func()
			goes bool
		}{
			{"nothing is known", func() { b.reached = 50 }, false},
			{"the other part is prepared", func() { o.bound(b, 40, []string{"g:b"}) }, false},
			{"the other shard is not read to its end", func() { o.bound(b, 60, nil) }, false},
			{"the other shard is read to its end", func() { b.reached = 60 }, true},
			{"the slot is known to have settled", func() { clear(a.queue[0].joint.bounds); a.start.Early, b.start.Settled = 20, 55 }, true},
		} {
			step.do()
			a.queue[0].joint.planned = false
			if _, goes := o.plan(slots.Cut{}, false); goes != step.goes {
				t.Errorf("%s, when %s: the part is planned: %v, want %v", kind, step.what, goes, step.goes)
			}
		}
	}
}
