package gossip

import (
	"context"
	"encoding/binary"
	"io"

	"shardproxy/topology"

	"github.com/hashicorp/memberlist"

	"shardproxy/internal/sleep"
)

// healthDiff is a peer whose items differ from ours in these buckets.
type healthDiff struct {
	peer    string
	buckets uint64
}

// healthLoop fetches the items of the buckets in which a full exchange has found differences.
func (g *Group) healthLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-g.differ:
			if err := g.fetchHealth(ctx, d); err != nil && ctx.Err() == nil {
				g.limited.warn("gossip: health items not fetched", "from", d.peer, "error", err)
			}
		}
	}
}

func (g *Group) fetchHealth(ctx context.Context, d healthDiff) error {
	rec := g.peers.record()
	_, b, err := g.exchange(ctx, d.peer, binary.BigEndian.AppendUint64(rec.append([]byte{requestHealth}), d.buckets), healthBytesMax)
	if err != nil {
		return err
	}
	return g.receiveItems(&messageReader{b: b}, false)
}

// serveHealth writes the items that a peer asks for.
func (g *Group) serveHealth(r *messageReader, w io.Writer) error {
	buckets := r.uint64()
	if r.bad {
		return errFormat
	}
	if _, err := w.Write([]byte{responseOK}); err != nil {
		return err
	}
	_, err := w.Write(g.health.encode(buckets))
	return err
}

// receiveItems stores the items of a message. With passOn it forwards the new ones.
func (g *Group) receiveItems(r *messageReader, passOn bool) error {
	for len(r.b) > 0 {
		it := r.item()
		if r.bad {
			return errFormat
		}
		g.mergeItem(it, passOn)
	}
	return nil
}

func (g *Group) mergeItem(it topology.HealthItem, passOn bool) {
	if !g.health.merge(it) {
		return
	}
	if passOn {
		g.queueItem(it)
	}
	if g.cfg.OnHealth != nil {
		g.cfg.OnHealth(it)
	}
}

// queueItem queues an item for sendLoop.
func (g *Group) queueItem(it topology.HealthItem) {
	msg := binary.BigEndian.AppendUint32([]byte{kindItem}, g.tag)
	g.items.QueueBroadcast(itemBroadcast{it.Key, appendItem(msg, it)})
	if g.items.NumQueued() > queuedItems {
		g.items.Prune(queuedItems)
	}
	sleep.Wake(g.queued)
}

// itemBroadcast is a queued item. It replaces an older one with the same key.
type itemBroadcast struct {
	key string
	msg []byte
}

func (b itemBroadcast) Message() []byte { return b.msg }
func (b itemBroadcast) Finished()       {}
func (b itemBroadcast) Name() string    { return b.key }
func (b itemBroadcast) Invalidates(o memberlist.Broadcast) bool {
	other, ok := o.(itemBroadcast)
	return ok && other.key == b.key
}
