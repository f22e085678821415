package cluster

import (
	"context"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// witness is a shard that gives the leases for a proxy's block while the first shard does not answer. A statement that changes a sequence
// or its privileges does so on each shard, under the same lock. So the block is valid as long as the witness's copy of the sequence is unchanged.
type witness struct {
	shard   string         // "": there is none
	version string         // of its copy: see Drawn
	epoch   topology.Epoch // with another map, the first shard may have been restored or replaced
	primary string         // address of the first shard; a promoted replica may lack the draw of the block
	sought  time.Time
}

const (
	// witnessAge is how often a block in use gets a new witness. A restart of the witness changes its version.
	witnessAge = 10 * time.Second
	// silentTime is for how long witnesses are asked at once, after the first shard has not answered within RenewTime.
	silentTime = 5 * time.Second
)

// Witnessed reports whether another shard can give leases for the proxy's block of a sequence.
func (n *Numbers) Witnessed(sequence string) bool {
	w, _ := n.witnessOf(sequence)
	return w.shard != ""
}

// witnessOf returns the witness of a block, if it has one for the current map and primary, and the block's version.
func (n *Numbers) witnessOf(sequence string) (witness, string) {
	snap := n.inForce.Load()
	primary := n.service.Address(&snap.Shards[topology.FirstShard])
	n.Blocks.mu.Lock()
	defer n.Blocks.mu.Unlock()
	if b := n.Blocks.blocks[sequence]; b != nil && b.witness.epoch == snap.Epoch && b.witness.primary == primary {
		return b.witness, b.version
	}
	return witness{}, ""
}

// seekWitness chooses a shard, if possible on another server than the first shard, and reads its version of a sequence.
func (n *Numbers) seekWitness(ctx context.Context, of sequenceAs) witness {
	snap := n.inForce.Load()
	w := witness{epoch: snap.Epoch, primary: n.service.Address(&snap.Shards[topology.FirstShard]), sought: time.Now()}
	for _, apart := range []bool{true, false} {
		for i := 1; i < len(snap.Shards); i++ {
			shard := &snap.Shards[i]
			if shard.State == topology.ShardJoining || apart && n.service.Address(shard) == w.primary || !n.watch.Shard(shard).View().Primary.Up() {
				continue
			}
			if d := n.readCopy(ctx, shard, of); d != nil {
				w.shard, w.version = shard.Name, d.Version
			}
			return w
		}
	}
	return w
}

// readCopy reads the version of a shard's own copy of a sequence. It returns nil if the shard is away, or the copy is missing, locked or forbidden.
func (n *Numbers) readCopy(ctx context.Context, shard *topology.Shard, of sequenceAs) (d *Drawn) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(RenewTime))
	defer cancel()
	_ = n.service.OnAs(ctx, of.User, shard, func(c *backend.Conn) error { // sessions then ask the first shard, and get its error
		rows, err := execute(ctx, c, of.Drawer, drawStatement, "ARRAY["+backend.Literal(of.sequence)+"], '{0}', '{1}', true")
		if err == nil && len(rows) > 0 {
			d, err = ParseDrawn(rows[0])
		}
		return err
	})
	return d
}

// serveLeases serves the requests for the version of a sequence whose block has a witness. They have a line of their own, because the line of the role
// may wait for a first shard that hangs.
func (n *Numbers) serveLeases(ctx context.Context, l *numberLine) {
	for more := true; more; {
		batch := n.take(l)
		drawn := n.renew(ctx, l.key.sequenceAs)
		n.mu.Lock()
		for _, r := range batch {
			if r.Drawn = drawn; drawn != nil {
				r.finish(nil)
			} else if r.leave() {
				n.enqueue(r)
			}
		}
		if more = len(l.waiting) > 0; !more {
			n.remove(l)
		}
		n.mu.Unlock()
	}
}

// renew gets a lease from the first shard, or from the witness if the first shard does not answer. It returns nil if it got none.
func (n *Numbers) renew(ctx context.Context, of sequenceAs) *Drawn {
	if since := n.silent.Load(); since == nil || time.Since(*since) > silentTime {
		limited, cancel := context.WithTimeout(ctx, RenewTime)
		defer cancel()
		r := &NumberRequest{of: of}
		if err := n.draw(limited, of.Drawer, []*NumberRequest{r}); err == nil || sqlState(err) != "" {
			return r.Drawn
		}
		if limited.Err() == context.DeadlineExceeded {
			n.silent.Store(new(time.Now()))
		}
	}
	snap, lease := n.inForce.Load(), n.newLease(time.Now())
	w, version := n.witnessOf(of.sequence)
	id, ok := snap.ShardByName(w.shard)
	if !ok || n.watch.KeptOut(&snap.Shards[topology.FirstShard]) != nil { // a restored shard will give the block's numbers again
		return nil
	}
	d := n.readCopy(ctx, &snap.Shards[id], of)
	if d == nil || d.Version != w.version {
		return nil
	}
	d.Version = version
	n.noteLease(of, d, lease)
	return d
}
