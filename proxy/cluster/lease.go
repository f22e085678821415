package cluster

import (
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// RenewTime is how long a read waits for the primary's answer whether a replica may serve it.
const RenewTime = time.Second

// LeaseInfo is what the proxy knows of the fence of one pool's node.
type LeaseInfo struct {
	Key       backend.Key
	Fenced    bool
	Fence     topology.Epoch
	Confirmed time.Time // when the node was asked; zero for never
	Stale     bool      // the fence is for a later map than this proxy has
}

// Leases returns what the proxy knows of the fences, for each pool of sessions.
func (s *Cluster) Leases() []LeaseInfo {
	ours := s.InForce.StampOf(s.Snapshot())
	var list []LeaseInfo
	for _, p := range s.Pools.All() {
		info := LeaseInfo{Key: p.Key()}
		if lease := p.Lease(); lease != nil {
			info.Fenced, info.Fence, info.Confirmed, info.Stale = lease.Fenced, lease.Epoch, lease.At, lease.Epoch > ours
		}
		list = append(list, info)
	}
	return list
}
