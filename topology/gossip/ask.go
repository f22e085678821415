package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"shardproxy/topology"

	"github.com/hashicorp/memberlist"
)

// question asks a peer for its record.
type question struct {
	nonce  uint64
	wanted topology.Epoch // the peer sends another answer when its map has this epoch
	heard  uint64         // the last stamp that this proxy has from the peer
}

// asksMax is how many peers are asked in one round of askLoop. In a cluster of up to that size, a proxy knows the state of
// all peers after one Probe interval. With 500 peers it takes a minute, and 1 KB/s.
const asksMax = 8

// askLoop keeps the records of the peers up to date: it asks the peers from which nothing has come for longest. So a peer that
// has missed all news learns of them, and a dead peer becomes suspect.
func (g *Group) askLoop(ctx context.Context) {
	tick := time.NewTicker(g.cfg.Timing.Probe)
	defer tick.Stop()
	for round := 0; ; round++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		g.settle()
		g.ask(0, g.peers.silent(asksMax, g.cfg.Timing.Probe/2))
		if round%64 == 0 {
			g.health.sweep()
		}
	}
}

// ask sends a question to the peers with these names.
func (g *Group) ask(wanted topology.Epoch, names []string) {
	rec := g.peers.record()
	for _, name := range names {
		if q, to, ok := g.peers.question(name, wanted, g.cfg.Timing.ProbeTimeout); ok {
			g.send(to, askMessage(g.tag, rec, q))
		}
	}
}

// silent returns up to n members from which nothing has come for the duration since. The longest silent one is first.
func (t *peerTable) silent(n int, since time.Duration) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	type quiet struct {
		name string
		last time.Time
	}
	var list []quiet
	for name, e := range t.peers {
		q := quiet{name, e.heard}
		if e.asked.After(q.last) {
			q.last = e.asked
		}
		if e.member && time.Since(q.last) >= since {
			list = append(list, q)
		}
	}
	slices.SortFunc(list, func(a, b quiet) int { return a.last.Compare(b.last) })
	list = list[:min(n, len(list))]
	names := make([]string, len(list))
	for i, q := range list {
		names[i] = q.name
	}
	return names
}

// question returns a question to send to a member. If the last question has no answer after timeout, it counts as unanswered.
func (t *peerTable) question(name string, wanted topology.Epoch, timeout time.Duration) (question, memberlist.Address, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.peers[name]
	if e == nil || !e.member {
		return question{}, memberlist.Address{}, false
	}
	if e.nonce == 0 || time.Since(e.asked) >= timeout {
		if e.nonce != 0 {
			if e.unanswered++; e.unanswered == suspectAfter {
				t.change()
			}
		}
		e.nonce, e.asked = rand.Uint64()|1, time.Now()
	}
	return question{nonce: e.nonce, wanted: wanted, heard: e.rec.stamp}, e.addr, true
}

// Peers returns the other proxies by name. Those that died or left are listed for a day.
func (g *Group) Peers() []Peer { return g.peers.list() }

// acks returns the members that have a map of this epoch or a later one, and the others. A member also counts as missing
// if its map has the same epoch as ours, but is another one.
func (t *peerTable) acks(epoch topology.Epoch) (acked, missing []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.refresh().state
	for name, e := range t.peers {
		switch s := e.rec.state; {
		case !e.member || e.rec.leaving:
		case s.Epoch < epoch || s.Epoch == own.Epoch && s.Checksum != own.Checksum:
			missing = append(missing, name)
		default:
			acked = append(acked, name)
		}
	}
	slices.Sort(acked)
	slices.Sort(missing)
	return acked, missing
}

// Wait returns when this proxy and all members have confirmed a map of this epoch or a later one. It also waits for
// suspected peers, until they count as dead. A peer that is only cut off from the others may count as dead and still
// serve clients. Leases and fences are there for that case.
func (g *Group) Wait(ctx context.Context, epoch topology.Epoch) error {
	pause := g.cfg.Timing.Gossip
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		changed := g.peers.watch()
		_, missing := g.peers.acks(epoch)
		own := g.peers.record().state.Epoch
		if len(missing) == 0 && own >= epoch {
			return nil
		}
		select {
		case <-changed:
		case <-again.C:
			g.ask(epoch, missing)
			again.Reset(jitter(pause))
			pause = min(2*pause, g.cfg.Timing.Probe/2)
		case <-ctx.Done():
			if own < epoch {
				missing = append([]string{g.cfg.Node}, missing...)
			}
			n := len(missing)
			if n > 10 {
				missing = append(missing[:10], "…")
			}
			return fmt.Errorf("gossip: epoch %d not confirmed by %d peers (%s): %w", epoch, n, strings.Join(missing, ", "), ctx.Err())
		}
	}
}
