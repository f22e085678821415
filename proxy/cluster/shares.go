package cluster

import (
	"cmp"
	"sync"
	"time"

	"shardproxy/topology"
)

// Shares keeps one user, or one shard key, from taking all backends of a shard. Nothing is counted for limits that are
// off.
type Shares struct {
	Users Turns[UserOn]
	Keys  [64]Turns[topology.KeyHash] // several, by the last bits of the key hash, so that sessions do not wait for one mutex
	Paces Paces
}

// UserOn is a user on one shard.
type UserOn struct{ User, Shard string }

// OfKey returns the Turns that count the transactions of a shard key.
func (h *Shares) OfKey(key topology.KeyHash) *Turns[topology.KeyHash] {
	return &h.Keys[key%topology.KeyHash(len(h.Keys))]
}

// regrant applies new limits to the sessions that wait: those that may run now go on.
func (s *Cluster) regrant(live *Live) {
	user := func(name string) *User { return cmp.Or(live.Users[name], &User{}) }
	s.ScatterTurns.regrant(func(name string) int {
		if name == AllScatters {
			return live.Scatters.Running
		}
		return user(name).MaxScatters
	})
	s.WideTurns.regrant(func(struct{}) int { return s.WideMost(live) })
	s.Shares.Users.regrant(func(of UserOn) int { return live.MostOf(user(of.User)) })
	for i := range s.Shares.Keys {
		s.Shares.Keys[i].regrant(func(topology.KeyHash) int { return live.KeyTransactions })
	}
}

// Paces holds for each user when the next transaction would be due, if transactions began at equal intervals.
type Paces struct {
	mu  sync.Mutex // guards due
	due map[string]time.Time
}

// Reserve gives how long the next transaction of a user must wait. rate is how many may begin per second, burst how
// many may begin at once after a pause. If the wait is longer than most, the transaction is not counted.
func (p *Paces) Reserve(user string, rate, burst int, most time.Duration) time.Duration {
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
