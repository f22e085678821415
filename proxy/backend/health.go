package backend

import (
	"bytes"
	"encoding/binary"
	"hash/fnv"
	"math/bits"
	"slices"
	"strings"
	"time"

	"shardproxy/topology"
)

// healthPrefix begins the keys of the health items that describe shards.
//
// A shard has an item only while its state differs from the map, so healthy shards cost nothing.
// The item names the primary with its timeline and system identifier, and the nodes that have a trouble or lag:
//
//	primary 4 bytes | timeline 4 | system 8 | (node 4 | trouble 1 | lag 1) …        nodes by a hash of their name
const healthPrefix = "shard/"

const (
	healthHead = 16
	healthNode = 6
	healthMost = 40 // nodes that an item has room for; peers take the troubled nodes beyond that for healthy

	healthAgain = topology.HealthTTL / 2 // an unchanged item is sent again after this time, before it expires
	// lagReportedMin is the smallest lag that is reported to the peers. Lags are rounded to classes, each twice the one before:
	// peers only need them to avoid a slow replica.
	lagReportedMin = time.Second
)

// Hear takes a health item that a peer has sent.
func (w *Watch) Hear(it topology.HealthItem) {
	name, ours := strings.CutPrefix(it.Key, healthPrefix)
	if !ours {
		if shard, used := strings.CutPrefix(it.Key, usePrefix); used {
			w.noteUse(shard, 0)                                              // the peer has just announced the use to all proxies
			if s := w.known(shard); s != nil && s.mine.Load() && s.rests() { // the peer relies on this proxy's looks
				s.again.Store(true)
				w.hasten()
			}
		}
		return
	}
	if s := w.known(name); s != nil {
		s.hear(it.Value)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if id, there := w.snap.ShardByName(name); there && w.shards[name] == nil && len(it.Value) > 0 {
		w.add(&w.snap.Shards[id]) // add applies the item
	}
}

// hear applies a peer's health item, unless this proxy is responsible for probing the shard, or has probed it just now.
func (s *Shard) hear(value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mine.Load() && time.Since(s.looked()) > 2*lookEvery {
		s.takeHealth(value)
	}
}

// takeHealth applies a health item to the shard. An empty item says that all is as the map says. The caller holds mu.
func (s *Shard) takeHealth(value []byte) {
	if len(s.nodes) == 0 {
		return
	}
	if len(value) >= healthHead && binary.BigEndian.Uint32(value[4:]) < s.known.timeline {
		return // the peer has not heard of the last promotion yet
	}
	next, troubles := s.known, make([]Trouble, len(s.nodes))
	for _, n := range s.nodes {
		n.lag, n.behind = 0, 0
		n.refusals.forget()
	}
	find := func(b []byte) int {
		return slices.IndexFunc(s.nodes, func(n *Node) bool { return nodeHash(n.Node) == binary.BigEndian.Uint32(b) })
	}
	if len(value) >= healthHead {
		if at := find(value); at >= 0 {
			next = lineage{at: at, timeline: binary.BigEndian.Uint32(value[4:]), system: binary.BigEndian.Uint64(value[8:])}
		}
		for b := value[healthHead:]; len(b) >= healthNode; b = b[healthNode:] {
			if at := find(b); at >= 0 {
				troubles[at] = Trouble(b[4])
				s.nodes[at].lag = lagReportedMin << b[5] >> 1
			}
		}
	}
	s.byPeer = true
	s.enforce(next, troubles, true)
}

// tellPeers sends the shard's health item if it has changed or expires soon. The caller holds mu.
func (s *Shard) tellPeers() {
	peers := s.watch.cfg.Peers
	if peers == nil || !s.mine.Load() {
		return
	}
	if s.healthSentAt.IsZero() { // until now another proxy has looked after the shard
		it, _ := peers.Get(healthPrefix + s.Name)
		s.healthSent, s.healthSentAt = it.Value, time.UnixMicro(int64(it.Version))
	}
	value := s.health()
	if bytes.Equal(value, s.healthSent) && (len(value) == 0 || time.Since(s.healthSentAt) < healthAgain) {
		return
	}
	if err := peers.Set(healthPrefix+s.Name, value); err != nil {
		s.watch.cfg.Log.Warn("the peers are not told of a shard", "shard", s.Name, "error", err)
	}
	s.healthSent, s.healthSentAt = value, time.Now()
}

// health returns the shard's health item, nil where all is as the map says.
func (s *Shard) health() []byte {
	b := binary.BigEndian.AppendUint32(nil, nodeHash(s.nodes[s.known.at].Node))
	b = binary.BigEndian.AppendUint32(b, s.known.timeline)
	b = binary.BigEndian.AppendUint64(b, s.known.system)
	for _, n := range s.nodes {
		class := bits.Len64(uint64(n.lag / lagReportedMin))
		if (n.Trouble() != Fine || class > 0) && len(b) < healthHead+healthMost*healthNode {
			b = append(binary.BigEndian.AppendUint32(b, nodeHash(n.Node)), byte(n.Trouble()), byte(class))
		}
	}
	if s.known.at == 0 && len(b) == healthHead {
		return nil
	}
	return b
}

func nodeHash(n topology.Node) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(n.String()))
	return h.Sum32()
}
