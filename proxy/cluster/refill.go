package cluster

import (
	"context"
	"time"

	"shardproxy/proxy/backend"
)

// renewAhead is how long before its end the lease of a proxy's block is renewed.
const renewAhead = BlockLeaseTime / 4

// Refill is called after a role has taken numbers of a sequence. It starts in the background whatever spares the next session a wait:
// a draw for the proxy's block, the search for its witness, a new lease.
func (n *Numbers) Refill(as Drawer, sequence string) {
	of, now, epoch := sequenceAs{as, sequence}, time.Now(), n.inForce.Load().Epoch
	n.Blocks.mu.Lock()
	b := n.Blocks.of(sequence)
	used, low := b.filled > b.ended, len(b.numbers) < b.size
	seek := now.Sub(b.witness.sought) > witnessAge || b.witness.shard != "" && b.witness.epoch != epoch
	if used && (low || seek) && !b.refilling && now.After(b.retry) {
		b.refilling = true
		go n.refill(of, b, low, seek)
	}
	n.Blocks.mu.Unlock()
	if used && n.beginRenewal(of, now) {
		n.Ask(as, sequence, 0, nil)
	}
}

// beginRenewal reports, once for each lease, that the lease is about to end.
func (n *Numbers) beginRenewal(of sequenceAs, now time.Time) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lease, ok := n.leases[of]
	if !ok || lease.renewing || lease.until.Sub(now) > renewAhead {
		return false
	}
	lease.renewing = true
	n.leases[of] = lease
	return true
}

// refill draws for a block if it is low, and gives the block a witness if seek is set.
func (n *Numbers) refill(of sequenceAs, b *proxyBlock, low, seek bool) {
	ctx, cancel := context.WithTimeout(context.Background(), backend.ServiceTime)
	defer cancel()
	var found witness
	if seek { // before the draw: a change of the sequence in between then makes the witness disagree
		found = n.seekWitness(ctx, of)
	}
	count := 0
	if low {
		count = 1 // it is rounded up to the sequence's CACHE
	}
	_, _, asked := n.Blocks.Peek(of.sequence)
	drawn := n.await(ctx, n.ask(of, count, nil, false))
	if drawn != nil && low {
		n.Blocks.Exchange(of.sequence, drawn, asked, 0)
	}
	n.Blocks.mu.Lock()
	defer n.Blocks.mu.Unlock()
	switch b.refilling = false; {
	case drawn == nil || drawn.Version != b.version:
		b.retry = time.Now().Add(BlockLeaseTime)
	case seek && found.shard == "" && found.epoch == b.witness.epoch: // the last witness may come back
		b.witness.sought = found.sought
	case seek:
		b.witness = found
	}
}

// await returns the answer to a request, nil for none.
func (n *Numbers) await(ctx context.Context, r *NumberRequest) *Drawn {
	select {
	case <-r.Done:
		return r.Drawn
	case <-ctx.Done():
		n.Withdraw(r)
		return nil
	}
}
