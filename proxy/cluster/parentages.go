package cluster

import (
	"slices"
	"sync"

	"shardproxy/proxy/transaction"
)

// ParentAges tells whether a shard has counted a crossing since a parent row was committed. If the shards of a parent and of its new child both have,
// no cut can have the child without the parent: see docs/decisions/0072-counterparts-go-first.md.
type ParentAges struct {
	counted [32]Latest // by the group of the other shard: the moment before the last count

	mu       sync.Mutex // guards the fields below
	history  string     // of the server: see fence.HistorySQL
	horizons []horizon  // in the order of both fields
}

// horizon says that all transactions before xid had ended at a moment.
type horizon struct {
	xid uint64
	at  Moment
}

// horizonsMax lets the gaps between the horizons of a year be shorter than their age.
const horizonsMax = 64

// EndedBy returns the earliest known moment at which a transaction had ended. It has ended by now, and oldest is the oldest one that was running just now.
func (p *ParentAges) EndedBy(history string, xid, oldest uint64, now Moment) Moment {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.history != history { // a crash or a failover may have given ids out again
		p.history, p.horizons = history, nil
	}
	if n := len(p.horizons); n == 0 || p.horizons[n-1].xid < oldest && p.horizons[n-1].at < now {
		p.horizons = append(p.horizons, horizon{oldest, now})
		p.thinOut(now)
	}
	if i := slices.IndexFunc(p.horizons, func(h horizon) bool { return h.xid > xid }); i >= 0 {
		return min(p.horizons[i].at, now)
	}
	return now
}

// thinOut removes the horizon whose neighbours are closest for their age, if there are too many.
func (p *ParentAges) thinOut(now Moment) {
	if len(p.horizons) <= horizonsMax {
		return
	}
	gap := func(i int) float64 {
		return float64(p.horizons[i+1].at-p.horizons[i-1].at) / float64(now-p.horizons[i-1].at)
	}
	least := 1
	for i := 2; i < len(p.horizons)-1; i++ {
		if gap(i) < gap(least) {
			least = i
		}
	}
	p.horizons = slices.Delete(p.horizons, least, least+1)
}

// NoteCounted records that the shard has counted a crossing with a shard of a group, after a moment.
func (p *ParentAges) NoteCounted(with transaction.Groups, after Moment) {
	p.counted[with.First()].note(after)
}

// HasCounted reports whether the shard has counted a crossing with a shard of any of some groups, after a moment.
func (p *ParentAges) HasCounted(with transaction.Groups, after Moment) bool {
	for ; with != 0; with &= with - 1 {
		if Moment(p.counted[with.First()].Load()) > after {
			return true
		}
	}
	return false
}
