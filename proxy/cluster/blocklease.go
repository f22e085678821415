package cluster

import (
	"time"
)

// BlockLeaseTime is for how long sessions use their blocks of a sequence after the first shard has confirmed its version. A statement that ends
// a version waits as long while it holds the sequence's lock. So no proxy has a lease for the old version when that transaction commits.
const BlockLeaseTime = 250 * time.Millisecond

// leasesMax bounds the leases, as roles and sequences come and go.
const leasesMax = 10_000

// blockLease says that a role may draw from a sequence with CACHE, and which version the sequence has.
type blockLease struct {
	version string // see Drawn
	schema  uint64 // the lease is valid only for this Schema.Version, as a name or a privilege may change
	until   time.Time

	renewing bool // see Numbers.beginRenewal
}

// newLease returns the lease, without its version, that a statement sent now obtains.
func (n *Numbers) newLease(now time.Time) blockLease {
	return blockLease{schema: n.inForce.Load().Schema.Version, until: now.Add(BlockLeaseTime)}
}

func (n *Numbers) noteLease(of sequenceAs, d *Drawn, lease blockLease) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if d.cache == 1 {
		delete(n.leases, of)
		return
	}
	if len(n.leases) >= leasesMax {
		clear(n.leases)
	}
	lease.version = d.Version
	n.leases[of] = lease
}

// hasCache reports whether a sequence had CACHE in the last answer.
func (n *Numbers) hasCache(of sequenceAs) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, has := n.leases[of]
	return has
}

// Leased reports whether a role may use a block of this version without asking the first shard.
func (n *Numbers) Leased(as Drawer, sequence, version string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lease := n.leases[sequenceAs{as, sequence}]
	return lease.version == version && lease.schema == n.inForce.Load().Schema.Version && time.Now().Before(lease.until)
}

// EndLeases makes sessions ask the first shard before they use their blocks again.
func (n *Numbers) EndLeases() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.leases)
}
