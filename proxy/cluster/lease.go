package cluster

import (
	"cmp"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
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
		if p.Key().Shared {
			continue
		}
		info := LeaseInfo{Key: p.Key()}
		if lease := p.Lease(); lease != nil {
			info.Fenced, info.Fence, info.Confirmed, info.Stale = true, lease.Epoch, lease.At, lease.Epoch > ours
		}
		list = append(list, info)
	}
	return list
}

// ReadLease asks a node of a shard for the epoch of its fence. It refuses a shard of another feature level, such as one from an old backup.
// known says that the node has given a lease before, and outside that query runs outside of a transaction.
// latest is false if the query may have read from an older snapshot.
func (g *LevelGuard) ReadLease(shard string, known, outside bool, query func(sql string) ([][]string, error)) (_ *backend.Lease, latest bool, _ error) {
	at, least := time.Now(), g.current.Load().Schema.Levels.Installed
	if !known {
		if rows, err := query(fence.HasLevels); err != nil {
			return nil, false, err
		} else if len(rows) == 0 || rows[0][0] != "t" {
			return nil, false, g.Note(topology.Levels{})
		}
	}
	rows, err := query(fence.ReadEpoch)
	if err != nil {
		return nil, false, err
	}
	if len(rows) != 1 || len(rows[0]) != 3 {
		return nil, false, wire.Errorf(wire.CodeCannotConnectNow, "the fence of shard %s is empty", shard).WithHint("shardctl fence install mends it.")
	}
	if latest = outside || rows[0][1] == "read committed"; !latest {
		least = 0 // the snapshot may be older than an upgrade
	}
	levels := topology.ParseLevels(rows[0][2])
	if refusal := cmp.Or(g.Note(levels), g.checkAgainstSchema(shard, levels, least)); refusal != nil {
		return nil, false, refusal
	}
	return &backend.Lease{At: at, Epoch: topology.Epoch(backend.ParseUint(rows[0][0]))}, latest, nil
}
