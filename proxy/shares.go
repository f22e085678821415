package proxy

import (
	"cmp"
	"sync"
	"time"

	"shardproxy/topology"
)

// shares keeps one user, or one shard key, from taking all backends of a shard. Nothing is counted for limits that are
// off.
type shares struct {
	users turns[userOn]
	keys  [64]turns[topology.KeyHash] // several, by the last bits of the key hash, so that sessions do not wait for one mutex
	paces paces
}

type userOn struct{ user, shard string }

// share is what a lane counts for in shares.
type share struct {
	ofUser, ofKey bool
	user          userOn
	key           topology.KeyHash
}

func (h *shares) ofKey(key topology.KeyHash) *turns[topology.KeyHash] {
	return &h.keys[key%topology.KeyHash(len(h.keys))]
}

// regrant applies new limits to the sessions that wait: those that may run now go on.
func (s *Cluster) regrant(live *Live) {
	user := func(name string) *User { return cmp.Or(live.Users[name], &User{}) }
	s.scatterTurns.regrant(func(name string) int {
		if name == allScatters {
			return live.Scatters.Running
		}
		return user(name).MaxScatters
	})
	s.shares.users.regrant(func(of userOn) int { return live.mostOf(user(of.user)) })
	for i := range s.shares.keys {
		s.shares.keys[i].regrant(func(topology.KeyHash) int { return live.KeyTransactions })
	}
}

// paces holds for each user when the next transaction would be due, if transactions began at equal intervals.
type paces struct {
	mu  sync.Mutex // guards due
	due map[string]time.Time
}

// reserve gives how long the next transaction of a user must wait. rate is how many may begin per second, burst how
// many may begin at once after a pause. If the wait is longer than most, the transaction is not counted.
func (p *paces) reserve(user string, rate, burst int, most time.Duration) time.Duration {
	every := time.Second / time.Duration(rate)
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	due := p.due[user]
	if rested := now.Add(-every * time.Duration(burst-1)); due.Before(rested) {
		due = rested
	}
	wait := due.Sub(now)
	if wait <= most {
		if p.due == nil {
			p.due = make(map[string]time.Time)
		}
		p.due[user] = due.Add(every)
	}
	return wait
}
