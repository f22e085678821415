package gossip

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"shardproxy/topology"

	"github.com/hashicorp/memberlist"
)

// PeerStatus says whether a peer takes part in the gossip.
type PeerStatus uint8

const (
	PeerAlive   PeerStatus = iota
	PeerSuspect            // a member that has not answered the last few questions
	PeerDead               // the members agree that it does not answer any more
	PeerLeft               // it has announced that it leaves
)

func (s PeerStatus) String() string {
	return [...]string{"alive", "suspect", "dead", "left"}[s]
}

// Peer is another proxy as this one knows it.
type Peer struct {
	Name      string
	Addr      string
	Status    PeerStatus
	Map       MapState       // its map, as it has said last
	LastHeard time.Time      // when its last message came; zero: none has come
	RTT       time.Duration  // round-trip time of the last question; 0: it has answered none
	Version   string         // of its program; "": it tells none
	Level     topology.Level // of its program
}

// program is what a peer runs. Older programs tell less: the rest is zero.
type program struct {
	version string
	level   topology.Level
}

const (
	suspectAfter = 3 // questions in a row without an answer; a single one may be a lost packet

	// goneMax and goneFor limit how many peers that died or left are kept, and for how long. The console shows them, and
	// joinLoop tries to reach them, as they may be the other half of a cluster that was cut in two.
	goneMax = 1024
	goneFor = 24 * time.Hour

	waitersMax = 64 // peers that wait until our map has an epoch; if there are more, they ask again
)

// peerTable has what this proxy knows about itself and the other proxies.
type peerTable struct {
	name   string
	local  func() MapState
	schema chan struct{} // has an element if a peer knows of a later change of tables

	mu      sync.Mutex
	self    record
	peers   map[string]*peerEntry
	members int // how many of peers are members
	waiters map[string]topology.Epoch
	changed chan struct{} // closed and replaced at each change of a record or status
}

type peerEntry struct {
	rec        record
	addr       memberlist.Address
	program    program
	member     bool
	hash       topology.KeyHash // of the name; 0: not needed yet
	since      time.Time        // when member last changed
	heard      time.Time
	rtt        time.Duration
	nonce      uint64 // of the question that has no answer yet; 0: there is none
	asked      time.Time
	unanswered int
}

func newPeerTable(name string, local func() MapState) *peerTable {
	t := &peerTable{
		name: name, local: local, schema: make(chan struct{}, 1), peers: map[string]*peerEntry{},
		waiters: map[string]topology.Epoch{}, changed: make(chan struct{}),
	}
	t.self = record{name: name, stamp: nextStamp(0), state: local()}
	return t
}

// change wakes all goroutines that wait for the channel of watch. The caller must hold mu.
func (t *peerTable) change() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// watch returns a channel that is closed at the next change.
func (t *peerTable) watch() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// refresh updates the record of this proxy from the map that it uses, and returns it. The caller must hold mu.
func (t *peerTable) refresh() record {
	if now := t.local(); now != t.self.state {
		t.self.state, t.self.stamp = now, nextStamp(t.self.stamp)
		t.change()
	}
	return t.self
}

// record returns the present record of this proxy.
func (t *peerTable) record() record {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.refresh()
}

// news returns the record of this proxy for a broadcast. It has a new stamp, which identifies the broadcast.
func (t *peerTable) news() record {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refresh()
	t.self.stamp = nextStamp(t.self.stamp)
	return t.self
}

func (t *peerTable) leave() record {
	t.mu.Lock()
	t.self.leaving = true
	t.mu.Unlock()
	return t.news()
}

// settle returns the record of this proxy, and the peers whose wanted epoch the map has reached.
func (t *peerTable) settle() (record, []memberlist.Address) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rec := t.refresh()
	var to []memberlist.Address
	for name, epoch := range t.waiters {
		if rec.state.Epoch >= epoch {
			delete(t.waiters, name)
			if e := t.peers[name]; e != nil && e.member {
				to = append(to, e.addr)
			}
		}
	}
	return rec, to
}

// joined is called for each new member, and when the metadata of a member changes.
func (t *peerTable) joined(n *memberlist.Node, rec record, runs program) {
	if n.Name == t.name {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.peers[n.Name]
	if e == nil {
		e = &peerEntry{rec: record{name: n.Name}}
		t.peers[n.Name] = e
	}
	e.addr, e.program = n.FullAddress(), runs
	if !e.member {
		t.members++
		e.member, e.since = true, time.Now()
		e.unanswered, e.nonce = 0, 0
	}
	if rec.stamp > e.rec.stamp {
		e.rec = rec
	}
	t.heardSchema(rec.schema)
	t.forget()
	t.change()
}

// left is called for each member that has died or left, and returns its status.
func (t *peerTable) left(name string) PeerStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.peers[name]
	if e == nil || !e.member {
		return PeerDead
	}
	t.members--
	e.member, e.since = false, time.Now()
	delete(t.waiters, name)
	t.change()
	return e.status()
}

// forget removes peers that died or left long ago. If there are still too many of them, it removes the oldest one. The caller must hold mu.
func (t *peerTable) forget() {
	var oldest string
	for name, e := range t.peers {
		if e.member {
			continue
		}
		if time.Since(e.since) > goneFor {
			delete(t.peers, name)
		} else if oldest == "" || e.since.Before(t.peers[oldest].since) {
			oldest = name
		}
	}
	if oldest != "" && len(t.peers)-t.members > goneMax {
		delete(t.peers, oldest)
	}
}

// apply stores a record. direct says that the peer has sent it to this proxy itself. apply returns false if the peer is not known.
func (t *peerTable) apply(rec record, direct bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if rec.name == t.name {
		t.overtake(rec.stamp)
		return false
	}
	e := t.peers[rec.name]
	if e == nil {
		return false
	}
	if rec.stamp > e.rec.stamp {
		changed := rec.state != e.rec.state || rec.leaving != e.rec.leaving
		e.rec = rec
		if changed {
			t.change()
		}
		t.heardSchema(rec.schema)
	}
	if direct {
		if e.unanswered >= suspectAfter {
			defer t.change()
		}
		e.heard, e.unanswered, e.nonce = time.Now(), 0, 0
	}
	return true
}

// overtake raises the stamp of this proxy above the given one. An earlier process of this proxy may have sent that one, with a clock that
// was ahead. Without overtake, the peers would ignore our records until our clock gets there. The caller must hold mu.
func (t *peerTable) overtake(stamp uint64) {
	if stamp > t.self.stamp {
		t.self.stamp = nextStamp(stamp)
	}
}

// asked handles a question. It returns the record for the answer, and the address to send it to.
func (t *peerTable) asked(rec record, q question) (record, memberlist.Address, bool) {
	if !t.apply(rec, true) {
		return record{}, memberlist.Address{}, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.overtake(q.heard)
	own := t.refresh()
	if q.wanted > own.state.Epoch && (len(t.waiters) < waitersMax || t.waiters[rec.name] != 0) {
		t.waiters[rec.name] = q.wanted
	}
	return own, t.peers[rec.name].addr, true
}

// answered handles an answer. The nonce says which question it belongs to.
func (t *peerTable) answered(rec record, nonce uint64) {
	t.mu.Lock()
	if e := t.peers[rec.name]; e != nil && nonce != 0 && nonce == e.nonce {
		e.rtt = time.Since(e.asked)
	}
	t.mu.Unlock()
	t.apply(rec, true)
}

func (e *peerEntry) status() PeerStatus {
	switch {
	case !e.member && e.rec.leaving:
		return PeerLeft
	case !e.member:
		return PeerDead
	case e.unanswered >= suspectAfter:
		return PeerSuspect
	}
	return PeerAlive
}

// list returns all peers by name, without this proxy.
func (t *peerTable) list() []Peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]Peer, 0, len(t.peers))
	for name, e := range t.peers {
		list = append(list, Peer{
			Name: name, Addr: e.addr.Addr, Status: e.status(), Map: e.rec.state, LastHeard: e.heard, RTT: e.rtt,
			Version: e.program.version, Level: e.program.level,
		})
	}
	slices.SortFunc(list, func(a, b Peer) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// records returns the records of this proxy and of all members. Its own one comes first.
func (t *peerTable) records() []record {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := append(make([]record, 0, t.members+1), t.refresh())
	for _, e := range t.peers {
		if e.member && e.rec.stamp != 0 {
			list = append(list, e.rec)
		}
	}
	return list
}

// size returns the number of members, this proxy included.
func (t *peerTable) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.members + 1
}

// random returns up to k random members.
func (t *peerTable) random(k int) []memberlist.Address {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make([]memberlist.Address, 0, t.members)
	for _, e := range t.peers {
		if e.member {
			all = append(all, e.addr)
		}
	}
	k = min(k, len(all))
	for i := range k {
		j := i + rand.IntN(len(all)-i)
		all[i], all[j] = all[j], all[i]
	}
	return all[:k]
}

// ahead returns a member whose map is later than ours, or a different one with the same epoch. It takes the highest epoch. It
// prefers members that answer, and returns avoid only if there is no other.
func (t *peerTable) ahead(avoid string) (name string, at MapState, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.refresh().state
	var best int
	for n, e := range t.peers { // in random order
		if !e.member || e.rec.leaving || e.rec.state.Epoch == 0 || !own.behind(e.rec.state) {
			continue
		}
		score := 0
		if e.status() == PeerAlive {
			score += 2
		}
		if n != avoid {
			score++
		}
		if c := cmp.Compare(e.rec.state.Epoch, at.Epoch); !ok || c > 0 || c == 0 && score > best {
			name, at, best, ok = n, e.rec.state, score, true
		}
	}
	return name, at, ok
}

// address returns the address of a member.
func (t *peerTable) address(name string) (memberlist.Address, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.peers[name]; e != nil && e.member {
		return e.addr, true
	}
	return memberlist.Address{}, false
}
