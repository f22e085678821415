package backend

import (
	"time"

	"shardproxy/topology"
)

// NodeInfo describes a node for operators.
type NodeInfo struct {
	topology.Node // Role is the one that was found

	Shard    string
	Trouble  Trouble
	Refuses  string    // which of the proxy's users the node refuses, and why; "" for none
	Timeline uint32    // 0: unknown to this proxy
	Asked    time.Time // when this proxy last got an answer from the node; zero: never

	// Lag and Behind say about how far a replica is behind its primary: the age of its data, and the bytes of the WAL
	// that it has to replay. For a shard that another proxy looks after, only a lag of a second or more is known, and
	// no bytes.
	Lag    time.Duration
	Behind uint64
}

// Nodes describes the nodes of a map. For a shard that is not watched, it repeats what the map says.
func (w *Watch) Nodes(snap *topology.Snapshot) (list []NodeInfo) {
	for i := range snap.Shards {
		of := &snap.Shards[i]
		s := w.known(of.Name)
		for _, n := range of.Nodes {
			info := NodeInfo{Node: n, Shard: of.Name}
			if s != nil {
				s.describe(&info)
			}
			list = append(list, info)
		}
	}
	return list
}

// describe fills in what the watch knows of a node.
func (s *Shard) describe(info *NodeInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, n := range s.nodes {
		if !n.Same(info.Node) {
			continue
		}
		info.Role = topology.Replica
		if i == s.known.at {
			info.Role = topology.Primary
		}
		info.Trouble, info.Refuses, info.Lag = n.Trouble(), n.refusals.String(), n.lag
		if !s.byPeer {
			info.Timeline, info.Asked, info.Behind = n.Timeline, n.asked, n.behind
		} else if i == s.known.at {
			info.Timeline = s.known.timeline
		}
	}
}
