package gossip

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"shardproxy/internal/sleep"
)

// memberlistPace makes memberlist look less often for messages to send: its pause is this many times Timing.Gossip. memberlist itself only sends messages when
// a peer joins, leaves or does not answer. sendLoop sends the messages of this package, and sleeps while there are none. So an idle proxy wakes up less often.
const memberlistPace = 5

// packetRoom is how many bytes memberlist adds to a message in a packet, at most: a type, and the nonce, padding and tag of the encryption.
const packetRoom = 64

// sendLoop sends the queued messages, each time to a few random peers, with pauses of Timing.Gossip, until enough peers have them.
func (g *Group) sendLoop(ctx context.Context) {
	for {
		select {
		case <-g.queued:
		case <-ctx.Done():
			return
		}
		pause := randomUpTo(g.cfg.Timing.Gossip) // so that the peers do not all send at the same time
		for g.peers.size() > 1 && g.news.NumQueued()+g.items.NumQueued() > 0 {
			if sleep.For(ctx, pause) != nil {
				return
			}
			g.sendQueued()
			pause = g.cfg.Timing.Gossip
		}
	}
}

// sendQueued sends a few peers about one packet of queued messages each.
func (g *Group) sendQueued() {
	d := &delegate{g}
	for _, to := range g.peers.random(fanout) {
		for _, msg := range d.GetBroadcasts(packetRoom, packetMax) {
			g.send(to, msg)
		}
	}
}

// carryGoodbye probes a few peers again and again until done is closed.
// memberlist sends the goodbye of this proxy in the same packet as a probe, and by itself it would wait longer for the next one.
func (g *Group) carryGoodbye(list *memberlist.Memberlist, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(g.cfg.Timing.Gossip):
		}
		for _, to := range g.peers.random(fanout) {
			go func() { _, _ = list.Ping(to.Name, address(to.Addr)) }() // in a goroutine, because Ping waits for the answer
		}
	}
}

// address is a net.Addr that is a text.
type address string

func (a address) Network() string { return "udp" }
func (a address) String() string  { return string(a) }

var _ net.Addr = address("")
